"""docs/extras/private-networks/one-address.md, typed in network namespaces: homes behind NAT routers, and a public
server with nginx."""

import json
import re
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from tests.integration.explorer.browser import Browser
from tests.integration.explorer.phone import LARGE_PHONE, wait_for_route
from tests.support.document import Document
from tests.support.machines import STEP, Machine
from tests.support.nat import NatHost, internet
from tests.support.proxies import LOOPBACK, make_certificate, nginx, tinyproxy
from tests.support.waiting import wait_until

API = LOOPBACK, 24001
NO_HTTPS = "table ip office { chain out { type filter hook output priority filter; tcp dport 443 reject; }; }"


@contextmanager
def reverse_tunnel(server: NatHost, home: NatHost) -> Iterator[None]:
    """Forward the API's port from the server's loopback to the home's, as the page's `ssh -R` does."""

    def copy(source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def accept() -> None:
        while True:  # until the listener is shut down
            near = sockets.enter_context(listener.accept()[0])
            far = sockets.enter_context(home.call(socket.create_connection, API))
            threads.submit(copy, near, far)
            threads.submit(copy, far, near)

    with server.call(socket.create_server, API) as listener, ExitStack() as sockets, ThreadPoolExecutor(200) as threads:
        threads.submit(accept)
        try:
            yield
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def open_card(link: str, host: str, address: str, admin: Machine) -> None:
    """Log in with Ben's card, and see a payment arrive."""
    with Browser(host=host) as phone:
        phone.view(LARGE_PHONE)
        phone.pass_warning(link)
        wait_for_route(phone, "/wallet")
        phone.go(f"/account/{address}")
        admin.run("pychain faucet ben 123.45 --network club")
        phone.wait_for_text("123.45")


@pytest.mark.foreign
@pytest.mark.needs("ip", "nft", "nginx", "tinyproxy", "chromium", "chromedriver")
@pytest.mark.timeout(600)
def test_page_connects_two_homes_an_office_and_a_phone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("https_proxy", "HTTPS_PROXY"):
        monkeypatch.delenv(name, raising=False)
    with internet() as net, ExitStack() as stack:
        server, home, annas_home, office = net.public(), net.behind(), net.behind(), net.behind()
        monkeypatch.setenv("SSL_CERT_FILE", make_certificate(tmp_path, server.address))
        stack.enter_context(reverse_tunnel(server, home))
        stack.enter_context(nginx(tmp_path, 443, API[1], server))
        admin, anna = Machine(home, tmp_path / "admin", stack), Machine(annas_home, tmp_path / "anna", stack)

        # The namespaces have no DNS, so the server's address takes the place of its name.
        invitation = ""
        for who, commands, _ in STEP.findall(
            Document("extras/private-networks/one-address.md").text.replace("club.example", server.address)
        ):
            machine = anna if who == "Anna" else admin
            for line in commands.splitlines():
                if line.startswith("pychain node"):
                    machine.start_node(line)
                elif "network invite" in line:
                    invitation = machine.run(line)
                elif "network join" in line:
                    machine.paste(line, invitation)
                else:
                    machine.run(f"{line} --block-time 1" if "network create" in line else line)

        (link,) = re.findall(r'href="(.*?)"', Path("cards.html").read_text("utf-8"))
        (ben,) = json.loads(admin.run("pychain network show --network club --json"))["accounts"]
        annas_home.call(open_card, link, server.address, ben["address"], admin)
        account = f"pychain getaccount {ben['address']} --network club"
        wait_until(lambda: json.loads(anna.run(account))["balance"] >= 12_345_000_000)

        # The office's firewall leaves only the way through its proxy.
        subprocess.run([*office.inside, "nft", NO_HTTPS], check=True)
        monkeypatch.setenv("HTTPS_PROXY", stack.enter_context(tinyproxy(tmp_path, 3128, 443, server)))
        invitation = admin.run("pychain network invite carl --network club")
        assert "Joined" in Machine(office, tmp_path / "carl", stack).paste("pychain network join", invitation)
