"""Downloading the headers of a proof starts again after a reorganisation."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock

from pychain.chain.spec import packaged_spec
from pychain.client import RefusedError
from pychain.stamps.fetch import download_headers


def test_headers_are_downloaded_again_if_the_chain_becomes_shorter() -> None:
    header, node = packaged_spec("dev").genesis.header.raw, AsyncMock()
    node.raw_headers.side_effect = [header, RefusedError(-8, "Block height out of range"), header]
    node.call.side_effect = [2, 1, 1]  # the height of the chain
    assert asyncio.run(download_headers(node, 1, header)) == header
