"""Tests for ``hasys try``, which runs a monitor once, and ``hasys networks``, which shows the network paths."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fake_cluster import FakeCluster, web_group
from tests.support.cli.fixtures import Run
from tests.support.messages import english, has_message

MONITOR = """\
apiVersion: hasys/v1
kind: Monitor
metadata: {name: page, group: web}
spec: {http: {url: "http://127.0.0.1/"}, on: All}
"""


@pytest.fixture
def monitored_cluster(cluster: FakeCluster) -> FakeCluster:
    """Return a cluster with ``web`` on n1 and a monitor that checks it there."""
    cluster.put(web_group())
    obj = pb.Object()
    obj.monitor.metadata.CopyFrom(pb.Metadata(name="port", group="web"))
    obj.monitor.spec.tcp.port = 80
    cluster.put(obj.monitor)  # type: ignore[arg-type]
    return cluster


def test_stored_monitor_runs_on_its_usual_node_by_default(hasys: Run, monitored_cluster: FakeCluster) -> None:
    result = hasys("try", "port")
    assert result.exit_code == 0, result.output
    assert result.stdout.splitlines()[1].split(maxsplit=2) == [
        "port",
        "n1",
        english("cli_try.passed") + " (12 ms)  20ms",
    ]
    assert monitored_cluster.tried_monitors == [("n1", "web", "port", None)]
    hasys("try", "monitor/port", "--node", "n2")
    assert monitored_cluster.tried_monitors[-1][0] == "n2"


def test_monitor_from_file_is_tried_on_each_node_and_not_stored(
    hasys: Run, monitored_cluster: FakeCluster, tmp_path: Path
) -> None:
    file = tmp_path / "page.yaml"
    file.write_text(MONITOR)
    monitored_cluster.monitor_errors["n2"] = "http://127.0.0.1/ does not answer"
    result = hasys("try", "-f", file, "-o", "json")
    assert result.exit_code == 1
    rows = json.loads(result.stdout)
    assert [(row["node"], row["trouble"]) for row in rows] == [
        ("n1", ""),
        ("n2", monitored_cluster.monitor_errors["n2"]),
    ]
    spec = monitored_cluster.tried_monitors[0][3]
    assert spec is not None
    assert spec.on == mpb.MonitorSpec.All
    assert not monitored_cluster.applied


@pytest.mark.parametrize("args", [(), ("port", "-f", "x.yaml")])
def test_try_requires_either_name_or_file(hasys: Run, cluster: FakeCluster, args: tuple[str, ...]) -> None:
    assert hasys("try", *args).exit_code == 2


def test_networks_reports_each_node_pair_per_network(hasys: Run, cluster: FakeCluster) -> None:
    cluster.view = api.StatusResponse(cluster=api.ClusterView(quorum=True, leader="n1"))
    for host, (name, role, state) in enumerate(
        [("n1", "Voter", "Ready"), ("n2", "Voter", "Ready"), ("n3", "Voter", "Lost"), ("w", "Witness", "Ready")], 1
    ):
        addresses = [f"10.77.0.{host}", *([f"10.78.0.{host}"] if name < "n3" else [])]
        cluster.view.nodes.add(name=name, role=role, state=state, addresses=addresses)
    n1, n2, *_ = cluster.view.nodes
    n1.lost.add(node="n2", network=1).since.seconds = 1_700_000_060
    n2.lost.add(node="n1", network=1).since.seconds = 1_700_000_000
    n1.lost.add(node="w", large=True).since.seconds = 1_700_000_000
    rows = json.loads(hasys("networks", "-o", "json").stdout)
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
    assert "n1 - n2  10.78.0.1 - 10.78.0.2  " + english("cli_networks.no_response") in hasys("networks").stdout


def test_networks_reports_nothing_without_leader(hasys: Run, cluster: FakeCluster) -> None:
    assert has_message(hasys("networks").stderr, "cli_networks.no_leader")
