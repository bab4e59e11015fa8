"""TCP has no messages, so each handshake must work wherever its bytes are cut. Proxies also get the exact login."""

import asyncio
import base64
import socket
from contextlib import asynccontextmanager, suppress

import pytest

from pychain.client.errors import UnreachableError
from pychain.daemon.closed.fetch import fetch_genesis
from pychain.p2p.netaddress import NetAddress
from pychain.system.proxy import Proxy, ProxyClient
from tests.api.visitor import ADMIN
from tests.cli.run import Shell
from tests.daemon.net.carriers import LOOPBACK
from tests.daemon.process import Daemon
from tests.support.ports import reserve_port

SOCKS_LOGIN = b"\x05\x02\x01\x00"
ANSWERS = [
    ("http", b"HTTP/1.1 200 Connection established\r\nVia: 1.1 office\r\n\r\n"),
    ("http", b"HTTP/1.0 204\n\n"),
    ("http", b"HTTP/1.1  200 OK\r\nContent-Length: -1\r\nTransfer-Encoding: identity\r\nProxy agent : x\r\n\r\n"),
    ("http", b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 299 OK\r\nContent-Length: 4\r\n\r\n"),
    ("socks5", b"\x05\x00\x05\x00\x00\x01" + bytes(4 + 2)),
    ("socks5", SOCKS_LOGIN + b"\x05\x00\x00\x04" + bytes(16 + 2)),
    ("socks5", SOCKS_LOGIN + b"\x05\x00\x00\x03\x05proxy" + bytes(2)),
]


async def dial_through(url, first, second=b"", host="club.example"):
    """Dial through a proxy that answers in two pieces. Returns what the proxy got, and what the tunnel carried."""
    loop = asyncio.get_running_loop()
    with socket.create_server((LOOPBACK, 0)) as server:
        server.setblocking(False)
        client = ProxyClient(Proxy.parse(f"{url}{LOOPBACK}:{server.getsockname()[1]}"))
        dial = asyncio.create_task(client.connect(host, 443))
        with (await loop.sock_accept(server))[0] as proxy:
            proxy.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            request = await loop.sock_recv(proxy, 1)
            await loop.sock_sendall(proxy, first)
            for _ in range(10):  # the client reads the first piece
                await asyncio.sleep(0)
            with suppress(OSError):  # the client may have given up already
                await loop.sock_sendall(proxy, second)
                proxy.shutdown(socket.SHUT_WR)
            with await dial as tunnel:
                carried = await loop.sock_recv(tunnel, 100)
            return request + await loop.sock_recv(proxy, 1000), carried


@pytest.mark.parametrize(("scheme", "answer"), ANSWERS, ids=range(len(ANSWERS)))
def test_proxys_answer_may_be_cut_at_every_byte(run, scheme, answer):
    async def scenario():
        for cut in range(len(answer) + 1):
            _, carried = await dial_through(f"{scheme}://", answer[:cut], answer[cut:] + b"peer")
            assert carried == b"peer"
        for cut in range(len(answer)):
            with pytest.raises(OSError, match="it closed the connection"):
                await dial_through(f"{scheme}://", answer[:cut])

    run(scenario())


@pytest.mark.parametrize(
    ("typed", "sent"),
    [
        ("gr%C3%BCn", "gr\u00fcn".encode()),
        ("gr%FCn", b"gr\xfcn"),
        ("\u20ac:1", "\u20ac:1".encode()),
        ("1/[a]#?@\u2100", "1/[a]#?@\u2100".encode()),
    ],
)
def test_proxy_gets_the_bytes_of_the_login(typed, sent):
    request, _ = asyncio.run(dial_through(f"http://anna:{typed}@", ANSWERS[0][1], host="2001:db8::1"))
    assert request.startswith(b"CONNECT [2001:db8::1]:443 HTTP/1.1\r\n")
    assert b"Proxy-Authorization: Basic " + base64.b64encode(b"anna:" + sent) + b"\r\n" in request

    request, _ = asyncio.run(dial_through(f"socks5://anna:{typed}@", ANSWERS[-1][1]))
    assert b"\x01\x04anna" + bytes([len(sent)]) + sent + b"\x05\x01\x00\x03\x0cclub.example\x01\xbb" in request


@pytest.mark.parametrize(
    ("scheme", "answer", "cause"),
    [
        ("http", b"HTTP/1.1 407 secret is wrong\r\n\r\n", "407; give the right login"),
        ("http", b"SSH-2.0 secret\r\n\r\n", "not HTTP"),
        ("http", b"HTTP/1.1 100 Continue\r\n\r\n" * 1400, "too long"),
        ("socks5", b"HTTP/1.1 400 Bad\r\n\r\n", "not SOCKS5"),
        ("socks5", b"\x05\x02\x01\x01", "refused the login"),
        ("socks5", b"\x05\xff", "another kind of login"),
        ("socks5", b"\x05\x00\x05\x05", "connection refused"),
    ],
    ids=range(7),
)
def test_proxys_refusal_names_the_cause_but_not_the_login(scheme, answer, cause):
    with pytest.raises(OSError, match=cause) as refused:
        asyncio.run(dial_through(f"{scheme}://anna:secret@", answer))
    assert "secret" not in str(refused.value)


@pytest.mark.parametrize(
    ("scheme", "answer", "advice"),
    [
        ("http", b"HTTP/1.0 401 Unauthorized\r\n\r\n", "give the right login"),
        ("http", b"HTTP/1.1 407 Login\r\n\r\n", "give the right login"),
        ("socks5", b"\x05\x02\x01\x01", "give the right one"),
        ("https", b"", "HTTPS_PROXY: expected"),
    ],
    ids=range(4),
)
def test_join_does_not_repeat_a_wrong_login(monkeypatch, scheme, answer, advice):
    """An office's directory service locks an account after a few of them."""
    dials = []

    async def refuse(reader, writer):
        dials.append(await reader.read(1))
        writer.write(answer)
        await reader.read()
        writer.close()

    async def scenario():
        async with await asyncio.start_server(refuse, LOOPBACK, 0) as server:
            port = server.sockets[0].getsockname()[1]
            monkeypatch.setenv("https_proxy", f"{scheme}://anna:wrong@{LOOPBACK}:{port}")
            monkeypatch.setenv("no_proxy", "")
            with pytest.raises(UnreachableError, match=f"^cannot connect to .*{advice}"):
                await asyncio.to_thread(fetch_genesis, ADMIN.key, NetAddress.parse_given("wss://club.example"))

    asyncio.run(scenario())
    assert len(dials) <= 1


@asynccontextmanager
async def byte_by_byte(target):
    """Yields the port of a relay that passes on each byte by itself, in both directions."""
    tasks = []

    async def copy(reader, writer):
        with suppress(OSError):
            while byte := await reader.read(1):
                writer.write(byte)
                await asyncio.sleep(0.001)
        writer.close()

    async def serve(reader, writer):
        far_reader, far_writer = await asyncio.open_connection(LOOPBACK, target)
        tasks.extend(map(asyncio.create_task, (copy(reader, far_writer), copy(far_reader, writer))))

    async with await asyncio.start_server(serve, LOOPBACK, 0) as server:
        yield server.sockets[0].getsockname()[1]
        await asyncio.gather(*tasks)


@pytest.mark.wide
@pytest.mark.parametrize("scheme", ["", "ws://"])
def test_member_joins_and_connects_byte_by_byte(tmp_path, capsys, scheme):
    """This covers the handshakes of WebSocket, multistream-select, Noise and membership, on both sides."""
    ADMIN.write_directory(tmp_path / "hub", 0)
    api_port, shell = reserve_port(), Shell(capsys)
    flags = {"api_port": api_port, "public_url": f"http://{LOOPBACK}:{api_port}", "api_open_reads": False}

    def join(hub, address):
        invitation = shell.ok("network", "invite", "anna", "--host", address, "--datadir", str(hub.datadir)).out
        shell.ok("network", "join", invitation.strip(), "--datadir", str(tmp_path / "anna"))
        with Daemon(tmp_path / "anna", listen=[], connect=[address], connect_only=True).wait_ready() as anna:
            anna.wait_until(lambda: any(peer.get("member") for peer in anna.rpc("getpeerinfo")))

    async def scenario(hub):
        async with byte_by_byte(api_port if scheme else int(hub.p2p.rpartition(":")[2])) as port:
            await asyncio.to_thread(join, hub, f"{scheme}{LOOPBACK}:{port}")

    with Daemon(tmp_path / "hub", **flags).wait_ready() as hub:
        asyncio.run(scenario(hub))
