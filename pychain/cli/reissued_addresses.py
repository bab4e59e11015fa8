"""The warning that a restored wallet can give out addresses a second time.

That cannot be prevented, because no file or chain shows which addresses were given out after a backup.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pychain.wallet.keystore import SealedWallet


def can_reissue(wallet: SealedWallet) -> bool:
    """Returns True if the wallet derives its accounts from a recovery phrase."""
    return any(account.path for account in wallet.accounts)


def advise_on_later_accounts(name: str, options: str = "") -> list[str]:
    """Returns the lines of the warning.

    name: the restored wallet, or a placeholder if there are several.
    options: the options that select the data directory, with a leading space.
    """
    return [
        "If a restored wallet lacks later accounts, it will give out their addresses again.",
        f"If the old wallet still unlocks, move the restored wallets/{name}.json away, and copy the old file there.",
        "Otherwise add all later accounts again in their original order, including the unused accounts:",
        f"  `pychain wallet address --new LABEL --wallet {name}{options}`",
        f"Before you give out a new address, check that the wallet '{name}' has the last address that you gave out:",
        f"  `pychain wallet list{options}`",
    ]
