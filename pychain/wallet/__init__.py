"""Keys, recovery phrases and the signing of transfers. The encrypted wallet files are in `pychain.wallet.keystore`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.wallet.derivation import account_key
    from pychain.wallet.document import sign_shared_transfer
    from pychain.wallet.errors import WalletError
    from pychain.wallet.keys import PrivateKey, Signer, dev_key
    from pychain.wallet.keystore.opening import open_wallet
    from pychain.wallet.mnemonic import new_mnemonic, parse_mnemonic, seed_of
    from pychain.wallet.payment import Payment, fee_for, sign_transfer
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "pychain.wallet.derivation": "account_key",
            "pychain.wallet.document": "sign_shared_transfer",
            "pychain.wallet.errors": "WalletError",
            "pychain.wallet.keys": "PrivateKey Signer dev_key",
            "pychain.wallet.keystore.opening": "open_wallet",
            "pychain.wallet.mnemonic": "new_mnemonic parse_mnemonic seed_of",
            "pychain.wallet.payment": "Payment fee_for sign_transfer",
        },
    )

__all__ = [
    "Payment",
    "PrivateKey",
    "Signer",
    "WalletError",
    "account_key",
    "dev_key",
    "fee_for",
    "new_mnemonic",
    "open_wallet",
    "parse_mnemonic",
    "seed_of",
    "sign_shared_transfer",
    "sign_transfer",
]
