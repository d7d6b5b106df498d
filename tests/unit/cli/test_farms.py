"""Tests for farms in the CLI. A farm appears as one group, and its instances appear only when they are named."""

from hasys.api.schema.json_output import status_json
from hasys.api.schema.protobuf_time_conversion import format_elapsed
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import contract_view, group_manifest, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.status_output import format_status
from tests.support.messages import english


def add_farm(cluster: SimulatedCluster) -> None:
    """Add the farm ``web``, which has an instance on n1 and on n2."""
    cluster.apply(
        group_manifest("web", "mode: Farm"),
        manifest_of("VirtualIP", "web-ip", "address: 192.0.2.100/24, interface: eth0", "web"),
    )


def test_farm_instances_are_listed_only_when_named(hasys: Run, simulated: SimulatedCluster) -> None:
    add_farm(simulated)
    assert hasys("config", "get", "groups", "-o", "name").stdout == "Group/web\n"
    assert hasys("config", "get", "all", "-o", "name").stdout.count("VirtualIP") == 1
    assert hasys("config", "get", "group", "web@n2", "-o", "name").stdout == "Group/web@n2\n"
    assert hasys("config", "get", "vip", "-g", "web@n2", "-o", "name").stdout == "VirtualIP/web-ip\n"
    assert hasys("describe", "vip/web-ip").exit_code == 0


def test_status_shows_each_nodes_share_of_farm_clients() -> None:
    view = contract_view()
    farm = view.groups[0]
    farm.nodes["n1"] = farm.nodes["n2"] = "Active"
    farm.seats.add(node="n1", phase="Running", percent=50, relay=True)
    farm.seats.add(node="n2", phase="Running", percent=50)
    farm.seats.add(node="n3", phase="Failed", why="nginx is Failed: no config")
    output = format_status(view, "wide")
    for text in ("2 of 3", "clients: 50 %", english("status_view.relay"), "nginx is Failed: no config"):
        assert text in output
    (group,) = status_json(view)["groups"]
    assert [(instance["node"], instance["percent"]) for instance in group["seats"]] == [
        ("n1", 50),
        ("n2", 50),
        ("n3", 0),
    ]


def test_restart_reports_progress_and_how_to_cancel(hasys: Run, simulated: SimulatedCluster) -> None:
    add_farm(simulated)
    result = hasys("restart", "web")
    (operation,) = simulated.operations()
    assert operation.spec.type == pb.OperationSpec.Restart
    name, elapsed = operation.metadata.name, format_elapsed(operation.status.duration)
    assert result.stdout.splitlines() == [
        *(english("cli_restart.progress", message=f"{count} of 2 nodes restarted", name=name) for count in (0, 1)),
        f"restart of web done in {elapsed}: n1, n2 restarted",
    ]
