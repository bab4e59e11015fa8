"""Prometheus scrapes a closed network with the manual's configuration, and gets nothing without its login."""

import json
import subprocess
from contextlib import suppress

import pytest

from tests.api.visitor import ADMIN, BrowserClient, ClosedNetworkNode
from tests.cli.run import Shell
from tests.support.document import Document
from tests.support.ports import reserve_port
from tests.support.waiting import wait_until

OPTIONS = ("--config.file", "prometheus.yml", "--storage.tsdb.path", "data", "--web.listen-address")
HEIGHT_QUERY = "/api/v1/query?query=pychain_block_height"


@pytest.mark.foreign
@pytest.mark.needs("prometheus")
def test_prometheus_scrapes_a_closed_network_only_with_basic_auth(tmp_path, capsys):
    user = json.loads(Shell(capsys).ok("rpc-auth", "prometheus", "--read-only", "--json").out)
    (tmp_path / "pychain.password").write_text(f"{user['password']}\n")
    ADMIN.write_directory(tmp_path / "node", 0)
    (tmp_path / "node" / "pychain.toml").write_text(f'api_readers = ["{user["api_readers"]}"]')
    address = f"127.0.0.1:{reserve_port()}"
    prometheus = BrowserClient(f"http://{address}")

    def read_targets():
        """Returns the state of each job's target, once both have been scraped."""
        with suppress(OSError, ValueError):  # Prometheus is still starting
            targets = prometheus.get("/api/v1/targets").json["data"]["activeTargets"]
            scraped = {each["labels"]["job"]: each for each in targets if each["health"] != "unknown"}
            return scraped if len(scraped) == 2 else None

    with ClosedNetworkNode(tmp_path / "node") as node, (tmp_path / "log").open("wb") as log:
        config = Document("operations/monitor.md").block("Scrape a closed network", "yaml").replace("15s", "3s")
        config = config.replace("127.0.0.1:24034", node.base.removeprefix("http://"))
        job_without_login = config.partition("scrape_configs:\n")[2].partition("    basic_auth:")[0]
        (tmp_path / "prometheus.yml").write_text(f"{config}\n{job_without_login.replace('pychain', 'stranger')}")
        server = subprocess.Popen(["prometheus", *OPTIONS, address], cwd=tmp_path, stdout=log, stderr=log)
        try:
            targets = wait_until(read_targets)
            heights = wait_until(lambda: prometheus.get(HEIGHT_QUERY).json["data"]["result"])
        finally:
            server.kill()
            server.wait()

    assert "401" in targets["stranger"]["lastError"]
    assert [(each["metric"]["job"], each["value"][1]) for each in heights] == [("pychain", "0")]
