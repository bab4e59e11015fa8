"""/metrics as Prometheus reads it: correct values, valid formats, and a dashboard whose metrics exist."""

import json
import re
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families as parse_openmetrics
from prometheus_client.parser import text_string_to_metric_families

from pychain.wallet.keys import dev_key
from tests.api.node import ApiError, ApiNode
from tests.api.web import get
from tests.daemon.process import TIMEOUT_S
from tests.support.ports import reserve_port
from tests.support.waiting import wait_until

DASHBOARD = Path(__file__).parent.parent.parent / "docs" / "grafana" / "pychain.json"
type Labels = tuple[tuple[str, str], ...]


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[ApiNode, ApiNode]]:
    """Two connected nodes that have processed blocks, a reorganisation, transfers and calls."""
    base = tmp_path_factory.mktemp("metrics")
    with (
        ApiNode(base / "one", stratum_port=0) as one,
        ApiNode(base / "two", connect=[one.process.p2p]) as two,
    ):
        hashes = one.generate(4)
        one.call("sendrawtransaction", one.transfer(dev_key(0), dev_key(1), 5, 700))
        one.call("invalidateblock", hashes[2])
        with pytest.raises(ApiError):
            one.call("getblockhash", 99)
        get(one.base, "/api/v1/status")
        get(one.base, "/nothing")
        two.process.wait_until(lambda: two.call("getblockcount") >= 2)
        yield one, two


