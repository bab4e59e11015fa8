"""The people who pay, replace their payments and mine.

They get their coins as block rewards, because any funded key of the network may be the program's.
"""

from collections.abc import Sequence
from contextlib import suppress
from random import Random

from pychain.base.errors import DecodeError
from pychain.base.units import COIN
from pychain.chain.address import decode_address, encode_address
from pychain.chain.hashes import hash_hex
from pychain.chain.transaction import MAX_MEMO_BYTES
from pychain.testing.changes import SignedTransfer, sign_replacement
from pychain.testing.errors import RpcError
from pychain.testing.histories.bounds import Account, Bounds, encode_memo, name_account
from pychain.testing.histories.journal import Journal, Step
from pychain.testing.histories.nodes import Nodes
from pychain.testing.wallet import FEE, Wallet, recipient_address

AMOUNTS = (1, 500, 500, 999, 1_000, 29_000_000, COIN, 2**32 + 1)
"""Equal and tiny amounts, one that a float in coins gets wrong, and one that exceeds 32 bits."""
MEMOS = (b"", b"", b"7", b'it\'s "a" %s\n', "Zoë ☃".encode(), b"\xff\x00\xfe", b"m" * MAX_MEMO_BYTES)
SHOWN_MEMO_BYTES = 20
FUNDING_BLOCKS = 2
"""How many rewards each payer gets at first."""
REFILL = 100 * COIN
"""An account of `refill` gets coins when it has less than this."""
BANK_BLOCKS = 8
"""How many blocks the bank mines when it has too little for a refill."""
REPEAT_SHARE = 0.2
MOST_RIVALS = 3


