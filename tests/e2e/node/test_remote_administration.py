"""Test remote administration: inventory, logs, support bundles and scheduled operations."""

import json
import os
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from tests import ROOT
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with lab_or_skip() as lab:
        new_cluster = Cluster(lab)
        new_cluster.start()
        new_cluster.wait_ready()
        new_cluster.apply(group_manifest("web") + address_manifest("10.77.0.100/24"))
        new_cluster.wait_redundant("web")
        yield new_cluster


@proves("C8")
def test_inventory_and_logs_are_available_for_every_member(cluster: Cluster) -> None:
    for name in cluster.members:
        inventory = json.loads(cluster.hasys("node", "inventory", name, "/bin/sh", "-o", "json"))
        assert inventory["node"] == name
        addresses = [address for interface in inventory["interfaces"] for address in interface["addresses"]]
        assert any(address.startswith("10.77.0.") for address in addresses)
        assert inventory["paths"] == [{"path": "/bin/sh", "kind": "file", "executable": True}]
        assert "store | " in cluster.hasys("node", "logs", name, "-n", "5000")


def test_monitor_can_be_tried_before_apply_and_all_network_paths_are_healthy(cluster: Cluster) -> None:
    monitor = {
        "apiVersion": "hasys/v1", "kind": "Monitor", "metadata": {"name": "api", "group": "web"},
        "spec": {"tcp": {"host": "10.77.0.1", "port": 7411}, "on": "All"},
    }  # fmt: skip
    results = json.loads(cluster.hasys("doctor", "monitor", "-f", "-", "-o", "json", feed=json.dumps(monitor)))
    assert [(result["node"], result["trouble"]) for result in results] == [("n1", ""), ("n2", "")]
    assert {path["state"] for path in json.loads(cluster.hasys("doctor", "networks", "-o", "json"))} == {"Well"}


def test_support_bundle_covers_every_member(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "help.tar.gz"
    cluster.hasys("doctor", "support", str(file), timeout=60)
    with tarfile.open(file) as archive:
        names = set(archive.getnames())
    assert {f"help/{name}/log.txt" for name in cluster.members} <= names
    assert {"help/status.json", "help/events.json", "help/objects.yaml"} <= names


@proves("A10", "A13")
def test_scheduled_switchover_and_timed_pause_take_effect_on_time(cluster: Cluster) -> None:
    active = cluster.wait_redundant("web")
    operation_id = cluster.hasys("switchover", "web", "--at", "2h").split("'hasys cancel ")[1].split("'")[0]
    group = json.loads(cluster.hasys("status", "web", "-o", "json"))["groups"][0]
    assert [planned["operation"] for planned in group["planned"]] == [operation_id]
    cluster.hasys("cancel", operation_id)
    soon = datetime.now(UTC) + timedelta(seconds=4)
    cluster.hasys("switchover", "web", "--at", soon.isoformat(timespec="seconds"))
    cluster.hasys("maintenance", "on", "--failover-only", "web", "--for", "3s")
    other = next(name for name in ("n1", "n2") if name != active)
    cluster.wait_running("web", other)
    cluster.wait(lambda status: not status["groups"][0]["paused"], 10, "the pause to end")
    events = json.loads(cluster.hasys("events", "web", "--reason", "GroupResumed", "-o", "json"))
    assert events[-1]["cause"] == english("placement.pause_expired")
    assert not json.loads(cluster.hasys("status", "web", "-o", "json"))["groups"][0]["planned"]


def test_example_program_moves_group_and_prints_its_node(cluster: Cluster) -> None:
    """The example runs on a machine that is not a node and has only the client."""
    active = cluster.wait_redundant("web")
    other = next(node for node in cluster.nodes if node != active)
    example = ROOT / "examples/python/moves.py"
    settings = f"HASYS_CONTEXT={cluster.client_settings}"
    process = cluster.lab.client.spawn(
        "env", settings, sys.executable, str(example), "web", other, output=subprocess.PIPE
    )
    assert process.stdout is not None
    with process.stdout as output:
        target_line = next(line for line in output if other.encode() in line)  # The first line may name the old node.
        process.kill()
    assert target_line.decode().strip() == f"web runs on {other}"
