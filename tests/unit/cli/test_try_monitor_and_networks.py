"""Tests for ``hasys doctor monitor``, which runs a monitor once, and ``hasys doctor networks``."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.config import Member
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster, simulated_cluster
from tests.support.cli.simulated_diagnostics import serve_monitor_checks
from tests.support.messages import english, has_message

MONITOR = """\
apiVersion: hasys/v1
kind: Monitor
metadata: {name: page, group: web}
spec: {http: {url: "http://127.0.0.1/"}, on: All}
"""


@pytest.fixture
def monitored_cluster(simulated: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster with ``web`` on n1 and a monitor that checks it there."""
    simulated.apply(WEB_MANIFEST, manifest_of("Monitor", "port", "tcp: {port: 80}", "web"))
    serve_monitor_checks(simulated)
    return simulated


def test_stored_monitor_runs_on_its_usual_node_by_default(hasys: Run, monitored_cluster: SimulatedCluster) -> None:
    result = hasys("doctor", "monitor", "port")
    assert result.exit_code == 0, result.output
    assert result.stdout.splitlines()[1].split(maxsplit=2) == [
        "port",
        "n1",
        english("cli_try.passed") + " (12 ms)  20ms",
    ]
    assert monitored_cluster.sent(api.TryMonitorRequest) == [api.TryMonitorRequest(node="n1", group="web", name="port")]
    hasys("doctor", "monitor", "monitor/port", "--node", "n2")
    assert monitored_cluster.sent(api.TryMonitorRequest)[-1].node == "n2"


def test_monitor_from_file_is_tried_on_each_node_and_not_stored(
    hasys: Run, monitored_cluster: SimulatedCluster, tmp_path: Path
) -> None:
    file = tmp_path / "page.yaml"
    file.write_text(MONITOR)
    error = "http://127.0.0.1/ does not answer"
    serve_monitor_checks(monitored_cluster, {"n2": error})
    result = hasys("doctor", "monitor", "-f", file, "-o", "json")
    assert result.exit_code == 1
    rows = json.loads(result.stdout)
    assert [(row["node"], row["trouble"]) for row in rows] == [
        ("n1", ""),
        ("n2", error),
    ]
    assert monitored_cluster.sent(api.TryMonitorRequest)[0].spec.on == mpb.MonitorSpec.All
    assert not monitored_cluster.sent(api.ApplyRequest)


@pytest.mark.parametrize("args", [(), ("port", "-f", "x.yaml")])
def test_try_requires_either_name_or_file(hasys: Run, simulated: SimulatedCluster, args: tuple[str, ...]) -> None:
    assert hasys("doctor", "monitor", *args).exit_code == 2


@pytest.fixture
def two_networks() -> Iterator[SimulatedCluster]:
    """Return a cluster in which n1 and n2 share a second network."""
    members = (
        Member("n1", "Voter", ("10.77.0.1", "10.78.0.1")),
        Member("n2", "Voter", ("10.77.0.2", "10.78.0.2")),
        Member("n3", "Voter", ("10.77.0.3",)),
        Member("w", "Witness", ("10.77.0.4",)),
    )
    with simulated_cluster(members) as cluster:
        yield cluster


def test_networks_reports_each_node_pair_per_network(hasys: Run, two_networks: SimulatedCluster) -> None:
    lost_paths = {
        "n1": [
            api.WayView(node="n2", network=1, since={"seconds": 1_700_000_060}),
            api.WayView(node="w", large=True, since={"seconds": 1_700_000_000}),
        ],
        "n2": [api.WayView(node="n1", network=1, since={"seconds": 1_700_000_000})],
    }
    two_networks.status_builder.get_lost_paths = lambda node: lost_paths.get(node, ())
    two_networks.nodes.cut_power("n3", boots=False)
    two_networks.sleep(10)
    rows = json.loads(hasys("doctor", "networks", "-o", "json").stdout)
    assert [(*row["nodes"], row["addresses"][0], row["state"]) for row in rows] == [
        ("n1", "n2", "10.77.0.1", "Well"),
        ("n1", "n2", "10.78.0.1", "Silent"),
        ("n1", "n3", "10.77.0.1", "Well"),
        ("n1", "w", "10.77.0.1", "Small"),
        ("n2", "n3", "10.77.0.2", "Well"),
        ("n2", "w", "10.77.0.2", "Well"),
        ("n3", "w", "10.77.0.3", "Unknown"),
    ]
    assert rows[1]["since"].startswith("2023-11-14T22:13:20")
    assert (
        "n1 - n2  10.78.0.1 - 10.78.0.2  " + english("cli_networks.no_response") in hasys("doctor", "networks").stdout
    )


def test_networks_reports_nothing_without_leader(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.engine.elect(None)
    assert has_message(hasys("doctor", "networks").stderr, "cli_networks.no_leader")
