"""A closed network's node warns when a proxy publishes its chain, unless the operator has chosen open reads."""

import socket

import pytest

from tests.api.visitor import ClosedNetworkNode


def get(node, path, version="HTTP/1.1"):
    """Returns the status of a request from loopback. Header lines may follow the version."""
    host, port = node.base.removeprefix("http://").split(":")
    with socket.create_connection((host, int(port)), timeout=60) as connection, connection.makefile("rb") as answer:
        connection.sendall(f"GET /api/v1/{path} {version}\r\nHost: {host}\r\n\r\n".encode())
        return int(answer.readline().split()[1])


def warnings_of_access(node):
    coded = node.call("getblockchaininfo")["coded_warnings"]
    return [each["text"] for each in coded if each["code"] == "open-access"]


@pytest.mark.parametrize(
    "sign",
    [
        "HTTP/1.1\r\nConnection: upgrade",
        pytest.param("HTTP/1.1\r\nX-Forwarded-For: 203.0.113.7", marks=pytest.mark.wide),
        pytest.param("HTTP/1.0", marks=pytest.mark.wide),
    ],
)
def test_first_forwarded_read_raises_a_warning(tmp_path, sign):
    with ClosedNetworkNode(tmp_path / "node") as node:
        # Java's client offers HTTP/2 like this.
        assert get(node, "members") == get(node, "members", "HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: h2c") == 200
        assert warnings_of_access(node) == []

        assert (get(node, "status", sign), get(node, "members", sign)) == (200, 403)

        (warning,) = warnings_of_access(node)
        assert "--no-api-open-reads" in warning


@pytest.mark.wide
@pytest.mark.parametrize(("choice", "status"), [(True, 200), (False, 401)])
def test_chosen_access_raises_no_warning(tmp_path, choice, status):
    with ClosedNetworkNode(tmp_path / "node", api_open_reads=choice) as node:
        assert get(node, "status", "HTTP/1.0") == status
        assert warnings_of_access(node) == []
