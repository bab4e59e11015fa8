"""Machine-readable descriptions: they cover everything, and the node's answers match them."""

import re
from collections.abc import Iterator
from typing import Annotated, Any, Literal
from urllib.parse import urljoin

import jsonschema_rs
import msgspec
import pytest

from pychain.api.reference.json_schemas import schemas_of
from pychain.wallet.keys import dev_key
from tests.api.node import ApiNode, address
from tests.api.web import get


@pytest.fixture(scope="module")
def openrpc(node: ApiNode) -> Any:
    return node.call("rpc.discover")


@pytest.fixture(scope="module")
def openapi(node: ApiNode) -> Any:
    return get(node.base, "/openapi.json").json


def validator(document: Any, schema: Any) -> jsonschema_rs.Validator:
    return jsonschema_rs.validator_for({**schema, "components": document["components"]})


def test_openrpc_document_lists_every_method(node: ApiNode, openrpc: Any) -> None:
    assert openrpc["openrpc"] == "1.3.2"
    listed = re.findall(r"^([a-z]\S*)", node.call("help"), re.MULTILINE)
    assert [method["name"] for method in openrpc["methods"]] == listed
    assert get(node.base, "/openrpc.json").json == openrpc


def example_arguments(node: ApiNode) -> dict[str, list[Any]]:
    """Returns arguments for each read-only method that needs some."""
    (block_hash,) = node.generate(1)
    node.call("sendrawtransaction", node.transfer(dev_key(0), dev_key(1), 7, 100))
    (txid,) = node.call("getrawmempool")
    raw = node.call("getrawtransaction", txid)
    return {
        "getblockhash": [0],
        "getblockheader": [block_hash],
        "getblock": [block_hash, 2],
        "getblockstats": [block_hash],
        "verifychain": [4, 2],
        "waitfornewblock": [1],
        "waitforblock": [block_hash],
        "waitforblockheight": [1],
        "getrawtransaction": [txid, True],
        "testmempoolaccept": [[raw]],
        "decoderawtransaction": [raw],
        "getmempoolentry": [txid],
        "gettransferstatus": [txid],
        "getmempoolancestors": [txid],
        "getmempooldescendants": [txid, True],
        "getrawmempool": [True],
        "getaccount": [address(dev_key(0))],
        "getblockheaders": [0],
        "getkeyedtransfer": ["order-17", address(dev_key(0)), address(dev_key(1)), 5],
        "getaccountdropped": [address(dev_key(0))],
        "getaccountpending": [address(dev_key(0))],
        "getaccounthistory": [address(dev_key(9))],
        "validateaddress": ["nobody"],
        "estimatesmartfee": [2],
        "generateblock": [address(dev_key(9)), [], False],
    }


MUTATING = {
    "sendrawtransaction",
    "sendnewtransaction",
    "sendnewtransactions",
    "setmining",
    "submitblock",
    "submitheader",
    "submitmanifest",
    "preciousblock",
    "pruneblockchain",
    "generatetoaddress",
    "invalidateblock",
    "reconsiderblock",
    "addnode",
    "disconnectnode",
    "setban",
    "setnetworkactive",
    "setmocktime",
    "stop",
    "dev_snapshot",
    "dev_revert",
    "dev_loadblocks",
    "dev_misbehave",
    "dev_shiftclock",
    "dev_reorg",
    "dev_fund",
    "dev_droptransaction",
    "droptransaction",
    "adopttransfers",
}
"""Methods that change the node. Other tests cover them."""
NEED_AN_APPLICATION = {
    "getapp",
    "viewapp",
    "getapprows",
    "getappreceipt",
    "listappreceipts",
    "testappcall",
    "dev_callapp",
}
"""test_api_applications.py compares the results of these methods with their schemas."""


def test_every_result_matches_its_schema(node: ApiNode, openrpc: Any) -> None:
    arguments = example_arguments(node)
    assert not MUTATING & set(arguments)
    for method in openrpc["methods"]:
        if method["name"] in MUTATING | NEED_AN_APPLICATION:
            continue
        given = arguments.get(method["name"], [])
        needed = sum(parameter["required"] for parameter in method["params"])
        assert len(given) >= needed, f"`example_arguments` lacks arguments for {method['name']}"
        result = node.call(method["name"], *given)
        validator(openrpc, method["result"]["schema"]).validate(result)
        for parameter, value in zip(method["params"], given, strict=False):
            validator(openrpc, parameter["schema"]).validate(value)


def test_schema_rejects_a_wrong_result(node: ApiNode, openrpc: Any) -> None:
    (method,) = [each for each in openrpc["methods"] if each["name"] == "getblockchaininfo"]
    result = node.call("getblockchaininfo")
    schema = validator(openrpc, method["result"]["schema"])
    assert schema.is_valid(result)
    assert not schema.is_valid(result | {"blocks": "7"})
    assert not schema.is_valid({name: value for name, value in result.items() if name != "chainwork"})


def test_openapi_document_describes_every_path_parameter(node: ApiNode, openapi: Any) -> None:
    assert openapi["openapi"] == "3.1.0"
    assert openapi["info"]["version"] == get(node.base, "/api/v1/status").json["version"]
    operations = [operation["get"]["operationId"] for operation in openapi["paths"].values()]
    assert len(set(operations)) == len(operations)
    for path, operation in openapi["paths"].items():
        named = set(re.findall(r"\{(\w+)\}", path))
        parameters = operation["get"]["parameters"]
        assert {each["name"] for each in parameters if each["in"] == "path"} == named
        assert all(each["required"] for each in parameters if each["in"] == "path")