def scrape(node: ApiNode) -> dict[tuple[str, Labels], float]:
    reply = get(node.base, "/metrics")
    assert reply.status == 200
    assert reply.headers["content-type"].startswith("text/plain")
    return {
        (sample.name, tuple(sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(reply.body.decode())
        for sample in family.samples
    }


def labels(**values: str) -> Labels:
    return tuple(sorted(values.items()))


@pytest.fixture(scope="module", autouse=True)
def initial_metrics(pair: tuple[ApiNode, ApiNode]) -> dict[tuple[str, Labels], float]:
    """The metrics of the first node before any test has changed them."""
    return scrape(pair[0])


def test_metrics_match_the_activity_of_the_node(initial_metrics: dict[tuple[str, Labels], float]) -> None:
    """The `pair` fixture mined 4 blocks, invalidated the last 2, sent one transfer and made two failing requests."""
    metrics = initial_metrics
    assert metrics["pychain_block_height", ()] == 2
    assert metrics["pychain_blocks_connected_total", ()] == 4
    assert metrics["pychain_blocks_disconnected_total", ()] == 2
    assert (metrics["pychain_reorg_depth_blocks_count", ()], metrics["pychain_reorg_depth_blocks_sum", ()]) == (1, 2)
    assert metrics["pychain_mempool_transfers", ()] == metrics["pychain_transfers_accepted_total", ()] == 1
    assert metrics["pychain_mempool_fees", ()] == 700
    assert metrics["pychain_peers", labels(direction="inbound")] == 1
    assert metrics["pychain_peer_messages_total", labels(direction="received", type="hello")] == 1
    assert metrics["pychain_peer_bytes_total", labels(direction="sent")] > 0
    assert metrics["pychain_api_request_seconds_count", labels(method="generatetoaddress")] == 1
    assert metrics["pychain_api_errors_total", labels(method="getblockhash")] == 1
    assert metrics["pychain_api_request_seconds_count", labels(method="GET /status")] == 1
    assert metrics["pychain_http_responses_total", labels(code="404")] == 1
    assert metrics["pychain_verify_seconds_count", labels(kind="blocks")] == 4
    for name in ("pychain_commit_seconds", "pychain_turn_seconds", "pychain_loop_lag_seconds"):
        assert metrics[f"{name}_count", ()] > 0
        assert metrics[f"{name}_bucket", labels(le="+Inf")] == metrics[f"{name}_count", ()]
    assert metrics["process_resident_memory_bytes", ()] > 1_000_000
    assert metrics["process_open_fds", ()] > 5


def test_traffic_counters_keep_the_bytes_of_disconnected_peers(pair: tuple[ApiNode, ApiNode]) -> None:
    one, _ = pair
    before = scrape(one)
    (peer,) = one.call("getpeerinfo")
    one.call("disconnectnode", peer["addr"])
    one.process.wait_until(lambda: all(each["id"] != peer["id"] for each in one.call("getpeerinfo")))
    after = scrape(one)
    for direction in ("sent", "received"):
        key = ("pychain_peer_bytes_total", labels(direction=direction))
        assert after[key] >= before[key] > 0


def test_counters_have_a_sample_before_their_first_event(tmp_path: Path) -> None:
    """Prometheus sees an increase only between two samples."""
    with ApiNode(tmp_path, stratum_port=0) as node:
        before = scrape(node)

        txid = node.call("sendrawtransaction", node.transfer(dev_key(0), dev_key(1), 5, 700))
        node.call("droptransaction", txid)
        with pytest.raises(ApiError):
            node.call("getblockhash", 99)
        with pytest.raises(ApiError):
            node.call("nosuchmethod")
        get(node.base, "/api/v1/block/99")
        after = scrape(node)

    for series in (
        ("pychain_transfers_dropped_total", labels(reason="dropped")),
        ("pychain_api_errors_total", labels(method="getblockhash")),
        ("pychain_api_errors_total", labels(method="GET /block/{block}")),
        ("pychain_http_responses_total", labels(code="404")),
    ):
        assert (before[series], after[series]) == (0, 1)
    assert "pychain_api_errors_total" not in {name for name, _ in after.keys() - before.keys()}
    assert before["pychain_blocks_refused_total", labels(rule="bad-tx-signature")] == 0
    assert before["pychain_stratum_shares_total", labels(result="stale")] == 0
    assert before["pychain_peer_messages_total", labels(direction="received", type="goodbye")] == 0


def test_no_series_is_exported_twice(pair: tuple[ApiNode, ApiNode]) -> None:
    series = re.findall(r"^(\w.*) \S+$", get(pair[0].base, "/metrics").body.decode(), re.MULTILINE)
    assert len(series) == len(set(series)) > 0


def test_counters_end_in_total_and_families_are_unique(pair: tuple[ApiNode, ApiNode]) -> None:
    text = get(pair[0].base, "/metrics").body.decode()
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)$", text, re.MULTILINE))
    assert len(types) == text.count("# TYPE")
    assert all(name.endswith("_total") == (kind == "counter") for name, kind in types.items())


def test_openmetrics_is_served_when_accepted(pair: tuple[ApiNode, ApiNode]) -> None:
    reply = get(pair[0].base, "/metrics", accept="application/openmetrics-text;version=1.0.0,text/plain;q=0.5")
    assert reply.headers["content-type"].startswith("application/openmetrics-text; version=1.0.0")
    assert "pychain_blocks_connected" in {family.name for family in parse_openmetrics(reply.body.decode())}


@pytest.mark.foreign
@pytest.mark.needs("promtool")
@pytest.mark.parametrize("which", [0, 1])
def test_promtool_finds_no_problem(pair: tuple[ApiNode, ApiNode], which: int) -> None:
    text = get(pair[which].base, "/metrics").body
    checked = subprocess.run(
        ["promtool", "check", "metrics"], input=text, capture_output=True, check=False, timeout=TIMEOUT_S
    )
    assert (checked.returncode, checked.stdout, checked.stderr) == (0, b"", b"")


def test_dashboard_uses_only_existing_metrics(pair: tuple[ApiNode, ApiNode]) -> None:
    text = get(pair[0].base, "/metrics").body.decode()
    exported = set()
    for name, kind in re.findall(r"^# TYPE (\S+) (\S+)$", text, re.MULTILINE):
        exported |= {f"{name}_{part}" for part in ("bucket", "count", "sum")} if kind == "histogram" else {name}
    referenced = set(re.findall(r"\b(?:pychain|process)_\w+", " ".join(expressions(json.loads(DASHBOARD.read_text())))))
    assert len(referenced) > 40
    assert referenced <= exported


def test_manuals_prometheus_scrapes_twice_in_each_window_of_the_dashboard() -> None:
    """A rate needs two samples. A new data source of Grafana gives `$__rate_interval` one minute."""
    unit_s = {"s": 1, "m": 60, "h": 3600}
    queries = " ".join(expressions(json.loads(DASHBOARD.read_text()))).replace("$__rate_interval", "1m")
    windows_s = [int(number) * unit_s[unit] for number, unit in re.findall(r"\[(\d+)([smh])\]", queries)]
    page = (DASHBOARD.parents[1] / "operations" / "monitor.md").read_text("utf-8")

    intervals_s = [int(number) * unit_s[unit] for number, unit in re.findall(r"scrape_interval: (\d+)([smh])", page)]
    assert 2 * max(intervals_s) <= min(windows_s)


def expressions(value: Any) -> Iterator[str]:
    """Collect the PromQL expressions of a dashboard, at any depth."""
    if isinstance(value, list):
        for each in value:
            yield from expressions(each)
    elif isinstance(value, dict):
        for name, each in value.items():
            if name in ("expr", "query") and isinstance(each, str):
                yield each
            else:
                yield from expressions(each)


def test_dashboard_choice_of_all_nodes_matches_no_other_instance() -> None:
    """Without `allValue`, Grafana lists the instances that the variable's query has found."""
    variables = json.loads(DASHBOARD.read_text())["templating"]["list"]
    (instance,) = [each for each in variables if each["name"] == "instance"]
    assert "allValue" not in instance


@pytest.mark.foreign
@pytest.mark.needs("promtool")
def test_dashboard_shows_the_first_drop_and_only_nodes(tmp_path: Path) -> None:
    samples = {
        'pychain_build_info{job="pychain",instance="a"}': "1 1 1",
        'pychain_transfers_dropped_total{job="pychain",instance="a",reason="expired"}': "0 0 60",
        'pychain_transfers_dropped_total{job="pychain",instance="a",reason="replaced"}': "0 0 0",
        'process_open_fds{job="pychain",instance="a"}': "20 20 20",
        'process_open_fds{job="database",instance="a"}': "90 90 90",
    }
    shown = {
        "pychain_transfers_dropped_total": {"labels": '{reason="expired"}', "value": 0.5},
        "process_open_fds": {"labels": 'process_open_fds{job="pychain",instance="a"}', "value": 20},
    }
    checks = []
    for metric, expected in shown.items():
        (query,) = [each for each in expressions(json.loads(DASHBOARD.read_text())) if metric in each]
        query = query.replace("$__rate_interval", "2m").replace("$instance", "a")
        checks.append({"expr": query, "eval_time": "2m", "exp_samples": [expected]})
    series = [{"series": name, "values": values} for name, values in samples.items()]
    file = tmp_path / "queries.yml"
    file.write_text(json.dumps({"tests": [{"interval": "1m", "input_series": series, "promql_expr_test": checks}]}))

    subprocess.run(["promtool", "test", "rules", file], check=True, timeout=TIMEOUT_S)


@pytest.mark.long
@pytest.mark.needs("prometheus")
def test_prometheus_scrapes_and_answers_the_dashboard_queries(pair: tuple[ApiNode, ApiNode], tmp_path: Path) -> None:
    targets = ", ".join(f"'{node.base.removeprefix('http://')}'" for node in pair)
    config = tmp_path / "prometheus.yml"
    config.write_text(
        "global: {scrape_interval: 500ms}\n"
        f"scrape_configs: [{{job_name: pychain, static_configs: [{{targets: [{targets}]}}]}}]\n"
    )
    port = reserve_port()
    command = [
        "prometheus",
        f"--config.file={config}",
        f"--storage.tsdb.path={tmp_path / 'data'}",
        f"--web.listen-address=127.0.0.1:{port}",
    ]
    with (tmp_path / "log").open("wb") as log:
        server = subprocess.Popen(command, stdout=log, stderr=log)
    try:

        def query_prometheus(expression: str) -> list[Any]:
            query = urllib.parse.urlencode({"query": expression})
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/v1/query?{query}", timeout=TIMEOUT_S) as response:
                document = json.load(response)
            assert document["status"] == "success"
            assert not document.get("warnings")
            result: list[Any] = document["data"]["result"]
            return result

        def count_series(expression: str) -> int:
            try:
                return len(query_prometheus(expression))
            except urllib.error.HTTPError as starting:
                starting.close()  # or its file causes a ResourceWarning
                return 0
            except OSError:
                return 0

        def has_rates() -> bool:
            assert server.poll() is None, (tmp_path / "log").read_text()
            return count_series("rate(pychain_turn_seconds_count[5s])") >= len(pair)

        wait_until(has_rates)
        assert [sample["value"][1] for sample in query_prometheus("up")] == ["1", "1"]
        for expression in expressions(json.loads(DASHBOARD.read_text())):
            if expression.startswith(("label_values", "prometheus")):
                continue
            query_prometheus(expression.replace("$__rate_interval", "5s").replace("$instance", ".*"))
        log_text = (tmp_path / "log").read_text()
    finally:
        server.terminate()
        server.wait(TIMEOUT_S)
    assert "level=warn" not in log_text, log_text
    assert "level=error" not in log_text, log_text
