"""A chat between nodes. Start each with `pychain node --plugin chat.py`, and run `pychain rpc chat.say hello`.

The file is a plugin, so running it as a program prints nothing.
"""

from pychain.node import Fields, Subprotocol

KEPT_LINES = 1000


class Line(Fields, frozen=True):
    id: int
    text: str


class Chat(Subprotocol):
    name, messages = "chat", [Line]

    def __init__(self):
        self.seen = {}

    def rpc_say(self, text: str):
        """Sends a line to all nodes."""
        self.on_message(None, Line(self.random.getrandbits(63), text))

    def rpc_history(self) -> list[str]:
        """Returns the latest lines."""
        return [line.text for line in self.seen.values()]

    def on_connect(self, peer):
        for line in self.seen.values():
            self.send(peer, line)

    def on_message(self, peer, line):
        if line.id not in self.seen:
            self.publish(line.text)
            self.seen[line.id] = line
            if len(self.seen) > KEPT_LINES:  # a peer could otherwise fill the memory
                del self.seen[next(iter(self.seen))]
            for other in self.peers:
                if other != peer:
                    self.send(other, line)
