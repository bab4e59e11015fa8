"""A wallet signs a new transfer when its broadcast has failed. SatoshiPortal/bullbitcoin-mobile 2601."""

from json_rpc import FAILURES


def send(rpc, signer, address, amount, buggy):
    raw = None
    for _ in range(3):
        try:
            if raw is None or buggy:
                sequence = rpc("getaccount", signer.address)["pending_sequence"]
                raw = signer.transfer(address, amount, sequence).raw.hex()
            return rpc("sendrawtransaction", raw)
        except FAILURES as error:
            failure = error
    raise failure


def test_recipient_gets_the_amount(node, rpc, buggy):
    friend = node.wallet("friend")
    send(rpc, node.wallet(1), friend.address, 500, buggy)
    node.mine()
    assert friend.balance() == 500
