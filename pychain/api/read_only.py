"""The JSON-RPC methods that a read-only API user may call. A method that is not listed here is refused."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final, NoReturn

from pychain.api.errors import Code, ForbiddenError
from pychain.api.method import Method

_NAMES = """
decoderawtransaction estimatesmartfee getaccount getaccounthistory getaccountpending getaddednodeinfo getapp
getappreceipt getapprows getbestblockhash getblock getblockchaininfo getblockcount getblockhash getblockheader
getblockheaders getblockstats getchainspec getchaintips getchaintxstats getconnectioncount getdifficulty getindexinfo
getkeyedtransfer getmembers getmempoolancestors getmempooldescendants getmempoolentry getmempoolinfo getmininginfo
getnettotals getnetworkhashps getnetworkinfo getnodeaddresses getpeerinfo getrawmempool getrawtransaction getrpcinfo
getstatehash getstratuminfo gettransferstatus help listappreceipts listapps listbanned listnames rpc.discover
syncwithvalidationinterfacequeue testappcall testmempoolaccept uptime validateaddress viewapp waitforblock
waitforblockheight waitfornewblock
"""
READING_METHODS: Final = frozenset(_NAMES.split())


def read_only(methods: Mapping[str, Method]) -> dict[str, Method]:
    """Returns a table with the same names, in which each method that may change the node only raises ForbiddenError."""
    return {name: method if name in READING_METHODS else _forbid(method) for name, method in methods.items()}


def _forbid(method: Method) -> Method:
    return _ForbiddenMethod(**vars(replace(method, batching=None)))


class _ForbiddenMethod(Method):
    """A method that refuses every call, whatever its parameters are."""

    def bind(self, params: object) -> NoReturn:
        raise ForbiddenError(Code.MISC_ERROR, f"this API user can only read, so it cannot call '{self.name}'")
