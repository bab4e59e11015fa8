"""Chat over libp2p with asyncio, without a blockchain.

Without arguments, two hosts exchange messages over loopback:

    bob received from 12D3KooW...: hello
    alice received from 12D3KooW...: hello to you

`python libp2p_chat.py listen` prints its address and waits for peers. `python libp2p_chat.py ADDRESS` connects to that
address. Each line that you type is then sent to the peer. Any program that implements `/chat/1.0.0` with js-libp2p,
go-libp2p or rust-libp2p can take part.
"""

import asyncio
import sys
from asyncio import StreamReader, StreamWriter

from pychain.libp2p_host import Host

CHAT = "/chat/1.0.0"


async def print_messages(name: str, reader: StreamReader, writer: StreamWriter) -> None:
    while line := await reader.readline():
        print(f"{name} received from {writer.get_extra_info('peername')}: {line.decode().strip()}")


async def send_typed_lines(writer: StreamWriter) -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        writer.write(line.encode())


async def chat_over_loopback() -> None:
    async def answer(reader: StreamReader, writer: StreamWriter) -> None:
        await print_messages("bob", reader, writer)
        writer.write(b"hello to you\n")

    async with Host() as alice, Host() as bob:
        bob.handle(CHAT, answer)
        reader, writer = await alice.open(await bob.listen(), CHAT)
        writer.write(b"hello\n")
        writer.write_eof()
        await print_messages("alice", reader, writer)


async def chat_with_peer(address: str) -> None:
    async def chat(reader: StreamReader, writer: StreamWriter) -> None:
        await asyncio.gather(print_messages("you", reader, writer), send_typed_lines(writer))

    async with Host() as host:
        host.handle(CHAT, chat)
        if address == "listen":
            print(await host.listen())
            await asyncio.Event().wait()
        await chat(*await host.open(address, CHAT))


if __name__ == "__main__":
    asyncio.run(chat_with_peer(sys.argv[1]) if len(sys.argv) > 1 else chat_over_loopback())
