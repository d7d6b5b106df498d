"""Tests for ``--wait``: which conditions are still unmet, and when further waiting is pointless."""

import re

import pytest

from hasys.api.schema.kinds import KINDS, MEMBER_KINDS, Ref
from hasys.model.errors import HasysError, NoMajority, Refused, TimedOut, Unknown, Unreached
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.wait import unmet_conditions, wait_until_gone, wait_until_running
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, pattern
from tests.support.workflows.manifests import group_manifest, manifest, web_manifests

GROUP, ADDRESS = Ref("Group", "", "web"), Ref("VirtualIP", "web", "web-ip")
FARM = group_manifest("web", mode="Farm"), manifest("Application", "nginx", "web", run={"command": ["nginx"]})


def test_wait_returns_when_group_and_resources_run(simulation: SimulatedCluster) -> None:
    simulation.nodes.end_starts("web-ip", "n1", state="Starting")
    simulation.apply(*web_manifests())
    assert simulation.group("web").status.phase == "Starting"
    simulation.after(1, lambda: simulation.nodes.end_starts("web-ip", "n1", state="Running"))
    simulation.complete(wait_until_running(simulation.client, [GROUP, ADDRESS], 5.0))
    assert simulation.group("web").status.phase == "Running"


@pytest.mark.parametrize("kind", sorted(KINDS.keys() - {"Group", *MEMBER_KINDS}))
def test_wait_ignores_objects_that_do_not_run(simulation: SimulatedCluster, kind: str) -> None:
    """A manifest may configure the cluster or a node together with a group."""
    simulation.apply(*web_manifests())
    assert (
        simulation.complete(wait_until_running(simulation.client, [GROUP, Ref(kind, "", "shop"), ADDRESS], 1.0)) == []
    )


def test_status_of_previous_generation_is_ignored(simulation: SimulatedCluster) -> None:
    simulation.apply(*web_manifests())
    simulation.nodes.hang()
    simulation.apply(
        manifest("VirtualIP", "web-ip", "web", address="192.0.2.100/24", interface="eth0", announceInterval="9s")
    )
    assert simulation.objects("web")[ADDRESS].virtual_ip.status.state == "Running"
    with pytest.raises(TimedOut, match=pattern("object_wait.waiting_for_node", ref="VirtualIP/web-ip")):
        simulation.complete(wait_until_running(simulation.client, [GROUP, ADDRESS], 1.0))


def test_wait_fails_when_resource_failed_on_current_spec(simulation: SimulatedCluster) -> None:
    simulation.nodes.end_starts("web-ip", "n1", state="Failed", message="no interface eth7")
    simulation.apply(*web_manifests("n1"))
    with pytest.raises(Refused, match=pattern("object_wait.failed", node="n1", message="no interface eth7")):
        simulation.complete(wait_until_running(simulation.client, [ADDRESS, GROUP], 5.0))


@pytest.mark.parametrize("ref", [GROUP, ADDRESS])
def test_wait_is_refused_for_group_stopped_by_operator(simulation: SimulatedCluster, ref: Ref) -> None:
    simulation.apply(*web_manifests())
    simulation.operate("Stop", group="web")
    with pytest.raises(Refused, match=pattern("object_wait.group_stopped", group="web", cause="stop by admin")):
        simulation.complete(wait_until_running(simulation.client, [ref], 5.0))


@pytest.mark.parametrize(("second", "runs"), [("Running", True), ("Starting", False), ("Blocked", True)])
def test_wait_for_farm_application_covers_its_instances(simulation: SimulatedCluster, second: str, runs: bool) -> None:
    """The application must run on every node that can currently run it."""
    if second == "Blocked":
        simulation.nodes.cut_power("n2", boots=False)
    simulation.nodes.end_starts("nginx", "n2", state=second)
    simulation.apply(*FARM)
    assert simulation.group("web@n2").status.phase == second
    wait = wait_until_running(simulation.client, [Ref("Application", "web", "nginx")], 1.0)
    if runs:
        simulation.complete(wait)
    else:
        with pytest.raises(TimedOut, match="Application/nginx is Starting"):
            simulation.complete(wait)


def test_wait_continues_when_failed_resource_can_run_on_next_node(simulation: SimulatedCluster) -> None:
    simulation.nodes.end_starts("web-ip", "n1", state="Failed", message="no interface eth7")
    simulation.complete(simulation.admin.apply(web_manifests()))
    warnings = simulation.complete(wait_until_running(simulation.client, [ADDRESS, GROUP], 5.0))
    assert warnings == [
        english(
            "object_wait.running_after_failure",
            ref="Group/web",
            node="n2",
            message="web-ip failed on n1: no interface eth7",
        )
    ]