def test_every_openapi_example_gets_the_expected_status(node: ApiNode, openapi: Any) -> None:
    requests_made = 0
    for path, operation in openapi["paths"].items():
        parameters = operation["get"]["parameters"]
        needed = [each for each in parameters if each.get("required")]
        if not needed or "/apps/" in path:
            continue
        (parameter,) = needed
        target = path.replace(f"{{{parameter['name']}}}", parameter["example"])
        query = f"?{parameter['name']}={parameter['example']}" if parameter["in"] == "query" else ""
        expected = 404 if path.endswith("/mempool/{txid}") else 200  # no transfer is pending on every node
        assert get(node.base, target + query).status == expected
        requests_made += 1
    assert requests_made >= 6


def test_schema_references_and_components_match(openapi: Any, openrpc: Any) -> None:
    for document in (openapi, openrpc):
        references = set(re.findall(r"'\$ref': '([^']+)'", repr(document)))
        assert references == {f"#/components/schemas/{name}" for name in document["components"]["schemas"]}


def objects_in(value: Any) -> Iterator[dict[str, Any]]:
    """Yields the objects of a JSON document, at any depth."""
    if isinstance(value, dict):
        yield value
        yield from objects_in(list(value.values()))
    elif isinstance(value, list):
        for each in value:
            yield from objects_in(each)


def test_every_integer_in_the_documents_has_64_bits(openapi: Any, openrpc: Any) -> None:
    for document in (openapi, openrpc):
        integers = [each for each in objects_in(document) if each.get("type") == "integer"]
        assert {each.get("format") for each in integers} == {"int64"}
        assert all(each.get("maximum", 0) < 2**63 for each in integers)


class Reading(msgspec.Struct):
    default: int
    """This field has the name of a keyword of JSON Schema."""


@pytest.mark.parametrize(
    "declared", [int, int | None, list[list[int]], tuple[str, int], dict[str, int], Literal[1, 2**40], Reading], ids=str
)
def test_integer_in_a_new_type_has_64_bits(declared: Any) -> None:
    schemas, components = schemas_of([declared])
    assert [each["format"] for each in objects_in([schemas, components]) if each.get("type") == "integer"] == ["int64"]


def test_schemas_keep_a_declared_format_and_example() -> None:
    narrow = Annotated[int, msgspec.Meta(extra_json_schema={"format": "int32"})]
    column = Annotated[dict[str, str], msgspec.Meta(examples=[{"type": "integer"}])]
    schemas, _ = schemas_of([narrow, column])
    assert schemas[0]["format"] == "int32"
    assert schemas[1]["examples"] == [{"type": "integer"}]


@pytest.mark.parametrize("root", ["https://example.org/", "https://example.org/chain/"])
def test_server_url_stays_below_the_path_of_a_proxy(openapi: Any, root: str) -> None:
    assert urljoin(f"{root}openapi.json", openapi["servers"][0]["url"]) == root


def test_openrpc_document_names_no_server(openrpc: Any) -> None:
    """OpenRPC's tools refuse a relative URL, and a whole one would be wrong behind a proxy."""
    assert "servers" not in openrpc


def test_openapi_describes_raw_bodies_as_binary(openapi: Any) -> None:
    for media in ("application/octet-stream", "image/svg+xml"):
        schemas = [each[media]["schema"] for each in objects_in(openapi) if media in each]
        assert schemas
        assert all(each == {"type": "string", "format": "binary"} for each in schemas)


def test_openapi_has_no_object_as_a_default(openapi: Any) -> None:
    """A generated Go client would not compile."""
    assert [each for each in objects_in(openapi) if isinstance(each.get("default"), dict)] == []


def test_docs_page_has_no_external_or_inline_content(node: ApiNode) -> None:
    page = get(node.base, "/docs/")
    assert page.status == 200
    assert page.headers["content-type"] == "text/html; charset=utf-8"
    policy = dict(part.strip().split(" ", 1) for part in page.headers["content-security-policy"].split(";"))
    assert policy["default-src"] == "'none'"
    assert policy["script-src"] == policy["style-src"] == policy["connect-src"] == "'self'"
    text = page.body.decode()
    assert not re.search(r"<script(?![^>]*\ssrc=)|<style|\sstyle=|\son\w+=|javascript:|//", text)
    loaded = re.findall(r'(?:href|src)="\.\.(/[^"]*)"', text)
    assert len(loaded) >= 4
    for target in loaded:
        assert get(node.base, target).status == 200


def test_docs_assets_are_revalidated_by_etag(node: ApiNode) -> None:
    script = get(node.base, "/docs/docs.js")
    assert script.headers["content-type"] == "text/javascript; charset=utf-8"
    again = get(node.base, "/docs/docs.js", if_none_match=script.headers["etag"])
    assert (again.status, again.body) == (304, b"")
    assert "content-length" not in again.headers, "it would be the length of the whole file"
    for target in ("/docs/", "/docs/../docs/docs.js", "/docs/%2e%2e/site.py", "/docs/nothing.js", "/docs/docs.js/more"):
        assert get(node.base, target).status == (200 if target == "/docs/" else 404)
