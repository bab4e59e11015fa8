"""Two copies of the administrator's directory sign manifests in random order, while members crash and restart."""

from __future__ import annotations

from random import Random

import pytest

from pychain.chain.spec import packaged_spec, packaged_text, parse_spec
from pychain.consensus.rulebook import Rulebook
from pychain.node.config import NodeConfig
from pychain.p2p.membership.manifest_set import ManifestSet
from pychain.p2p.membership.merging import decide, merge_upgrades
from pychain.p2p.membership.signing import Change, sign_change
from pychain.sim.host import Host
from pychain.sim.world import World
from pychain.testing.closed import Administrator, member_name

SPEC = packaged_spec("dev")
TEXT = packaged_text("dev")
HOSTS = 8
REVOCABLE = range(5, HOSTS)
STEPS = 24
DEFAULT_SEED = 1
"""This seed ends with a conflict that the administrator has to decide."""


def manifest_of(host: Host) -> ManifestSet:
    manifest = host.node.queries.manifest
    assert manifest is not None
    return manifest


def upgrades_of(manifest: ManifestSet) -> set[int]:
    return {each.height for each in parse_spec(manifest.spec_text).upgrades.adopted}


def random_change(random: Random, current: ManifestSet, step: int) -> Change:
    """Returns a change that only adds something. During a conflict it is a revocation, as with the real commands."""
    upgrade = f"{TEXT}\n[upgrades]\nmax_block_bytes = {{ height = {50_000 + step}, value = {2_000_000 + step} }}\n"
    changes = [
        Change(revoked=[member_name(random.choice(REVOCABLE)), f"absent{step}"]),
        Change(spec_text=merge_upgrades(current.spec_text, upgrade, chain_height=0)),
        Change(accounts={f"voter{step}": random.randbytes(32)}),
        Change(apps={"land": (*current.apps.get("land", ((1, b""),)), (step + 2, b"code"))}),
    ]
    return changes[0] if current.has_conflict else random.choice(changes)


@pytest.mark.parametrize("seed", [DEFAULT_SEED, *[pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 60)]])
def test_conflicting_manifests_undo_no_change_and_one_decision_resolves_them(seed: int) -> None:
    """Two hosts hold the administrator's key, and sign changes on opposite sides of a partition.

    No node may ever lose a revocation, an upgrade or an account that it knew. After the partition, one more manifest
    resolves the conflict, and all members agree on it.
    """
    random, rulebook = Random(seed), Rulebook(SPEC)
    world, admin = World(rulebook, seed=seed), Administrator(SPEC, TEXT, seed)
    names = [member_name(index) for index in range(HOSTS)]
    for index, name in enumerate(names):
        world.add(name, names[:index], config=admin.configure(NodeConfig(rulebook), index))
    hosts, admin_copies = [*world.hosts.values()], names[:2]
    last_manifests = dict.fromkeys(names, admin.manifest)
    down: list[Host] = []
    revoked, upgrades = set[str](), set[int]()

    def run_and_check(seconds: int, *, is_resolving: bool = False) -> None:
        """Run the world, and check every second that no running node has lost a change or keeps a revoked peer."""
        for _ in range(seconds):
            world.run_for(1)
            for host in [each for each in hosts if each not in down]:
                queries, before, now = host.node.queries, last_manifests[host.name], manifest_of(host)
                assert not {queries.member_of(peer.peer_id) for peer in queries.peers()} & before.revoked
                if now is not before:
                    assert now.revoked >= before.revoked
                    assert upgrades_of(now) >= upgrades_of(before)
                    assert now.accounts.items() >= before.accounts.items()
                    assert is_resolving or set(now.apps.get("land", ())) >= set(before.apps.get("land", ()))
                    last_manifests[host.name] = now

    def submit(host: Host, change: Change) -> None:
        wall_s = random.choice([0, SPEC.genesis_time + random.randrange(10**6)])
        signed = sign_change(admin.key, manifest_of(host), wall_s, change)
        host.api.call("submitmanifest", signed.message.body.hex(), signed.message.signature.hex())
        revoked.update(signed.revoked)
        upgrades.update(upgrades_of(manifest_of(host)))

    def start_all() -> None:
        while down:
            down.pop().start()

    world.start()
    for step in range(STEPS):
        if step % 4 == 0:
            groups = [[name] for name in admin_copies]
            for name in names[2:]:
                random.choice(groups).append(name)
            world.network.partition(groups)
            start_all()
            down += random.sample(hosts[2:], random.randrange(5))
            for host in down:
                host.crash()
        signer = world.hosts[random.choice(admin_copies)]
        submit(signer, random_change(random, manifest_of(signer), step))
        run_and_check(random.choice([1, 15]))

    world.heal()
    start_all()
    members = [host for host in hosts if host.name not in revoked]
    run_and_check(120)
    conflict = manifest_of(hosts[0])
    assert any("network resolve" in line for line in hosts[0].node.queries.warnings()) == conflict.has_conflict
    assert conflict.choices or seed != DEFAULT_SEED
    submit(hosts[0], Change(decided=decide(conflict, conflict.all, chain_height=1).values))
    run_and_check(10, is_resolving=True)
    final = manifest_of(hosts[0])
    assert (final.has_conflict, final.revoked, upgrades_of(final)) == (False, revoked, upgrades)
    assert {manifest_of(host).digest for host in members} == {final.digest}
