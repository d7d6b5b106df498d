"""Tests for ``hasys config get --previous``, which prints an earlier version of an object to undo a change."""

import json

import pytest

from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message


def apply_versions(cluster: SimulatedCluster, group: str, address: str, *interfaces: str) -> None:
    """Apply a version of the group's virtual IP for each interface."""
    for interface in interfaces:
        spec = f"address: {address}, interface: {interface}"
        cluster.apply(group_manifest(group), manifest_of("VirtualIP", "web-ip", spec, group))


@pytest.fixture
def changed_cluster(simulated: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster in which an object was changed twice, followed by an event without an earlier version."""
    apply_versions(simulated, "web", "192.0.2.100/24", "eth0", "eth1", "eth2")
    simulated.put(pb.Event(reason="ObjectChanged", regarding=pb.Key(kind="VirtualIP", group="web", name="web-ip")))
    return simulated


def test_previous_version_is_printed_as_applicable_manifest(hasys: Run, changed_cluster: SimulatedCluster) -> None:
    previous = hasys("config", "get", "vip/web-ip", "--previous").stdout
    assert previous == (
        "apiVersion: hasys/v1\nkind: VirtualIP\nmetadata:\n  name: web-ip\n  group: web\n"
        "spec:\n  address: 192.0.2.100/24\n  interface: eth1\n  onStartFailure: Stop\n  announceInterval: 30s\n"
    )
    first = json.loads(hasys("config", "get", "vip", "web-ip", "--previous", "--previous", "-o", "json").stdout)
    assert first["spec"] == {
        "address": "192.0.2.100/24",
        "interface": "eth0",
        "onStartFailure": "Stop",
        "announceInterval": "30s",
    }
    assert hasys("apply", "-f", "-", text=previous).exit_code == 0
    assert changed_cluster.get("VirtualIP", "web-ip", "web").spec.interface.name == "eth1"


def test_version_older_than_recorded_history_is_refused(hasys: Run, changed_cluster: SimulatedCluster) -> None:
    result = hasys("config", "get", "vip/web-ip", *["--previous"] * 3)
    assert (result.exit_code, result.stdout) == (1, "")
    assert (
        result.stderr == "hasys: " + english("previous_manifest.not_recorded", kind="VirtualIP", name="web-ip") + "\n"
    )
    assert hasys("config", "get", "vip", "--previous").exit_code == 2


def test_name_used_in_two_groups_requires_group_option(hasys: Run, changed_cluster: SimulatedCluster) -> None:
    apply_versions(changed_cluster, "shop", "192.0.2.101/24", "eth0", "eth1")
    assert has_message(hasys("config", "get", "vip/web-ip", "--previous").stderr, "selection.ambiguous_name")
    assert hasys("config", "get", "vip/web-ip", "--previous", "-g", "web").exit_code == 0
