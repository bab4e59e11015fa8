"""An indexer makes no more progress once a new block does not follow its last one. ordinals/ord 1945."""

from json_rpc import received


class Indexer:
    def __init__(self, rpc, address, buggy):
        self.rpc, self.address, self.buggy = rpc, address, buggy
        self.blocks = []

    def poll(self):
        while len(self.blocks) < self.rpc("getblockcount"):
            block = self.rpc.block_at(len(self.blocks) + 1)
            if not self.blocks or block["previousblockhash"] == self.blocks[-1]["hash"]:
                self.blocks.append(block)
            elif self.buggy:
                return
            else:
                self.blocks.pop()

    def amounts(self):
        return [amount for block in self.blocks for amount in received(block, self.address).values()]


def test_payments_in_automatic_blocks_are_indexed(node, rpc, in_background, buggy):
    node.call("dev_automine", "transaction")
    indexer = Indexer(rpc, node.wallet("shop").address, buggy)
    in_background(indexer.poll)
    node.wallet(0).send(indexer.address, 100)
    node.wait(lambda: indexer.amounts() == [100], timeout=3)
    node.wallet(0).send(indexer.address, 200)
    node.wait(lambda: indexer.amounts() == [100, 200], timeout=3)
