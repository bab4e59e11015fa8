"""The pages on how to create and administer a network, typed on three machines.

The machines are network namespaces on one switch, each with an empty home.
"""

import json
import socket
import ssl
from base64 import b64encode
from contextlib import ExitStack
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

import pytest

from tests.support.document import Document
from tests.support.machines import STEP, TIMEOUT_S, Machine
from tests.support.nat import internet
from tests.support.output import Shown
from tests.support.waiting import wait_until

GUIDE = "extras/private-networks/README.md"
ADMINISTRATION = "extras/private-networks/administer.md"


def fetch(url: str, login: str | None = None, certificate: Path | None = None) -> str:
    """Returns the body of the answer, or the status of a refusal. `login` is USER:PASSWORD."""
    headers = {"Authorization": f"Basic {b64encode(login.encode()).decode()}"} if login else {}
    context = ssl.create_default_context(cafile=certificate)
    context.check_hostname = False  # The certificate is pinned, as by a reader who compares its fingerprint.
    opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
    try:
        with opener.open(Request(url, headers=headers), timeout=TIMEOUT_S) as response:
            return str(response.read().decode())
    except HTTPError as error:
        with error:
            return str(error.code)


def is_listening(host: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


def read_explorer(output: str) -> dict[str, str]:
    """Returns the lines of `pychain explorer` by their labels, with its first line as "url" and a "login"."""
    url, *lines = output.splitlines()
    facts = dict(line.split(": ", 1) for line in lines)
    return facts | {"url": url, "login": f"{facts['user']}:{facts['password']}"}


class Reader:
    """Types the page's commands, and carries invitations and addresses between the machines as people would."""

    def __init__(self, admin: Machine, anna: Machine) -> None:
        self._machines = {"Administrator": admin, "Anna": anna}
        self.outputs: dict[str, str] = {}
        """The last output of each command, by its machine and its first words, such as "Anna wallet send"."""
        self.last_start = ""
        """The last `pychain node` command."""

    def follow(self, page: str) -> None:
        """Type all commands of a page, and compare their output with the page's."""
        for who, commands, shown in STEP.findall(Document(page).text):
            output = "".join(self.type(who, line) for line in commands.splitlines())
            print(commands, output, sep="")
            difference = Shown(shown or "...", numbers_vary=True).find_difference(output)
            assert difference is None, difference

    def type(self, who: str, line: str) -> str:
        machine = self._machines[who]
        for name, owner in (("ANNAS_ADDRESS", "Anna"), ("ADMINS_ADDRESS", "Administrator")):
            if name in line:
                line = line.replace(name, self.outputs[f"{owner} wallet address"].strip())
        name = " ".join(line.partition(" --")[0].split()[1:3])
        if name == "node":
            machine.start_node(line)
            self.last_start = line
            return ""
        if name == "status":
            wait_until(lambda: machine.count_peers() == 1)
        if name == "wallet balance":
            account = f"pychain getaccount {self.outputs['Anna wallet address']} --network office"
            wait_until(lambda: json.loads(machine.run(account))["balance"] >= 100 * 10**8)
        if name == "network join":
            output = machine.paste(line, self.outputs["Administrator network invite"])
        else:
            output = machine.run(f"{line} --block-time 1" if name == "network create" else line)
        self.outputs[f"{who} {name}"] = output
        return output


@pytest.mark.wide
@pytest.mark.needs("ip")
@pytest.mark.timeout(600)
def test_pages_lead_to_a_payment_that_only_a_login_shows(tmp_path: Path) -> None:
    with internet() as lan, ExitStack() as stack:
        server, projector = lan.public(), lan.public()
        admin, anna = Machine(server, tmp_path / "admin", stack), Machine(lan.public(), tmp_path / "anna", stack)
        reader = Reader(admin, anna)

        reader.follow(GUIDE)
        explorer = read_explorer(reader.outputs["Administrator explorer"])
        txid = reader.outputs["Anna wallet send"].split()[-1]
        history = f"api/v1/account/{reader.outputs['Anna wallet address'].strip()}/history?limit=1000"
        wait_until(lambda: txid in server.call(fetch, explorer["url"] + history, explorer["login"]))
        assert server.call(fetch, explorer["url"] + history) == "401"
        # The guide leaves the API on loopback.
        port = urlsplit(explorer["url"]).port
        assert not projector.call(is_listening, server.address, port)

        reader.follow(ADMINISTRATION)
        wait_until(lambda: anna.count_peers() == 0)
        assert projector.call(is_listening, server.address, port)
        shared = read_explorer(reader.outputs["Administrator explorer"])
        url = shared["by HTTPS from other machines"] + history
        (certificate,) = (tmp_path / "admin").rglob("api.crt")
        assert txid in projector.call(fetch, url, shared["login"], certificate)
        assert projector.call(fetch, url, None, certificate) == "401"
        assert projector.call(fetch, shared["from other machines"] + history) == "401"

        # After a restart, only the lasting password works.
        setting, comment = reader.outputs["Administrator rpc-auth projector"].splitlines()
        with certificate.with_name("pychain.toml").open("a", encoding="utf-8") as settings:
            settings.write(f"{setting}\n")
        reader.type("Administrator", "pychain stop --network office")
        admin.start_node(reader.last_start)
        assert txid in projector.call(fetch, url, f"projector:{comment.split()[-1]}", certificate)
        assert projector.call(fetch, url, shared["login"], certificate) == "401"
