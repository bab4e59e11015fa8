"""verifychain detects each kind of damage on disk at the expected check level."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import cast

import pytest

from pychain import native
from pychain.api.backend import Backend
from pychain.api.errors import RpcError
from pychain.api.services.generate import search
from pychain.api.services.verify import MAX_LEVEL, ChainVerifier
from pychain.consensus.rulebook import Rulebook
from pychain.consensus.state import ABSENT, Account, Reward, decode_undo
from pychain.daemon.clock import Clock
from pychain.ledger.store import Batch
from pychain.ledger.template import BlockTemplate
from pychain.node.requests import GetTemplate, SubmitBlock, SubmitTransfer
from pychain.system.entropy import SystemEntropy
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC
from tests.support.node_driver import LoneNode
from tests.support.undo import encode_undo

BLOCKS = 5
MINER, PAYER, PAYEE = dev_key(9), dev_key(0), dev_key(1)


class StoredChain:
    """A chain of five blocks with one transfer each, and the parts of a daemon that a verifier needs."""

    def __init__(self) -> None:
        self.driver = LoneNode(Rulebook(SPEC), SPEC.genesis_time + 1000)
        for sequence in range(BLOCKS):
            transfer = sign_transfer(PAYER, SPEC.genesis_hash, sequence, Payment(PAYEE.public_key, amount=5, fee=1000))
            assert self.driver.request(SubmitTransfer(transfer.raw)) == transfer.txid
            self.mine()
        self._backend = SimpleNamespace(
            queries=self.driver.node.queries,
            store=self.driver.store,
            process=SimpleNamespace(prune_height=lambda: None),
            run_in_thread=asyncio.to_thread,
            run_verification=lambda work: asyncio.to_thread(work, 1),
            clock=Clock(),
        )
        self.verifier = ChainVerifier(cast(Backend, self._backend))

    def mine(self) -> None:
        template = self.driver.request(GetTemplate())
        assert isinstance(template, BlockTemplate)
        block, _ = search(SystemEntropy(), template, MINER.public_key, 1000, native.StopFlag())
        assert block is not None
        assert self.driver.request(SubmitBlock(block.raw)) is None

    def hash_at(self, height: int) -> bytes:
        entry = self.driver.node.queries.at(height)
        assert entry is not None
        return entry.hash

    def overwrite(self, batch: Batch) -> None:
        self.driver.store.commit(batch)
        self.driver.store.advance()

    def verify(self, level: int, blocks: int = 0, before_body: Callable[[], None] = lambda: None) -> bool:
        """Check the last `blocks` blocks (0 means all). `before_body` runs before each block is read."""

        async def body(block_hash: bytes) -> bytes | None:
            before_body()
            return self.driver.store.body(block_hash)

        self._backend.body = body
        return asyncio.run(self.verifier.verify(level, blocks))


@pytest.fixture
def chain() -> StoredChain:
    return StoredChain()


def first_failing_level(chain: StoredChain) -> int | None:
    return next((level for level in range(MAX_LEVEL + 1) if not chain.verify(level)), None)


def test_valid_chain_passes_at_every_level(chain: StoredChain) -> None:
    assert first_failing_level(chain) is None


def test_missing_body_fails_level_0(chain: StoredChain) -> None:
    class NoBodies(dict[bytes, bytes]):
        def get(self, key: bytes, default: object = None) -> None:  # type: ignore[override]
            return None

    chain.driver.store._bodies = NoBodies()
    assert first_failing_level(chain) == 0


def test_damaged_body_fails_level_1(chain: StoredChain, caplog: pytest.LogCaptureFixture) -> None:
    raw = bytearray(chain.driver.store.body(chain.hash_at(3)) or b"")
    raw[-1] ^= 1
    chain.overwrite(Batch(bodies={chain.hash_at(3): bytes(raw)}))
    assert first_failing_level(chain) == 1
    assert "block 3" in caplog.text
    assert "does not verify: bad-txnmrklroot" in caplog.text
    assert chain.verify(1, blocks=2), "the last two blocks are intact"


def test_swapped_body_fails_level_1(chain: StoredChain, caplog: pytest.LogCaptureFixture) -> None:
    chain.overwrite(Batch(bodies={chain.hash_at(3): chain.driver.store.body(chain.hash_at(2)) or b""}))
    assert first_failing_level(chain) == 1
    assert "it is another block: " in caplog.text


@pytest.mark.parametrize("record", [b"", b"\x01", b"\xff" * 100])
def test_undecodable_undo_record_fails_level_2(chain: StoredChain, record: bytes) -> None:
    chain.overwrite(Batch(undo={chain.hash_at(3): record}))
    assert first_failing_level(chain) == 2


def test_fault_is_a_warning_until_a_check_that_would_find_it_passes(chain: StoredChain) -> None:
    intact = chain.driver.store.undo(chain.hash_at(3)) or b""
    chain.overwrite(Batch(undo={chain.hash_at(3): b"\x01"}))
    assert not chain.verify(2)

    assert (chain.verify(1), chain.verify(2, blocks=2)) == (True, True)
    assert [each.code for each in chain.verifier.warnings()] == ["damaged-state"]

    chain.overwrite(Batch(undo={chain.hash_at(3): intact}))
    assert (chain.verify(2, blocks=3), chain.verifier.warnings()) == (True, [])


def test_undo_record_with_wrong_accounts_fails_level_3(chain: StoredChain) -> None:
    record = decode_undo(chain.driver.store.undo(chain.hash_at(3)) or b"")
    chain.overwrite(Batch(undo={chain.hash_at(3): encode_undo(record[1:])}))
    assert first_failing_level(chain) == 3


def test_undo_record_with_wrong_balances_fails_level_4(chain: StoredChain) -> None:
    (key, account), *rest = decode_undo(chain.driver.store.undo(chain.hash_at(3)) or b"")
    changed = (key, Account(account.balance + 1, account.sequence))
    chain.overwrite(Batch(undo={chain.hash_at(3): encode_undo((changed, *rest))}))
    assert first_failing_level(chain) == 4


@pytest.mark.parametrize("key", [PAYER.public_key, PAYEE.public_key, MINER.public_key])
def test_wrong_balance_fails_level_4(chain: StoredChain, key: bytes) -> None:
    account = chain.driver.store.account(key)
    assert account != ABSENT
    chain.overwrite(Batch(accounts={key: Account(account.balance - 1, account.sequence)}))
    assert first_failing_level(chain) == 4


def test_wrong_reward_fails_level_3(chain: StoredChain) -> None:
    chain.overwrite(Batch(rewards={chain.hash_at(2): Reward(PAYEE.public_key, 1)}))
    assert first_failing_level(chain) == 3


def test_verifychain_survives_one_tip_change_but_not_endless_ones(chain: StoredChain) -> None:
    changes = iter([True])

    def mine() -> None:
        template = chain.driver.request(GetTemplate())
        assert isinstance(template, BlockTemplate)
        coinbase = template.coinbase(MINER.public_key, bytes(32))
        blocks = (template.block(coinbase, template.time, nonce) for nonce in range(1000))
        found = next(block for block in blocks if int.from_bytes(block.hash, "little") <= template.target)
        assert chain.driver.request(SubmitBlock(found.raw)) is None

    assert chain.verify(4, before_body=lambda: mine() if next(changes, False) else None)
    with pytest.raises(RpcError, match="the tip changed during the check"):
        chain.verify(4, before_body=mine)
