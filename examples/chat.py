"""A chat between nodes. Start each with `pychain node --plugin chat.py`, and run `pychain rpc chat.say hello`.

The file is a plugin, so running it as a program prints nothing.
"""

from typing import Annotated

from msgspec import Meta

from pychain.node import Fields, Subprotocol

KEPT_LINES = 1000
Text = Annotated[str, Meta(max_length=1000)]


class Line(Fields, frozen=True):
    id: int
    text: Text
    time_ms: int = 0


def rank(line):
    return line.time_ms, line.id


class Chat(Subprotocol):
    name, messages = "chat", [Line]

    def __init__(self):
        self.seen = {}
        self.latest_ms = 0

    def rpc_say(self, text: Text):
        """Sends a line to all nodes."""
        time_ms = max(int(self.now() * 1000), self.latest_ms + 1)
        self.on_message(None, Line(self.random.getrandbits(63), text, time_ms))

    def rpc_history(self) -> list[str]:
        """Returns the latest lines."""
        return [line.text for line in sorted(self.seen.values(), key=rank)]

    def on_connect(self, peer):
        for line in self.seen.values():
            self.send(peer, line)

    def on_message(self, peer, line):
        if line.id in self.seen:
            return
        self.seen[line.id] = line
        self.latest_ms = max(self.latest_ms, line.time_ms)
        if len(self.seen) > KEPT_LINES:  # a peer could otherwise fill the memory
            del self.seen[min(self.seen.values(), key=rank).id]
        if line.id in self.seen:  # a forgotten line is the oldest again, so it never circles
            self.publish(line.text)
            for other in self.peers:
                if other != peer:
                    self.send(other, line)
