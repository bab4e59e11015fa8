"""An index counts a payment twice if a stale block had it and a later block has it again. mempool/electrs 11."""

from json_rpc import JsonRpc, received


class AddressIndex:
    def __init__(self, rpc, address, buggy):
        self.rpc, self.address, self.buggy = rpc, address, buggy
        self.hashes = []
        self.rows = {}

    def poll(self):
        height = self.rpc("getblockcount")
        while self.hashes and (
            len(self.hashes) > height or self.rpc("getblockhash", len(self.hashes)) != self.hashes[-1]
        ):
            if not self.buggy:
                self.rows = {key: amount for key, amount in self.rows.items() if key[0] != len(self.hashes)}
            self.hashes.pop()
        while len(self.hashes) < height:
            block = self.rpc.block_at(len(self.hashes) + 1)
            if self.hashes and block["previousblockhash"] != self.hashes[-1]:
                return
            self.rows |= {(block["height"], txid): amount for txid, amount in received(block, self.address).items()}
            self.hashes.append(block["hash"])


def test_index_on_another_node_shows_the_payment(pychain_network, in_background, buggy):
    net = pychain_network(3, topology="line")
    index = AddressIndex(JsonRpc(net[2].url, net[2].login), net[0].wallet("shop").address, buggy)
    in_background(index.poll)
    net[0].wallet(0).send(index.address, 500)
    net[0].mine(2)
    net.wait(lambda: len(index.hashes) == 2, timeout=3)
    assert sum(index.rows.copy().values()) == 500
