"""Run the queries of the Grafana dashboard and the alerts on a real Prometheus that scrapes the real exporter."""

import json
import shutil
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from hasys.lab.shell import until
from hasys.node.telemetry.exporter import Exporter, create_prometheus_reader
from tests.support.telemetry.dashboards import ALERTS, DASHBOARDS, expressions
from tests.support.telemetry.exporter_data import populate
from tests.support.telemetry.prometheus import run_query, running_prometheus

pytestmark = pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs Prometheus: make monitoring")
GRAFANA_VARIABLES = {
    "$cluster": "hasys",
    "$group": ".*",
    "$__rate_interval": "1m",
    "$__interval": "1m",
    "$__range": "1h",
}


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield the address of a Prometheus that has scraped the exporter."""
    reader, render = create_prometheus_reader()
    exporter = Exporter("demo", "n1", "1", [reader], None)
    populate(exporter)
    with running_prometheus(tmp_path_factory.mktemp("prometheus"), {"hasys": [render]}, "1s") as address:
        until(lambda: len(run_query(address, "hasys_up")) == 1, 60, "Prometheus to read the page", every=0.2)
        yield address
    exporter.close()


@pytest.mark.parametrize("path", [*DASHBOARDS, ALERTS], ids=lambda p: p.name)
def test_every_query_is_valid_and_most_return_data(prometheus: str, path: Path) -> None:
    queries = [e for e in expressions(yaml.safe_load(path.read_text())) if "hasys" in e and "label_values" not in e]
    for variable, value in GRAFANA_VARIABLES.items():
        queries = [query.replace(variable, value) for query in queries]
    answered = [query for query in queries if run_query(prometheus, query)]
    if path in DASHBOARDS:
        assert len(answered) > 0.7 * len(queries), sorted(set(queries) - set(answered))


def test_the_alerts_are_loaded(prometheus: str) -> None:
    with urllib.request.urlopen(f"http://{prometheus}/api/v1/rules") as response:
        groups = json.load(response)["data"]["groups"]
    assert [rule["health"] for group in groups for rule in group["rules"] if rule["health"] == "err"] == []
    assert sum(len(group["rules"]) for group in groups) > 5
