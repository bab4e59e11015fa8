"""Which values a node uses when it gets manifests from different copies of the administrator's directory."""

from __future__ import annotations

import zlib
from functools import reduce
from pathlib import Path
from random import Random

import msgspec
import pytest

from pychain.chain.spec import packaged_text, parse_spec
from pychain.daemon.closed.files import manifest_file, read_manifest, write_files
from pychain.p2p.membership.certificates import NetworkKey
from pychain.p2p.membership.legacy_exchange import SerialExchange
from pychain.p2p.membership.manifest import ManifestError, VerifiedManifest, sign_manifest
from pychain.p2p.membership.manifest_set import MAX_MANIFESTS, ManifestSet
from pychain.p2p.membership.merging import decide, merge_upgrades
from pychain.p2p.membership.parts import MAX_ACCOUNTS, MAX_EDITS
from pychain.p2p.membership.signing import MAX_BODY_WITH_LISTS, Change, sign_change, sign_revocation, sign_with_new_key

KEY = NetworkKey(b"n" * 32, b"i" * 32)
PLAIN = packaged_text("dev")
GENESIS = parse_spec(PLAIN).genesis_hash
FIRST = sign_manifest(KEY, GENESIS, 1000, PLAIN)
ONE, TWO = b"1" * 32, b"2" * 32
LAND = ((1, b"first"),)


def upgraded(height: int, value: int = 2_000_000) -> str:
    return f"{PLAIN}\n[upgrades]\nmax_block_bytes = {{ height = {height}, value = {value} }}\n"


def held(*manifests: VerifiedManifest) -> ManifestSet:
    """The set of a node that has received the manifests in this order."""
    return reduce(ManifestSet.with_manifest, manifests[1:], ManifestSet(manifests[:1]))


def sign(base: VerifiedManifest | ManifestSet, wall_s: int, change: Change) -> VerifiedManifest:
    return sign_change(KEY, base if isinstance(base, ManifestSet) else held(base), wall_s, change)


def revoke_as_0_4(base: VerifiedManifest, wall_s: int, name: str) -> VerifiedManifest:
    return sign_manifest(KEY, GENESIS, wall_s, base.spec_text, base.revoked | {name}, base)


def publish_as_0_4(base: VerifiedManifest, wall_s: int, text: str) -> VerifiedManifest:
    return sign_manifest(KEY, GENESIS, wall_s, text, base.revoked, base)


def resolve(manifests: ManifestSet) -> VerifiedManifest:
    return sign(manifests, 0, Change(decided=decide(manifests, manifests.all, chain_height=1).values))


EVERYTHING = Change(spec_text=upgraded(100), revoked=["carl"], accounts={"anna": ONE}, apps={"land": LAND})


@pytest.mark.parametrize("wall_s", [0, 2000, 2**40], ids=["slow clock", "same second", "fast clock"])
@pytest.mark.parametrize("is_0_4", [False, True])
@pytest.mark.parametrize("order", [1, -1])
def test_outdated_revocation_applies_and_takes_nothing_back(wall_s: int, is_0_4: bool, order: int) -> None:
    current = sign(FIRST, 2000, EVERYTHING)
    outdated = revoke_as_0_4(FIRST, wall_s, "dora") if is_0_4 else sign(FIRST, wall_s, Change(revoked=["dora"]))
    both = held(*[current, outdated][::order])
    merged = resolve(both)
    for node in (both, held(current, merged), held(outdated, merged), held(FIRST, merged)):
        assert (node.revoked, node.spec_text) == ({"carl", "dora"}, upgraded(100))
        assert (node.accounts, node.name_of(ONE), node.apps) == ({"anna": ONE}, "anna", {"land": LAND})
        assert node.has_conflict == (node is both)


def test_contested_part_keeps_the_value_that_the_node_had_first(tmp_path: Path) -> None:
    current = sign(FIRST, 2000, EVERYTHING)
    revocation = sign(FIRST, 3000, Change(revoked=["dora"]))
    other = Change(spec_text=upgraded(200, 3_000_000), accounts={"anna": TWO}, apps={"land": ((1, b"other"),)})
    outdated = sign(revocation, 3001, other)
    node = held(revocation, current, outdated)
    write_files(tmp_path, manifest_file(node))
    assert read_manifest(tmp_path) == node
    assert (node.spec_text, node.accounts, node.apps) == (upgraded(100), {"anna": ONE}, {"land": LAND})
    assert held(outdated, current).accounts == {"anna": TWO}

    # A further revocation decides nothing.
    later = sign(held(outdated, current), 3002, Change(revoked=["eve"]))
    assert node.with_manifest(later).values == node.values

    merged = resolve(held(current, later))
    for each in (node, held(outdated), held(later)):
        assert each.with_manifest(merged).all == (merged,)
    assert [each.height for each in parse_spec(merged.spec_text).upgrades.adopted] == [100, 200]


