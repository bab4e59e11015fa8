"""Keys, recovery phrases and the signing of transfers. The encrypted wallet files are in `pychain.wallet.keystore`."""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.wallet.derivation import account_key as account_key
    from pychain.wallet.document import sign_shared_transfer as sign_shared_transfer
    from pychain.wallet.errors import WalletError as WalletError
    from pychain.wallet.keys import PrivateKey as PrivateKey, Signer as Signer, dev_key as dev_key
    from pychain.wallet.keystore.opening import open_wallet as open_wallet
    from pychain.wallet.mnemonic import (
        new_mnemonic as new_mnemonic,
        parse_mnemonic as parse_mnemonic,
        seed_of as seed_of,
    )
    from pychain.wallet.payment import Payment as Payment, fee_for as fee_for, sign_transfer as sign_transfer
else:
    __getattr__, __dir__ = lazy_exports(__name__)
