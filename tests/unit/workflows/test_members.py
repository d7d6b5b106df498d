"""Tests that a member is drained completely before it is removed."""

import asyncio

import pytest

from hasys.api.schema.kinds import Ref
from hasys.model.errors import Refused, TimedOut
from hasys.workflows.membership import members
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import pattern
from tests.support.workflows.manifests import group_manifest, manifest

SERVER = manifest("SystemdUnit", "server", "db", unit="mariadb.service")
NOT_STARTED = pattern("member_workflow.not_started_elsewhere", group="db", node="n1")


@pytest.fixture(autouse=True)
def short_drain_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(members, "DRAIN_TIMEOUT_SECONDS", 20.0)


def drain(simulation: SimulatedCluster, reason: str = "replace") -> None:
    simulation.complete(members.drain_node(simulation.client, "n1", reason))


def placement(simulation: SimulatedCluster) -> tuple[str, str]:
    status = simulation.group("db").status
    return status.phase, status.assignment.node


@pytest.mark.parametrize("last", ["Running", "Degraded", "Stopped"])
def test_drain_waits_until_the_group_has_started_elsewhere(simulation: SimulatedCluster, last: str) -> None:
    """The group starts on n2, which is then lost, and again on n3."""
    simulation.apply(group_manifest("db", "n1", "n2", "n3"), SERVER)
    simulation.nodes.end_starts("server", "n2", "n3", state="Starting")
    draining = simulation.loop.create_task(members.drain_node(simulation.client, "n1", "replace"))
    simulation.sleep(2)
    assert placement(simulation) == ("Starting", "n2")
    simulation.nodes.cut_power("n2", boots=False)
    simulation.sleep(5)
    assert (placement(simulation), draining.done()) == (("FailingOver", "n3"), False)
    if last == "Stopped":
        simulation.operate("Stop", group="db")
    else:
        with simulation.nodes.editing(Ref("SystemdUnit", "db", "server")) as status:
            status.degraded = last == "Degraded"
        simulation.nodes.end_starts("server", "n3", state="Running")
    simulation.complete(asyncio.wait_for(draining, 2))
    assert placement(simulation)[0] == last


@pytest.mark.parametrize(("phase", "error"), [("Failed", Refused), ("Starting", TimedOut), ("Blocked", TimedOut)])
def test_drain_fails_if_the_group_starts_nowhere_else(simulation: SimulatedCluster, phase: str, error: type) -> None:
    simulation.apply(group_manifest("db"), SERVER)
    simulation.nodes.end_starts("server", "n2", state="Failed" if phase == "Failed" else "Starting")
    if phase == "Blocked":
        simulation.after(2, lambda: simulation.nodes.cut_power("n2", boots=False))
    with pytest.raises(error, match=NOT_STARTED):
        drain(simulation)
    assert placement(simulation)[0] == phase


def test_drain_does_not_wait_for_a_group_that_was_not_running(simulation: SimulatedCluster) -> None:
    simulation.nodes.end_starts("server", "n1", state="Failed")
    simulation.nodes.end_starts("server", "n2", state="Starting")
    simulation.apply(group_manifest("db", failover={"mode": "Manual"}), SERVER)
    assert placement(simulation) == ("Failed", "n1")
    drain(simulation, "leave")
    assert placement(simulation) == ("Starting", "n2")


@pytest.mark.parametrize(("phase", "error"), [("Failed", Refused), ("Starting", TimedOut)])
def test_repeated_drain_still_fails_while_the_group_runs_nowhere(
    simulation: SimulatedCluster, phase: str, error: type
) -> None:
    simulation.apply(group_manifest("db"), SERVER)
    simulation.nodes.end_starts("server", "n2", state=phase)
    simulation.operate("Drain", node="n1")
    assert placement(simulation)[0] == phase
    with pytest.raises(error, match=NOT_STARTED):
        drain(simulation)


def test_repeated_drain_ignores_a_failed_group_of_other_nodes(simulation: SimulatedCluster) -> None:
    simulation.nodes.end_starts("server", "n2", state="Failed")
    simulation.apply(group_manifest("db", "n2"), SERVER)
    simulation.operate("Drain", node="n1")
    drain(simulation)
    assert placement(simulation)[0] == "Failed"
