"""The connection to the node at a URL. A command gets it only after these checks, in this order:

1. The variable does not compete with a node in the data directory.
2. The login stays on this machine, or travels under TLS.
3. The server is a pychain node, accepts the login, and is on a network that the user can mean.

The client follows no redirect and uses no proxy, so the login goes only to the host that the user has named.
"""

import os
from collections.abc import Sequence
from functools import cached_property
from http import HTTPStatus
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any

from msgspec import Raw, Struct

from pychain.base.errors import METHOD_NOT_FOUND, ConfigError, DecodeError, PychainError
from pychain.base.networks import packaged_network_of
from pychain.cli.node_url import CERTIFICATE_VARIABLE, LOGIN_VARIABLE, OPTION, URL_VARIABLE, NodeUrl, Use
from pychain.client.answers import Call, decode_answers, decode_result, encode_calls, quote_body
from pychain.client.client import CALL_TIMEOUT_S, LooplessClient
from pychain.client.connection import Response
from pychain.client.endpoint import RPC_PATH, Endpoint
from pychain.client.errors import (
    ClientError,
    RefusedError,
    UnauthorizedError,
    UnknownFormError,
    UnreachableError,
    UntrustedCertificateError,
)
from pychain.client.lanes import choose_lane
from pychain.system.layout import STORE_DIRECTORIES

if TYPE_CHECKING:
    from pychain.cli.context import Context

_MAX_REFUSAL_BYTES = 200
"""A node explains a refused host name in one line. A longer text is somebody else's error page."""


class _Identity(Struct):
    """The fields of `getblockchaininfo` that name a node's network."""

    chain: str
    genesis: str


class RemoteNode(LooplessClient):
    """The client for the node at a URL. All queries of a command share it, which saves round trips and handshakes."""

    network = ""
    """The name that the node reports for its network."""

    @cached_property
    def _latest_answers(self) -> dict[str, list[Raw]]:
        """The results of each method, from the last request that has called it."""
        return {}

    async def _post(self, calls: Sequence[Call], timeout_s: float | None) -> list[Raw | RefusedError]:
        answers = await super()._post(calls, timeout_s)
        results: dict[str, list[Raw]] = {}
        for call, answer in zip(calls, answers, strict=True):
            if not isinstance(answer, RefusedError):
                results.setdefault(call.method, []).append(answer)
        self._latest_answers.update(results)
        return answers

    def find_wrong_answer(self) -> PychainError | None:
        """Returns an error if one of the latest answers does not have the type that the API declares for it.

        Commands use many answers as plain JSON, because the API's types are slow to import. So this is checked only
        after an unexpected exception, to learn whether the server or a bug has caused it.
        """
        from pychain.api.names import all_methods

        for name, results in self._latest_answers.items():
            method = all_methods().get(name)
            try:
                for result in results:
                    decode_result(result, Any if method is None else method.result)
            except UnknownFormError as error:
                advice = "Check that the URL leads to a node with your version of pychain"
                return PychainError(f"{name}: {error}. {advice}")
        return None

    @classmethod
    async def open(cls, context: Context, url: NodeUrl) -> RemoteNode:
        """Connect to the node.

        Raises ConfigError if the command must not use that node, and ClientError if it cannot.
        """
        if not url.is_typed:
            _refuse_beside_local_node(context)
        node = cls(_parse_endpoint(url))
        try:
            identity = await node._identify()
            _require_network(context, url, node.endpoint, identity)
        except BaseException:
            await node.close()
            raise
        node.network = identity.chain
        return node

    async def _identify(self) -> _Identity:
        calls = [Call("getblockchaininfo")]
        try:
            response = await self._request(
                lambda connection: connection.post(RPC_PATH, encode_calls(calls)), CALL_TIMEOUT_S, choose_lane(calls)
            )
        except UnauthorizedError as error:
            advice = "`pychain rpc-auth NAME` makes a login for the node's settings"
            raise UnauthorizedError(f"{error} in {LOGIN_VARIABLE}; {advice}") from None
        except UntrustedCertificateError as error:
            raise UntrustedCertificateError(_explain_certificate(self.endpoint, error)) from None
        except ClientError as error:
            raise UnreachableError(f"{error}{_advise_on_scheme(self.endpoint, error)}") from None
        try:
            identity: _Identity = decode_result(decode_answers(response, 1)[0], _Identity)
        except ClientError as error:
            if isinstance(error, RefusedError) and error.code != METHOD_NOT_FOUND:
                raise
            raise UnreachableError(_describe_foreign_answer(self.endpoint, response)) from None
        return identity


