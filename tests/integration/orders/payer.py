"""A program that pays equal orders: `payer.py URL RECIPIENT AMOUNT LEDGER COUNT keys|plain`.

It appends the txid of each order to the file LEDGER, and continues after the last one when it is started again. In the
mode `keys` it chooses its own idempotency keys. In the mode `plain` it must not be killed, because it could not know
whether its last call has paid.
"""

import sys
from pathlib import Path

from pychain.client import BlockingClient, ClientError
from pychain.wallet import dev_key

TIMEOUT_S = 0.5
"""So short that many calls end with an error while the node restarts."""


def main(url: str, recipient: str, amount: str, ledger: str, count: str, mode: str) -> None:
    with BlockingClient.connect(url=url) as client, Path(ledger).open("ab", buffering=0) as out:
        for order in range(len(Path(ledger).read_text().split()), int(count)):
            key = f"{Path(ledger).name}/{order}" if mode == "keys" else None
            while True:
                try:
                    txid = client.pay(dev_key(0), recipient, int(amount), idempotency_key=key, timeout_s=TIMEOUT_S)
                    break
                except ClientError as error:
                    key = error.idempotency_key
            out.write(f"{txid}\n".encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
