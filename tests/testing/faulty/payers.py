"""Programs whose bugs need a fault of a pending transfer."""


def test_sender_repeats_a_dropped_transfer(node, rpc, in_background, buggy):
    signer, ann = node.wallet(1), node.wallet("ann")
    signed, sent = [], set()

    def poll():
        pending = rpc("getaccount", signer.address)["pending_sequence"]
        for sequence, raw in enumerate([*signed]):
            if sequence not in sent or (sequence >= pending and not buggy):
                rpc("sendrawtransaction", raw)
                sent.add(sequence)

    in_background(poll)
    for sequence in range(2):
        signed.append(signer.transfer(ann, 100, sequence).raw.hex())
        node.wait(lambda: len(sent) == len(signed), timeout=1)
    node.mine()
    assert ann.balance() == 200


def test_wallet_forgets_a_replaced_transfer(node, rpc, buggy):
    ann, incoming = node.wallet("ann"), {}

    def refresh():
        listed = {each["txid"]: each["amount"] for each in rpc("getaccounthistory", ann.address, 100, None, True)}
        if not buggy:
            incoming.clear()
        incoming.update(listed)

    node.wallet(0).send(ann, 500)
    refresh()
    node.mine()
    refresh()
    assert sum(incoming.values()) == 500