def block_during_start(simulation: SimulatedCluster) -> str:
    """Let the only node of the group fail while the address starts, and return the reason of the group."""
    simulation.nodes.end_starts("web-ip", "n1", state="Starting", message="eth0 has no carrier")
    simulation.apply(*web_manifests("n1"))
    simulation.nodes.hang()
    simulation.nodes.cut_power("n1", boots=False)
    simulation.sleep(5)
    reason = simulation.group("web").status.reason
    assert "n1" in reason
    return reason


def test_timeout_reports_resource_status_and_group_reason(simulation: SimulatedCluster) -> None:
    reason = block_during_start(simulation)
    expected = (
        pattern("object_wait.state", ref="Group/web", state="Blocked")
        + f": {re.escape(reason)}; "
        + pattern("object_wait.state", ref="VirtualIP/web-ip", state="Starting")
        + ": eth0 has no carrier"
    )
    with pytest.raises(TimedOut, match=expected):
        simulation.complete(wait_until_running(simulation.client, [ADDRESS], 1.0))


def test_timeout_names_group_and_its_reason(simulation: SimulatedCluster) -> None:
    reason = block_during_start(simulation)
    expected = pattern("object_wait.state", ref="Group/web", state="Blocked") + f": {re.escape(reason)}"
    with pytest.raises(TimedOut, match=expected):
        simulation.complete(wait_until_running(simulation.client, [GROUP], 1.0))


def test_deletion_completes_when_object_is_gone(simulation: SimulatedCluster) -> None:
    simulation.apply(*web_manifests())
    simulation.nodes.hang()
    simulation.complete(simulation.admin.delete(ADDRESS))
    with pytest.raises(TimedOut, match=pattern("object_wait.being_deleted", ref="VirtualIP/web-ip")):
        simulation.complete(wait_until_gone(simulation.client, [ADDRESS], 1.0))
    simulation.nodes.resume()
    simulation.complete(wait_until_gone(simulation.client, [ADDRESS], 5.0))
    assert ADDRESS not in simulation.objects("web")


def test_deletion_of_farm_waits_for_its_instances(simulation: SimulatedCluster) -> None:
    simulation.apply(*FARM)
    simulation.nodes.hang("web@n1")
    simulation.complete(simulation.admin.delete(GROUP))
    with pytest.raises(TimedOut, match=pattern("object_wait.being_deleted", ref="Group/web@n1")):
        simulation.complete(wait_until_gone(simulation.client, [GROUP], 1.0))
    assert simulation.machine.get(GROUP) is None
    simulation.nodes.resume()
    simulation.complete(wait_until_gone(simulation.client, [GROUP], 5.0))
    assert not simulation.machine.list("Group")


def test_deletion_timeout_names_node_that_may_still_hold_object(simulation: SimulatedCluster) -> None:
    simulation.apply(*web_manifests("n2", "n1"))
    simulation.nodes.hang()
    simulation.complete(simulation.admin.create_operation(pb.OperationSpec(type="Switchover", group="web", node="n1")))
    simulation.sleep(1)
    with simulation.nodes.editing(ADDRESS) as status:
        status.state, status.node = "Stopped", "n1"  # The warning must name the other node.
    simulation.complete(simulation.admin.delete(ADDRESS))
    state = english("object_wait.state_on_node", state="Stopped", node="n1")
    warning = english("object_wait.previous_node_may_hold", node="n2")
    expected = pattern("object_wait.being_deleted", detail=f": {state}; {warning}")
    with pytest.raises(TimedOut, match=expected):
        simulation.complete(wait_until_gone(simulation.client, [ADDRESS], 1.0))


def test_missing_object_is_an_unmet_condition() -> None:
    assert unmet_conditions(ADDRESS, {GROUP: group_manifest("web")}) == [
        (english("object_wait.missing", ref="VirtualIP/web-ip"), True)
    ]


@pytest.mark.parametrize("error", [NoMajority("no majority"), Unreached("no server"), Unknown("connection reset")])
def test_watch_failure_reports_that_change_was_stored(simulation: SimulatedCluster, error: HasysError) -> None:
    simulation.fail_requests(error)
    with pytest.raises(TimedOut, match=pattern("object_wait.applied_unconfirmed") + f": {error}"):
        simulation.complete(wait_until_running(simulation.client, [GROUP], 5.0))
    with pytest.raises(TimedOut, match=pattern("object_wait.deletion_unconfirmed") + f": {error}"):
        simulation.complete(wait_until_gone(simulation.client, [GROUP], 5.0))