def test_unpublished_application_does_not_return() -> None:
    published = sign(FIRST, 2000, Change(apps={"land": LAND}))
    unpublished = sign(published, 2001, Change(apps={"land": ()}))
    for change in (Change(revoked=["dora"]), Change(apps={"land": (*LAND, (9, b"second"))})):
        assert held(unpublished, sign(published, 3000, change)).apps == {"land": ()}


@pytest.mark.parametrize("text", [PLAIN, upgraded(500)], ids=["withdrawn", "postponed"])
def test_current_administrator_changes_an_upgrade_for_a_member_that_was_away(text: str) -> None:
    published = sign(FIRST, 2000, Change(spec_text=upgraded(100)))
    last = sign(sign(published, 0, Change(spec_text=text)), 0, Change(revoked=["dora"]))
    assert held(published, last).all == held(last, published).all == (last,)


@pytest.mark.parametrize("text", [PLAIN, upgraded(500)], ids=["withdrawn", "postponed"])
@pytest.mark.parametrize("began_with_0_4", [False, True])
def test_current_administrator_of_0_4_changes_an_upgrade(text: str, began_with_0_4: bool) -> None:
    published = (
        publish_as_0_4(FIRST, 2000, upgraded(100))
        if began_with_0_4
        else sign(FIRST, 2000, Change(spec_text=upgraded(100)))
    )
    changed = publish_as_0_4(published, 2001, text)
    revoked = revoke_as_0_4(changed, 2002, "dora")
    back = publish_as_0_4(revoked, 2003, upgraded(100))
    after_update = sign(back, 2004, Change(spec_text=text))
    steps = [published, changed, revoked, back, after_update]
    for count in range(1, len(steps)):
        assert held(*steps[: count + 1]).all == (steps[count],)
    assert held(published, after_update).all == (after_update,)


def test_revocation_by_0_4_keeps_an_upgrade_until_the_spec_is_published_again() -> None:
    published = publish_as_0_4(FIRST, 2000, upgraded(100))
    postponed = revoke_as_0_4(publish_as_0_4(published, 2001, upgraded(500)), 2002, "dora")
    assert held(published, postponed).all == (postponed,)

    # These are also the bytes of a withdrawal and a revocation that the node has missed.
    outdated = revoke_as_0_4(FIRST, 3000, "dora")
    node = held(published, outdated)
    assert (node.spec_text, node.revoked) == (upgraded(100), {"dora"})
    assert node.with_manifest(revoke_as_0_4(outdated, 3001, "eve")).spec_text == upgraded(100)
    again = publish_as_0_4(outdated, 3001, PLAIN)
    assert node.with_manifest(again).with_manifest(published).all == (again,)


def test_backup_of_0_4_gets_the_upgrade_that_it_has_missed() -> None:
    current = revoke_as_0_4(publish_as_0_4(FIRST, 2000, upgraded(100)), 2001, "carl")
    both = held(sign(FIRST, 3000, Change(revoked=["dora"])), current)
    assert (both.spec_text, both.choices) == (upgraded(100), {})


def test_revocation_succeeds_if_the_conflicting_manifests_are_too_large_to_merge() -> None:
    both = held(*[sign(FIRST, 2000, Change(apps={name: ((1, Random(name).randbytes(150_000)),)})) for name in "ab"])
    after = both.with_manifest(sign_revocation(KEY, both, 0, ["dora"]))
    assert (after.revoked, after.apps) == ({"dora"}, both.apps)
    assert not after.with_manifest(sign(after, 0, Change(apps={"a": ()}))).has_conflict


def test_history_is_bounded_and_a_long_absence_is_no_conflict() -> None:
    manifests = [FIRST]
    for number in range(2 * MAX_EDITS):
        manifests.append(sign(manifests[-1], 0, Change(apps={"land": ((1, b"%d" % number),)})))
    assert len(manifests[-1].parts.histories["app/land"]) == MAX_EDITS
    assert all(held(old, manifests[-1]).all == (manifests[-1],) for old in manifests)