def _refuse_beside_local_node(context: Context) -> None:
    """Raises ConfigError if the user may mean the data directory's node, and not that of the variable."""
    from pychain.daemon.datadir import is_in_use

    datadir = context.location.datadir
    if is_in_use(datadir):
        rival = f"a node also runs in {datadir}"
    elif "datadir" in context.options and any(os.path.lexists(datadir / name) for name in STORE_DIRECTORIES):
        rival = f"--datadir names the directory of another node, {datadir}"
    else:
        return
    raise ConfigError(f"{URL_VARIABLE} is set, but {rival}. Unset the variable, or choose its node with {OPTION} URL")


def _parse_endpoint(url: NodeUrl) -> Endpoint:
    """Raises ConfigError if a value is invalid, or the login would be exposed. No message quotes a value."""
    try:
        endpoint = Endpoint.parse(url.text.strip(), url.login)
    except DecodeError:
        problem = (
            "must not have a query after a `?`" if "?" in url.text else "is not a URL of the form https://HOST:PORT"
        )
        raise ConfigError(f"{url.source} {problem}") from None
    if not endpoint.tls and not _is_loopback(endpoint.host):
        raise ConfigError(
            f"{url.source} has a plain http URL, so the password would cross the network to {endpoint.host} in clear "
            "text. Start the node with api_tls_port, and use that port with https://"
        )
    if ":" not in url.login:
        raise ConfigError(
            f"{url.source} needs a login, so set {LOGIN_VARIABLE} to USER:PASSWORD. `pychain rpc-auth NAME` makes one "
            "for the node's settings"
        )
    if not url.certificate:
        return endpoint
    if not endpoint.tls:
        raise ConfigError(f"{CERTIFICATE_VARIABLE} is set, so {url.source} needs an https URL")
    try:
        return endpoint.trusting(url.certificate)
    except PychainError as error:
        raise ConfigError(f"{CERTIFICATE_VARIABLE}: {error}") from None


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _explain_certificate(endpoint: Endpoint, error: UntrustedCertificateError) -> str:
    if endpoint.certificate is None:
        return f"{error}. For a node's own certificate, set {CERTIFICATE_VARIABLE} to a copy of its api.crt instead"
    return (
        f"the server at {endpoint.host_port} has another certificate than the one in {CERTIFICATE_VARIABLE}, so the "
        "login was not sent. If the node has renewed its certificate, copy its api.crt again"
    )


def _advise_on_scheme(endpoint: Endpoint, error: ClientError) -> str:
    """Returns advice if a failure suggests that the URL has the node's other port, or else an empty string."""
    if endpoint.tls and "[SSL" in str(error):
        return "; an https URL needs the node's api_tls_port"
    if not endpoint.tls and "closed the connection" in str(error):
        return "; an http URL needs the node's api_port"
    return ""


def _describe_foreign_answer(endpoint: Endpoint, response: Response) -> str:
    """Returns the error for a server that is no node."""
    if response.status == HTTPStatus.FORBIDDEN and len(response.body) <= _MAX_REFUSAL_BYTES:
        return f"the server at {endpoint.url} refuses the request: {quote_body(response)}"
    return f"no pychain node answers at {endpoint.url} (HTTP status {response.status}){response.path_advice}"


def _require_network(context: Context, url: NodeUrl, endpoint: Endpoint, identity: _Identity) -> None:
    """Raises ConfigError if the node is on another chain than the user means."""
    location = context.location
    is_selected = location.is_chosen and not location.is_assumed
    if not is_selected and context.use is not Use.NEEDS_SPEC and (context.use is Use.READS or url.is_typed):
        return
    if _is_on_own_chain(context, identity):
        return
    node = f"the node of {url.source}, {endpoint.url},"
    if identity.chain == location.name:
        raise ConfigError(
            f"{node} is on another chain that is also called '{location.name}', with the genesis {identity.genesis}. "
            "If you mean that chain, give a copy of its spec to --network"
        )
    raise ConfigError(
        f"{node} is on '{identity.chain}', not on '{location.name}'. If you mean that node, select its network with "
        "--network"
    )


def _is_on_own_chain(context: Context, identity: _Identity) -> bool:
    """Compare genesis hashes. If the command needs no spec, a packaged network's is not loaded, which saves time."""
    try:
        genesis = bytes.fromhex(identity.genesis)[::-1]
    except ValueError:
        return False
    if context.use is Use.NEEDS_SPEC or context.location.spec_file is not None:
        return genesis == context.spec.genesis_hash
    return packaged_network_of(genesis) == context.location.name
