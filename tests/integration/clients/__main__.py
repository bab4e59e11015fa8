"""Write docs/compatibility.md from runs of all clients: `python -m tests.integration.clients`, with all languages
installed."""

from __future__ import annotations

import re
import tempfile
from pathlib import Path

from tests.api.node import ApiNode
from tests.integration.clients.report import section
from tests.integration.clients.tools import TOOLS

PAGE = Path(__file__).parents[3] / "docs" / "compatibility.md"
HEAD = """# Clients and tools that work with a node

<!-- Written by `python -m tests.integration.clients` from what the tests saw; a test compares the two. -->

JSON-RPC has Bitcoin Core's names, parameters and error codes wherever the meaning is Core's, so programs made for Core
work unmodified. They call at `/`, and get Core's form also where programs for this node get another at `/rpc`
([the API](api.md) lists these). `warnings` are one text, as in Core 27.

Each client below runs in the tests against a real node, and gets what a plain call over HTTP gets. An error is listed
with its code.

The chain itself differs: amounts are integers in base units (100,000,000 per coin), addresses are those of the network,
and a transaction is a signed transfer between accounts. So a client's own decoder of Bitcoin's transactions and whole
blocks does not fit; `getblock` with verbosity 1 or 2 and `getrawtransaction` with verbosity 1 give them as JSON."""


def sections_of(page: str) -> dict[str, str]:
    """The page's sections by client."""
    parts = re.split(r"^(?=## )", page, flags=re.MULTILINE)[1:]
    return {part.partition("\n")[0].removeprefix("## "): part.rstrip("\n") for part in parts}


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, ApiNode(Path(directory) / "node") as node:
        node.generate(3)
        parts = [HEAD]
        for number, tool in enumerate(TOOLS):
            parts.append(section(tool, tool.run(node, number % 9)))
    PAGE.write_text("\n\n".join(parts) + "\n")


if __name__ == "__main__":
    main()
