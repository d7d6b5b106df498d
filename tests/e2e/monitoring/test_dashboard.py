"""Run the queries of the Grafana dashboard and the alerts on a real Prometheus that scrapes the real exporter."""

from __future__ import annotations

import json
import shutil
import subprocess
import threading
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml

from hasys.lab.shell import until
from hasys.node.telemetry.exporter import Exporter, create_prometheus_reader
from tests.support.ports import free_port
from tests.support.telemetry.dashboards import ALERTS, DASHBOARDS, expressions
from tests.support.telemetry.exporter_data import populate

pytestmark = pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs Prometheus: make monitoring")
GRAFANA_VARIABLES = {"$group": ".*", "$__rate_interval": "1m", "$__interval": "1m", "$__range": "1h"}


@pytest.fixture(scope="module")
def exporter_port() -> Iterator[int]:
    """Serve the metrics of one node, and yield the port."""
    reader, render = create_prometheus_reader()
    exporter = Exporter("demo", "n1", "1", [reader], None)
    populate(exporter)

    class MetricsHandler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write(render())

        def log_message(self, *_: object) -> None: ...

    server = ThreadingHTTPServer(("127.0.0.1", 0), MetricsHandler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    yield server.server_port
    server.shutdown()
    server.server_close()
    exporter.close()


@pytest.fixture(scope="module")
def prometheus(exporter_port: int, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield the address of a Prometheus that has scraped the exporter."""
    home = tmp_path_factory.mktemp("prometheus")
    scrape = {"job_name": "hasys", "static_configs": [{"targets": [f"127.0.0.1:{exporter_port}"]}]}
    config = {"scrape_configs": [scrape], "global": {"scrape_interval": "1s"}, "rule_files": [str(ALERTS)]}
    (home / "prometheus.yml").write_text(yaml.safe_dump(config))
    address = f"127.0.0.1:{free_port()}"
    args = [f"--config.file={home}/prometheus.yml", f"--storage.tsdb.path={home}/data"]
    with open(home / "log", "wb") as log:
        process = subprocess.Popen(["prometheus", *args, f"--web.listen-address={address}"], stdout=log, stderr=log)
    try:
        until(lambda: len(_run_query(address, "hasys_up")) == 1, 60, "Prometheus to read the page", every=0.2)
        yield address
    finally:
        process.terminate()
        process.wait(30)


def _run_query(address: str, query: str) -> list[Any]:
    try:
        with urllib.request.urlopen(f"http://{address}/api/v1/query?query={urllib.parse.quote(query)}") as response:
            result: list[Any] = json.load(response)["data"]["result"]
            return result
    except urllib.error.HTTPError as e:
        if e.code == 503:  # Prometheus is still starting.
            return []
        raise AssertionError(f"{query}: {json.load(e)['error']}") from None
    except OSError:
        return []


@pytest.mark.parametrize("path", [*DASHBOARDS, ALERTS], ids=lambda p: p.name)
def test_every_query_is_valid_and_most_return_data(prometheus: str, path: Path) -> None:
    queries = [e for e in expressions(yaml.safe_load(path.read_text())) if "hasys" in e and "label_values" not in e]
    for variable, value in GRAFANA_VARIABLES.items():
        queries = [query.replace(variable, value) for query in queries]
    answered = [query for query in queries if _run_query(prometheus, query)]
    if path in DASHBOARDS:
        assert len(answered) > 0.7 * len(queries), sorted(set(queries) - set(answered))


def test_the_alerts_are_loaded(prometheus: str) -> None:
    with urllib.request.urlopen(f"http://{prometheus}/api/v1/rules") as response:
        groups = json.load(response)["data"]["groups"]
    assert [rule["health"] for group in groups for rule in group["rules"] if rule["health"] == "err"] == []
    assert sum(len(group["rules"]) for group in groups) > 5
