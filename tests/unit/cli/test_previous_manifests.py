"""Tests for ``hasys get --previous``, which prints an earlier version of an object so that a change can be undone."""

from __future__ import annotations

import json

import pytest

from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fake_cluster import FakeCluster
from tests.support.cli.fixtures import Run
from tests.support.messages import english, has_message

PREVIOUS_VERSION = {
    "apiVersion": "hasys/v1",
    "kind": "VirtualIP",
    "metadata": {"name": "web-ip", "group": "web"},
    "spec": {"x": 1},
}


def record_change(cluster: FakeCluster, number: int, before: object = None, group: str = "web") -> None:
    event = pb.Event(reason="ObjectChanged", regarding=pb.Key(kind="VirtualIP", group=group, name="web-ip"))
    event.metadata.name, event.metadata.resource_version = f"e{number}", number
    event.before = json.dumps(before) if before else ""
    cluster.put(event)


@pytest.fixture
def changed_cluster(cluster: FakeCluster) -> FakeCluster:
    """Return a cluster in which an object was changed twice, followed by an event without an earlier version."""
    for number, before in enumerate(({**PREVIOUS_VERSION, "spec": {"x": 0}}, PREVIOUS_VERSION, None), start=1):
        record_change(cluster, number, before)
    return cluster


def test_previous_version_is_printed_as_applicable_manifest(hasys: Run, changed_cluster: FakeCluster) -> None:
    result = hasys("get", "vip/web-ip", "--previous")
    assert result.stdout == (
        "apiVersion: hasys/v1\nkind: VirtualIP\nmetadata:\n  name: web-ip\n  group: web\nspec:\n  x: 1\n"
    )
    assert json.loads(hasys("get", "vip", "web-ip", "--previous", "--previous", "-o", "json").stdout)["spec"] == {
        "x": 0
    }


def test_version_older_than_recorded_history_is_refused(hasys: Run, changed_cluster: FakeCluster) -> None:
    result = hasys("get", "vip/web-ip", *["--previous"] * 3)
    assert (result.exit_code, result.stdout) == (1, "")
    assert (
        result.stderr == "hasys: " + english("previous_manifest.not_recorded", kind="VirtualIP", name="web-ip") + "\n"
    )
    assert hasys("get", "vip", "--previous").exit_code == 2


def test_name_used_in_two_groups_requires_group_option(hasys: Run, changed_cluster: FakeCluster) -> None:
    record_change(changed_cluster, 9, PREVIOUS_VERSION, group="shop")
    assert has_message(hasys("get", "vip/web-ip", "--previous").stderr, "selection.ambiguous_name")
    assert hasys("get", "vip/web-ip", "--previous", "-g", "web").exit_code == 0
