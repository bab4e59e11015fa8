"""No error of the client quotes its login, whole or cut, whatever a server sends back."""

import asyncio
import html
import json
import textwrap
import traceback
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from typing import Any, Literal
from urllib.parse import quote

import pytest

from pychain.base.errors import DecodeError
from pychain.client import BlockingClient, Client, ClientError, RefusedError
from tests.cli.stand_in import serve

PASSWORD = 'Zq7>>>w??~k"9\\Tm<&xäRv3Lp8Hs2Jd5'
LOGIN = f"ann:{PASSWORD}"
ENCODED = b64encode(LOGIN.encode()).decode()

FORMS = {
    "header": f"Authorization: Basic {ENCODED}",
    "beginning of the header": f"Basic {ENCODED[:21]}...",
    "end of the header": f"...{ENCODED[-21:]}",
    "header in lower case": ENCODED.lower(),
    "wrapped header": "\r\n".join(textwrap.wrap(ENCODED, 7)),
    "header in a URL": quote(ENCODED, safe=""),
    "header in JSON": ENCODED.replace("/", "\\/").replace("+", "\\u002b"),
    "header in HTML": ENCODED.replace("/", "&#x2F;").replace("+", "&#43;"),
    "header in UTF-16": "\0".join(ENCODED),
    "login": LOGIN,
    "beginning of the login": LOGIN[:13],
    "password": PASSWORD,
    "middle of the password": PASSWORD[9:24],
    "password in a URL": quote(PASSWORD),
    "password in JSON": json.dumps(PASSWORD),
    "password in HTML": html.escape(PASSWORD),
    "password in a literal": repr(PASSWORD.encode()),
}

type Reply = tuple[int, dict[str, str], bytes]


def as_error(status: int, text: str, call_id: int | None = 0, code: int = -26) -> Reply:
    return status, {}, json.dumps({"id": call_id, "error": {"code": code, "message": text, "data": text}}).encode()


REPLIES: dict[str, Callable[[str], Reply]] = {
    "page": lambda text: (502, {}, text.encode()),
    "page with the status 200": lambda text: (200, {}, text.encode()),
    "page that is cut in the login": lambda text: (502, {}, f"{'.' * 288}{text}".encode()),
    "redirect": lambda text: (302, {"Location": f"/{ENCODED}"}, text.encode()),
    "refused login": lambda text: (401, {"WWW-Authenticate": ENCODED}, text.encode()),
    "refused call": lambda text: as_error(200, text),
    "refused request": lambda text: as_error(400, text, None, -32600),
    "gateway's error": lambda text: as_error(200, text, code=-32000),
    "result of another type": lambda text: (200, {}, json.dumps({"id": 0, "result": text}).encode()),
    "event that is not JSON": lambda text: (200, {}, f"event: tip\ndata: x{text}\n\n".encode()),
}
REQUESTS: list[Callable[[BlockingClient], object]] = [
    lambda client: client.call("getblockcount", result=Literal["a word"]),
    lambda client: client.mempool_page(0, 1),
]


@contextmanager
def connect(reply: Reply, login: str = LOGIN) -> Iterator[BlockingClient]:
    with serve(lambda *_: reply) as url, BlockingClient.connect(url=url, login=login) as client:
        yield client


def assert_has_no_part_of(form: str, error: BaseException) -> None:
    shown = "".join(traceback.format_exception(error)) + repr(error) + repr(vars(error))
    secrets = (form.rpartition("Basic ")[2], ENCODED, PASSWORD)
    assert [each[at : at + 6] for each in secrets for at in range(len(each) - 5) if each[at : at + 6] in shown] == []


@pytest.mark.parametrize("reply", REPLIES)
def test_error_has_no_form_of_the_login(reply: str) -> None:
    replies = []
    with serve(lambda *_: replies[-1]) as url, BlockingClient.connect(url=url, login=LOGIN) as client:
        for form in FORMS.values():
            replies.append(REPLIES[reply](form))
            for request in REQUESTS:
                with pytest.raises(ClientError) as caught:
                    request(client)
                assert_has_no_part_of(form, caught.value)


@pytest.mark.parametrize("reply", ["page", "refused request", "event that is not JSON"])
def test_error_of_an_event_stream_has_no_login(reply: str) -> None:
    async def read(url: str) -> None:
        async with Client.connect(url=url, login=LOGIN) as client:
            await anext(client.events(reconnect_s=0))

    with serve(lambda *_: REPLIES[reply](FORMS["header"])) as url, pytest.raises(ClientError) as caught:
        asyncio.run(read(url))

    assert_has_no_part_of(ENCODED, caught.value)


@pytest.mark.parametrize("head", ["HTTP/1.1 502 {}\r\n", "{}\r\n", "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n"])
def test_error_quotes_neither_the_status_line_nor_a_header(head: str) -> None:
    def respond(request: BaseHTTPRequestHandler, _: bytes) -> Reply:
        request.wfile.write(f"{head.format(ENCODED)}\r\n".encode())
        request.close_connection = True
        return 200, {}, b""

    with (
        serve(respond) as url,
        BlockingClient.connect(url=url, login=LOGIN) as client,
        pytest.raises(ClientError) as caught,
    ):
        client.call("getblockcount")

    assert_has_no_part_of(ENCODED, caught.value)


def test_refusal_keeps_its_code_and_reason() -> None:
    with connect(as_error(200, f"mempool-full: {LOGIN}")) as client, pytest.raises(RefusedError) as caught:
        client.call("sendrawtransaction")

    assert (caught.value.code, caught.value.reason) == (-26, "mempool-full")
    assert_has_no_part_of(LOGIN, caught.value)


@pytest.mark.parametrize("login", [LOGIN, "administrator:node", ""])
def test_page_without_the_login_is_quoted(login: str) -> None:
    page = "the node is down: ask the administrator, ann"

    with connect((502, {}, page.encode()), login) as client, pytest.raises(ClientError, match=page):
        client.call("getblockcount")


def test_result_that_equals_a_weak_password_is_unchanged() -> None:
    result: Any = {"amount": 12345678, "memo": "12345678"}

    with connect((200, {}, json.dumps({"id": 0, "result": result}).encode()), "ann:12345678") as client:
        assert client.call("getrawtransaction") == result


@pytest.mark.parametrize("password", ["4711/secret", "4711#secret", "4711?secret", "/secret"])
def test_password_in_a_url_is_not_taken_for_a_port_and_a_path(password: str) -> None:
    with pytest.raises(DecodeError) as caught:
        Client.connect(url=f"http://localhost:{password}@127.0.0.1:1")

    assert ("4711" in str(caught.value), "secret" in str(caught.value)) == (False, False)
