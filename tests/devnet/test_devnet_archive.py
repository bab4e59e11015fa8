"""Exporting and importing a devnet keeps its chains and gives its nodes new identities."""

from __future__ import annotations

import asyncio
import tarfile
from pathlib import Path

import pytest

from pychain.chain.spec import packaged_spec
from pychain.devnet.archive import export_devnet, import_devnet
from pychain.devnet.errors import DevnetError
from pychain.devnet.keys import node_address
from pychain.devnet.network import Devnet, Plan
from pychain.devnet.record import Record, write_record

SPEC = packaged_spec("dev")


def test_imported_devnet_keeps_its_chain_and_gets_new_identities(tmp_path: Path) -> None:
    here, there, file = tmp_path / "here", tmp_path / "there", tmp_path / "devnet.tar.gz"

    async def states(directory: Path, mined: int) -> list[tuple[str, str]]:
        """Return each node's chain data and identity."""
        devnet = Devnet(Plan(directory, "dev", SPEC, 2))
        await devnet.start()
        try:
            await devnet.nodes[0].client.call("generatetoaddress", mined, node_address(SPEC, 9))
            found = []
            for node in devnet.nodes:
                await node.client.call("waitforblockheight", 4)
                state = await node.client.call("getstatehash")
                found.append((state["statehash"], (await node.client.network_info()).node_id))
            with pytest.raises(DevnetError, match="stop it first"):
                export_devnet(directory, file)
        finally:
            await devnet.stop()
        return found

    before = asyncio.run(states(here, 4))
    assert export_devnet(here, file) == 2
    assert import_devnet(file, there).network == "dev"
    after = asyncio.run(states(there, 0))
    assert {state for state, _ in before} == {state for state, _ in after}
    assert len({name for _, name in before + after}) == 4, "no node has the key of another"
    with pytest.raises(DevnetError, match="already"):
        import_devnet(file, there)


@pytest.mark.parametrize("name", ["../evil", "/evil", "node0/.cookie", "node0/state/../../evil"])
def test_archive_with_foreign_paths_is_refused(name: str, tmp_path: Path) -> None:
    write_record(tmp_path, Record("dev", "full", []))
    with tarfile.open(tmp_path / "bad.tar.gz", "w:gz") as archive:
        archive.add(tmp_path / "devnet.json", "devnet.json")
        archive.add(tmp_path / "devnet.json", name)
    with pytest.raises(DevnetError, match="is not part of a devnet"):
        import_devnet(tmp_path / "bad.tar.gz", tmp_path / "there")
    assert not [*tmp_path.rglob("evil")]


@pytest.mark.parametrize("last", ["evil", "node1/state/mine"])
def test_failed_import_removes_only_what_it_unpacked(last: str, tmp_path: Path) -> None:
    there = tmp_path / "there"
    for name in ("node_modules/mine", "node1/state/mine", "nodes.txt"):
        (there / name).parent.mkdir(parents=True, exist_ok=True)
        (there / name).write_text("mine")
    before = sorted(there.rglob("*"))
    write_record(tmp_path, Record("dev", "full", []))
    with tarfile.open(tmp_path / "bad.tar.gz", "w:gz") as archive:
        for name in ("devnet.json", "network.toml", "node0/state/new", "node1/state/new", last):
            archive.add(tmp_path / "devnet.json", name)
    with pytest.raises(DevnetError, match="cannot be imported"):
        import_devnet(tmp_path / "bad.tar.gz", there)
    assert sorted(there.rglob("*")) == before
    assert (there / "node1/state/mine").read_text() == "mine"


def test_file_that_is_not_an_archive_is_refused(tmp_path: Path) -> None:
    (tmp_path / "bad").write_bytes(b"bad")
    with pytest.raises(DevnetError, match="cannot be imported"):
        import_devnet(tmp_path / "bad", tmp_path / "there")