def test_full_set_still_applies_revocations() -> None:
    names = [f"name{number}" for number in range(MAX_MANIFESTS + 2)]
    node = held(*[sign(FIRST, 2000, Change(revoked=[name])) for name in names])
    assert (len(node.all), node.revoked) == (MAX_MANIFESTS, set(names))
    merged = node.with_manifest(resolve(node))
    assert (merged.has_conflict, merged.revoked) == (False, set(names))


def test_unknown_keys_survive_a_conflict() -> None:
    later = sign_manifest(KEY, GENESIS, 2000, PLAIN, (), FIRST, {"later": [1, b"x"]})
    merged = resolve(held(sign(FIRST, 3000, Change(revoked=["dora"])), later))
    assert msgspec.msgpack.decode(merged.message.body)[3]["later"] == [1, b"x"]


@pytest.mark.parametrize(
    "extras",
    [
        {"accounts": {"anna": b"short"}},
        {"accounts": {"Anna": ONE}},
        {"accounts": [1]},
        {"apps": b"garbage"},
        {"apps": zlib.compress(bytes(9_000_000))},
        {"history": 7},
    ],
)
def test_malformed_extras_count_as_empty(extras: dict[str, object]) -> None:
    node = held(FIRST, sign_manifest(KEY, GENESIS, 2000, PLAIN, ["dora"], FIRST, extras))
    assert (node.revoked, node.accounts, node.apps, node.has_conflict) == ({"dora"}, {}, {}, False)
    assert [next(iter(extras)) in problem for problem in node.newest.parts.problems] == [True]


def test_revoked_account_is_ignored_and_then_deleted() -> None:
    revoked = revoke_as_0_4(sign(FIRST, 2000, Change(accounts={"anna": ONE, "ben": TWO})), 2001, "anna")
    node = held(revoked)
    assert (node.accounts, node.name_of(ONE)) == ({"ben": TWO}, None)
    for following in (sign(node, 0, Change()), sign_with_new_key(NetworkKey(ONE, TWO), node, 0, PLAIN)):
        assert msgspec.msgpack.decode(following.message.body)[3]["accounts"] == {"ben": TWO}


def test_lists_leave_room_for_revocations() -> None:
    accounts = {f"{number:032}": number.to_bytes(32) for number in range(MAX_ACCOUNTS)}
    named = sign(FIRST, 0, Change(accounts=accounts))
    with pytest.raises(ManifestError, match=str(MAX_ACCOUNTS)):
        sign(named, 0, Change(accounts={"anna": ONE}))
    padding = "#" * (MAX_BODY_WITH_LISTS - len(named.message.body))
    full = sign(named, 0, Change(spec_text=PLAIN + padding))
    with pytest.raises(ManifestError, match=str(MAX_BODY_WITH_LISTS)):
        sign(full, 0, Change(apps={"land": LAND}))
    assert len(sign(full, 0, Change(revoked=[f"r{number:031}" for number in range(500)])).revoked) == 500


def test_peer_of_0_4_gets_no_manifest_that_takes_something_back() -> None:
    current, outdated = sign(FIRST, 2000, Change(revoked=["carl"])), sign(FIRST, 3000, Change(revoked=["dora"]))
    exchange = SerialExchange(current.serial, held(outdated))
    assert exchange.pop_due(held(outdated)) == []
    both = held(outdated, current)
    exchange.on_manifest(current, both)
    assert exchange.pop_due(both) == []
    merged = resolve(both)
    assert exchange.pop_due(held(merged)) == [merged]


def test_merged_spec_gets_only_new_upgrades_that_are_still_to_come() -> None:
    assert merge_upgrades(upgraded(500), upgraded(100), chain_height=1) == upgraded(500)
    assert merge_upgrades(PLAIN, upgraded(100), chain_height=100) == PLAIN
    kept = f"{PLAIN}\n[[upgrades.max_block_bytes]]\n# why\nheight = 300\nvalue = 3000000\n"
    other = f'{upgraded(100)}retarget = {{ height = 200, rule = "asert", params = {{}} }}\n'
    merged = parse_spec(merge_upgrades(kept, other, chain_height=99))
    assert (merged.genesis_hash, [each.height for each in merged.upgrades.adopted]) == (GENESIS, [100, 200, 300])


def test_outdated_revocation_by_0_4_does_not_undo_a_corrected_upgrade() -> None:
    backup = publish_as_0_4(FIRST, 2000, upgraded(100))
    corrected = publish_as_0_4(backup, 2001, upgraded(100, 3_000_000))
    node = held(corrected, revoke_as_0_4(backup, 3000, "dora"))
    assert (node.spec_text, node.revoked, node.has_conflict) == (corrected.spec_text, {"dora"}, True)
