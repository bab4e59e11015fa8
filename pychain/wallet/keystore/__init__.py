"""The keystore: encrypted wallet files in the data directory's `wallets/`. It works without a running node.

- `accounts`: the contents of a wallet.
- `sealed`: its encryption.
- `format`: the file format.
- `files`: the directory of named wallets, with locks and atomic writes.
- `agent`: the process that holds an unlocked wallet's keys for a limited time.
"""

from pychain.wallet.keystore.accounts import (
    DEFAULT_LABEL as DEFAULT_LABEL,
    AccountInfo as AccountInfo,
    OpenWallet as OpenWallet,
    wallet_of as wallet_of,
)
from pychain.wallet.keystore.errors import KeystoreError as KeystoreError, WrongPasswordError as WrongPasswordError
from pychain.wallet.keystore.files import DEFAULT_WALLET as DEFAULT_WALLET, Keystore as Keystore
from pychain.wallet.keystore.kdf import COSTS as COSTS, DEFAULT_COST as DEFAULT_COST, KdfCost as KdfCost
from pychain.wallet.keystore.sealed import SealedWallet as SealedWallet
