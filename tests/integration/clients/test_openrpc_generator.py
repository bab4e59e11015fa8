"""OpenRPC's own generator accepts the node's document."""

import json
import shutil
from pathlib import Path

import pytest

from tests.api.node import ApiNode
from tests.integration.clients.rpc_programs import PROGRAMS
from tests.support.programs import INSTALL_TIMEOUT_S, cached_install, download, run_checked

PACKAGE = PROGRAMS / "openrpc"


def install(directory: Path) -> None:
    shutil.copytree(PACKAGE, directory, dirs_exist_ok=True)
    download(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"], directory)


@pytest.mark.foreign
@pytest.mark.needs("node", "npm")
@pytest.mark.timeout(INSTALL_TIMEOUT_S)
def test_generator_writes_a_type_for_every_method(tmp_path: Path) -> None:
    generator = cached_install("js-openrpc", sorted(PACKAGE.iterdir()), install) / "node_modules/.bin/open-rpc-typings"
    with ApiNode(tmp_path / "node") as node:
        document = node.call("rpc.discover")
    (tmp_path / "openrpc.json").write_text(json.dumps(document))

    output = run_checked([str(generator), "--output-ts", "types", "--name-ts", "api"], tmp_path)

    # The generator exits with 0 also if it refuses the document.
    assert (tmp_path / "types/api.ts").exists(), output
    types = (tmp_path / "types/api.ts").read_text().lower()
    names = [method["name"].replace("_", "").replace(".", "") for method in document["methods"]]
    assert [name for name in names if f"export type {name} = (" not in types] == []
