"""The key from which the exchange pays withdrawals."""

from __future__ import annotations

from pathlib import Path

from pychain.chain import ChainSpec, decode_address, encode_address, packaged_spec, parse_spec
from pychain.wallet import Payment, PrivateKey, sign_transfer


class HotWallet:
    """Signs transfers. Nothing else should pay from its account, because the exchange assigns the sequences."""

    def __init__(self, key: PrivateKey, spec: ChainSpec) -> None:
        self._key, self._spec = key, spec
        self.address = encode_address(spec.hrp, key.public_key)

    @classmethod
    def from_file(cls, key_file: Path, network: str) -> HotWallet:
        """Loads the key that `pychain wallet export --account LABEL --output FILE` wrote.

        `network` is the name of a packaged network, or the path of a chain spec.
        """
        spec = parse_spec(Path(network).read_text()) if network.endswith(".toml") else packaged_spec(network)
        return cls(PrivateKey(bytes.fromhex(key_file.read_text())), spec)

    def sign(self, sequence: int, address: str, amount: int, fee: int, memo: bytes) -> str:
        """Returns a signed transfer in hex."""
        payment = Payment(decode_address(self._spec.hrp, address), amount, fee, memo)
        return sign_transfer(self._key, self._spec.genesis_hash, sequence, payment).raw.hex()
