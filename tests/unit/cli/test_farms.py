"""Tests for farms in the CLI. A farm appears as one group, and its instances appear only when they are named."""

from __future__ import annotations

import json

from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fake_cluster import FakeCluster, contract_view, operation_ends, web_group, web_ip
from tests.support.cli.fixtures import Run
from tests.support.messages import english


def add_farm(cluster: FakeCluster) -> None:
    """Add the farm ``web`` and its instance on n2."""
    cluster.put(web_group(), web_ip())
    group, address = pb.Group(), pb.VirtualIP()
    group.CopyFrom(web_group())
    address.CopyFrom(web_ip())
    group.metadata.name = address.metadata.group = "web@n2"
    group.metadata.owner = address.metadata.owner = "web"
    cluster.put(group, address)


def test_farm_instances_are_listed_only_when_named(hasys: Run, cluster: FakeCluster) -> None:
    add_farm(cluster)
    assert hasys("get", "groups", "-o", "name").stdout == "Group/web\n"
    assert hasys("get", "all", "-o", "name").stdout.count("VirtualIP") == 1
    assert hasys("get", "group", "web@n2", "-o", "name").stdout == "Group/web@n2\n"
    assert hasys("get", "vip", "-g", "web@n2", "-o", "name").stdout == "VirtualIP/web-ip\n"
    assert hasys("describe", "vip/web-ip").exit_code == 0


def test_status_shows_each_nodes_share_of_farm_clients(hasys: Run, cluster: FakeCluster) -> None:
    view = contract_view()
    farm = view.groups[0]
    farm.nodes["n1"] = farm.nodes["n2"] = "Active"
    farm.seats.add(node="n1", phase="Running", percent=50, relay=True)
    farm.seats.add(node="n2", phase="Running", percent=50)
    farm.seats.add(node="n3", phase="Failed", why="nginx is Failed: no config")
    cluster.view = view
    output = hasys("status", "-o", "wide").stdout
    for text in ("2 of 3", "clients: 50 %", english("status_view.relay"), "nginx is Failed: no config"):
        assert text in output
    (group,) = json.loads(hasys("status", "-o", "json").stdout)["groups"]
    assert [(instance["node"], instance["percent"]) for instance in group["seats"]] == [
        ("n1", 50),
        ("n2", 50),
        ("n3", 0),
    ]


def test_restart_reports_progress_and_how_to_cancel(hasys: Run, cluster: FakeCluster) -> None:
    def in_progress(cluster: FakeCluster) -> list[api.Change]:
        (change,) = operation_ends("Running", "1 of 3 nodes restarted")(cluster)
        return [change]

    cluster.changes = [in_progress, operation_ends("Succeeded", "n1, n2, n3 restarted")]
    result = hasys("restart", "web")
    assert cluster.operations[-1].type == pb.OperationSpec.Restart
    assert result.stdout.splitlines() == [
        english("cli_restart.progress", message="1 of 3 nodes restarted", name="op-1"),
        "restart of web done: n1, n2, n3 restarted",
    ]