class Payers:
    def __init__(self, bounds: Bounds, nodes: Nodes, journal: Journal) -> None:
        self._bounds = bounds
        self._nodes = nodes
        self._journal = journal
        node = nodes.leader
        self._hrp = node.spec.hrp
        self._payers = [node.wallet(f"payer {letter}") for letter in "ABC"]
        self._multisig = node.shared(2, self._payers)
        self._multisig.index = "a multisig payer"
        self._bank = node.wallet("the history's bank")
        """Keeps the coins of drained accounts, and refills accounts. It never takes a payment back."""
        self._fee = 2 * FEE
        self._has_rewards = False
        self._own_txids: set[str] = set()
        self.watched_miner: Account | None = None
        """The watched account that gets the next rewards, if any."""

    def address_of(self, account: Account) -> str:
        """Returns an account's address as nodes write it. Raises ValueError if it is invalid on this network."""
        if isinstance(account, Wallet):
            return account.address
        try:
            return encode_address(self._hrp, decode_address(self._hrp, recipient_address(account, self._hrp)))
        except DecodeError as error:
            raise ValueError(f"{account!r} is no address of this network: {error}") from None

    def check_accounts(self) -> None:
        """Raises ValueError for a wrong address in the bounds, which a short history might never draw."""
        for account in [*self._bounds.watch, *self._bounds.refill]:
            self.address_of(account)

    # --- coins

    def fund(self) -> None:
        """Give all payers coins that no reorganisation can take back. Raises ValueError if there is no source."""
        nodes, spec = self._nodes, self._nodes.network.spec
        self._fee += 2 * nodes.call("getmempoolinfo")["minrelaytxfee"]  # no payer's transfer has two kilobytes
        wallets = [*self._payers, self._multisig, self._bank]
        for wallet in wallets:
            nodes.mine(FUNDING_BLOCKS, wallet.address)
        nodes.mine(max(spec.maturity, 1), self._bank.address)
        self._has_rewards = self._read_available(self._payers[0]) >= COIN
        if not self._has_rewards:
            self._fund_by_transfers(wallets)
        trial = self._multisig.sign(self._multisig, 1, fee=self._fee)
        if nodes.call("testmempoolaccept", [trial])[0]["allowed"]:  # a chain spec may not have multisig accounts
            self._payers.append(self._multisig)
        self.refill()
        nodes.mine(self._bounds.final_depth, self._bank.address)

    def _fund_by_transfers(self, wallets: Sequence[Wallet]) -> None:
        source = max(self._bounds.spend_from, key=self._read_available, default=None)
        if source is None or (available := self._read_available(source)) < COIN:
            raise ValueError(
                "the block rewards of this chain spec are too small for the history's payers: "
                "add a funded wallet that your program does not use, as in spend_from=[node.wallet(9)]"
            )
        for wallet in wallets:
            self._send(source, wallet, available // (2 * len(wallets)))
        self._nodes.mine(1, self._bank.address)

    def draw_miner(self, draw: Random) -> str:
        """Returns the address for the next rewards. Usually it is one of the payers', who thus never run dry."""
        usual = draw.choice([*self._payers, self._bank])
        return self.address_of(self.watched_miner or usual)

    def refill(self) -> None:
        """Send coins to the accounts of `refill` and `drain` that have few."""
        accounts = {self.address_of(each): each for each in [*self._bounds.drain, *self._bounds.refill]}
        for account in accounts.values():
            if self._read_available(account) >= REFILL:
                continue
            if self._has_rewards and self._read_available(self._bank) < 2 * REFILL:
                self._nodes.mine(BANK_BLOCKS + self._nodes.network.spec.maturity, self._bank.address)
            amount = self._read_available(self._bank) // 2
            if amount >= COIN:
                self._send(self._bank, account, amount)
                self._journal.record(f"{name_account(account)} is refilled with {amount:,}")

    def drain(self, draw: Random) -> bool:
        """Send nearly all coins of an account away. Returns False if it has none, or has a pending transfer."""
        wallet, left = draw.choice(self._bounds.drain), draw.choice([0, 0, 1_500, 5_000])
        account = self._nodes.call("getaccount", wallet.address)
        amount = account["available"] - self._fee - left
        if account["pending"] or amount < 1:
            return False
        try:
            self._send(wallet, self._bank, amount)
        except RpcError:  # the program has just used the sequence
            return False
        self._journal.record(f"{name_account(wallet)} is drained to {left:,}", Step.DRAIN)
        return True

    def _read_available(self, account: Account) -> int:
        return int(self._nodes.call("getaccount", self.address_of(account))["available"])

    def _send(self, sender: Wallet, to: Account, amount: int, memo: bytes = b"") -> None:
        """Send a transfer through the leader. Raises RpcError if that node refuses it."""
        sequence = self._nodes.call("getaccount", sender.address)["pending_sequence"]
        transfer = sender.transfer(to, amount, sequence, fee=self._fee, memo=memo)
        self._nodes.call("sendnewtransaction", transfer.raw.hex())
        self._own_txids.add(hash_hex(transfer.txid))

    # --- payments

    def pay(self, draw: Random) -> None:
        """Make a drawn payment, unless the node refuses it. For example, the program may have taken its sequence."""
        with suppress(RpcError):
            self.pay_or_raise(draw, None, None, None)

    def pay_or_raise(self, draw: Random, to: Account | None, amount: int | None, memo: str | bytes | None) -> None:
        """Make a payment, and sometimes an equal one. What is not given is drawn. Raises RpcError if it is refused."""
        watch, senders = self._bounds.watch, [*self._payers, *self._bounds.spend_from]
        sender = draw.choice(senders if to is None else self._payers)
        if to is None:
            to = draw.choice(watch) if watch and draw.random() < 0.8 else draw.choice([sender, self._payers[0]])
        if memo is None:
            memo = draw.choice(self._bounds.memos if self._bounds.memos and draw.random() < 0.7 else MEMOS)
        encoded = encode_memo(memo)
        drawn_amount = draw.choice([*AMOUNTS, draw.randrange(1, 10**4), draw.randrange(1, 10**9)])
        is_repeated = draw.random() < REPEAT_SHARE

        available = self._read_available(sender)
        if amount is None:
            amount = max(1, min(drawn_amount, available // 2 - self._fee))
        elif amount + self._fee > available:
            sender = max(senders, key=self._read_available)
        text = f"{name_account(sender)} pays {amount:,} to {'itself' if to is sender else name_account(to)}"
        if encoded:
            text += f" with the memo {encoded[:SHOWN_MEMO_BYTES]!r}{'...' if len(encoded) > SHOWN_MEMO_BYTES else ''}"
        self._send(sender, to, amount, encoded)
        self._journal.record(text, Step.PAYMENT)
        if is_repeated:
            with suppress(RpcError):  # it has no coins for that
                self._send(sender, to, amount, encoded)
                self._journal.record(text, Step.PAYMENT)

    def draw_rivals(self, draw: Random, transfers: Sequence[SignedTransfer]) -> dict[SignedTransfer, str]:
        """Returns transfers that take the sequences of some of these, each with its description.

        They are fee bumps, cancellations and smaller payments. A smaller payment replaces only a transfer that the
        history has made, because few programs promise to notice that their own key has paid less under their memo.
        """
        keys = {wallet.address: wallet for wallet in [*self._payers, *self._bounds.spend_from]}
        signable = [each for each in transfers if each.sender in keys]
        rivals = {}
        for old in draw.sample(signable, min(len(signable), draw.randint(1, MOST_RIVALS))):
            sender = keys[old.sender]
            forms = [("a fee bump", old.recipient, old.amount, old.memo), ("a cancellation", old.sender, 1, b"")]
            if old.txid in self._own_txids and old.amount > 1:
                forms.append(("half as much", old.recipient, old.amount // 2, old.memo))
            what, to, amount, memo = draw.choice(forms)
            rival = sign_replacement(sender, old, to, amount, memo, self._fee)
            if old.txid in self._own_txids:
                self._own_txids.add(rival.txid)
            rivals[rival] = f"{name_account(sender)} replaces its payment of {old.amount:,} with {what}"
        return rivals
