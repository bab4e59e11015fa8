"""A payment whose answer is lost may be on its way: the user is told which one."""

from __future__ import annotations

from typing import Any

import pytest

from pychain.chain.hashes import hash_hex
from pychain.cli.payments import submit
from pychain.client import Client, ClientError, UnreachableError
from pychain.client.transport import run_without_loop
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer


class _Silent(Client):
    """A node that takes a transfer and is gone."""

    def __init__(self, error: BaseException) -> None:
        self.error = error

    async def send(self, raw_transfer: bytes, **options: Any) -> str:
        raise self.error


@pytest.mark.parametrize("error", [UnreachableError("closed"), ClientError("did not answer"), KeyboardInterrupt()])
def test_a_lost_answer_names_the_payment(capsys: pytest.CaptureFixture[str], error: BaseException) -> None:
    transfer = sign_transfer(dev_key(0), bytes(32), 0, Payment(dev_key(1).public_key, 1))
    with pytest.raises(type(error)):
        run_without_loop(submit(_Silent(error), transfer))
    assert f"may have the payment {hash_hex(transfer.txid)}" in capsys.readouterr().err
