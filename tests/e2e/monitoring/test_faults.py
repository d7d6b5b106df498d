"""Check the alerts and the dashboard of a real Prometheus that scrapes two real clusters while their servers fail."""

import http.client
import json
import shutil
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.shell import in_netns, until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.pair import GatewayCluster
from tests.support.telemetry.dashboards import DASHBOARDS
from tests.support.telemetry.prometheus import Page, run_query, running_prometheus

pytestmark = [
    pytest.mark.lab,
    pytest.mark.deep,
    pytest.mark.timeout(900),
    pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs Prometheus: make monitoring"),
]
WAIT_SECONDS = 180


def _start(cluster: Cluster) -> list[Page]:
    """Start the cluster with the group ``web`` on n1, and return the pages of its members."""

    def scrape(address: str) -> bytes:
        with closing(http.client.HTTPConnection(address, 7414, timeout=4)) as connection:
            connection.request("GET", "/metrics")
            return connection.getresponse().read()

    for name in cluster.members:
        with (cluster.folder / name / "node.yaml").open("a") as file:
            file.write("telemetry: {prometheus: {}}\n")
    cluster.start()
    cluster.wait_ready(WAIT_SECONDS)
    cluster.apply(group_manifest() + address_manifest("10.77.0.100/24"))
    assert cluster.wait_redundant("web", WAIT_SECONDS) == "n1"
    addresses = (cluster.machine(name).address() for name in cluster.members)
    return [partial(in_netns, cluster.lab.client.netns, partial(scrape, address)) for address in addresses]


def _assert_alerts(prometheus: str, expected: set[str]) -> None:
    """Wait for the expected alerts, and assert that no other has ever fired."""

    def list_fired() -> set[str]:
        rows = run_query(prometheus, 'max_over_time(ALERTS{alertstate="firing"}[1h])')
        labels = ("job", "alertname", "group", "node")
        return {" ".join(filter(None, map(row["metric"].get, labels))) for row in rows}

    until(lambda: (fired := list_fired()) >= expected or fired - expected, WAIT_SECONDS, str(expected), every=1)
    assert list_fired() == expected


def _read_panel(prometheus: str, cluster: str, title: str) -> dict[str, float]:
    (panel,) = (panel for panel in json.loads(DASHBOARDS[0].read_text())["panels"] if panel["title"] == title)
    rows = run_query(prometheus, panel["targets"][0]["expr"].replace("$cluster", cluster).replace("$group", ".*"))
    return {" ".join(row["metric"].values()): float(row["value"][1]) for row in rows}


def test_alerts_name_each_fault_and_its_cluster(tmp_path: Path) -> None:
    with lab_or_skip() as office, lab_or_skip() as ward:
        jobs = {"office": _start(Cluster(office, profile="wan")), "ward": _start(GatewayCluster(ward, "wan"))}
        with running_prometheus(tmp_path, jobs, "5s") as prometheus:
            until(lambda: len(run_query(prometheus, "hasys_failovers_total == 0")) == 5, WAIT_SECONDS, "every exporter")
            assert len(run_query(prometheus, "hasys_certificate_expiry_time_seconds > time()")) == 2 * 5
            _assert_alerts(prometheus, set())

            office.partition(["n1"], ["n2", "w"])
            ward.power_off("n1")
            alerts = {f"{job} {alert}" for job in jobs for alert in ("HasysNodeLost n1", "HasysFailedOver web")}
            alerts.add("ward HasysNoMajority")
            _assert_alerts(prometheus, alerts)
            for job in jobs:
                assert _read_panel(prometheus, job, "Failovers, 24 h") == {"": 1}
                assert _read_panel(prometheus, job, "Phase by group") == {"web Running": 1}
                assert _read_panel(prometheus, job, "Active node by group") == {"web n1": 0, "web n2": 1}
                assert _read_panel(prometheus, job, "Groups redundant") == {"": 0}
            assert [_read_panel(prometheus, job, "Nodes ready") for job in jobs] == [{"": 2}, {"": 1}]

            office.power_off("n2")
            ward.power_off("n2")
            _assert_alerts(
                prometheus, alerts | {"office HasysNoMajority", "office HasysGroupUnknown web", "ward HasysDown"}
            )
