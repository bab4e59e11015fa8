"""The keystore: encrypted wallet files in the data directory's `wallets/`. It works without a running node.

- `accounts`: the contents of a wallet.
- `sealed`: its encryption.
- `format`: the file format.
- `files`: the directory of named wallets, with locks and atomic writes.
- `agent`: the process that holds an unlocked wallet's keys for a limited time.
"""

from pychain.wallet.keystore.accounts import DEFAULT_LABEL, AccountInfo, OpenWallet, wallet_of
from pychain.wallet.keystore.errors import KeystoreError, WrongPasswordError
from pychain.wallet.keystore.files import DEFAULT_WALLET, Keystore
from pychain.wallet.keystore.kdf import COSTS, DEFAULT_COST, KdfCost
from pychain.wallet.keystore.sealed import SealedWallet

__all__ = [
    "COSTS",
    "DEFAULT_COST",
    "DEFAULT_LABEL",
    "DEFAULT_WALLET",
    "AccountInfo",
    "KdfCost",
    "Keystore",
    "KeystoreError",
    "OpenWallet",
    "SealedWallet",
    "WrongPasswordError",
    "wallet_of",
]
