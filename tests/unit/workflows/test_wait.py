"""Tests for ``--wait``: which conditions are still unmet, and when further waiting is pointless."""

from __future__ import annotations

import pytest

from hasys.api.schema.kinds import KINDS, MEMBER_KINDS, Ref, wrap
from hasys.model.errors import HasysError, NoMajority, Refused, TimedOut, Unknown, Unreached
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.wait import unmet_conditions, wait_until_gone, wait_until_running
from tests.support.cli.fake_cluster import FakeCluster, deleted, modified, web_group, web_ip
from tests.support.messages import english, pattern

GROUP, ADDRESS = Ref("Group", "", "web"), Ref("VirtualIP", "web", "web-ip")

pytestmark = pytest.mark.anyio


async def test_wait_returns_when_group_and_resources_run() -> None:
    cluster = FakeCluster()
    cluster.put(web_group("Starting"), web_ip("Starting"))
    cluster.changes = [modified(web_ip()), modified(web_group())]
    await wait_until_running(cluster, [GROUP, ADDRESS], 5.0)


@pytest.mark.parametrize("kind", sorted(KINDS.keys() - {"Group", *MEMBER_KINDS}))
async def test_wait_ignores_objects_that_do_not_run(kind: str) -> None:
    """A manifest may configure the cluster or a node together with a group."""
    cluster = FakeCluster()
    cluster.put(web_group(), web_ip())
    assert await wait_until_running(cluster, [GROUP, Ref(kind, "", "shop"), ADDRESS], 1.0) == []


async def test_status_of_previous_generation_is_ignored() -> None:
    cluster = FakeCluster()
    cluster.put(web_group(), web_ip("Running", generation=2, observed=1))
    with pytest.raises(TimedOut, match=pattern("object_wait.waiting_for_node", ref="VirtualIP/web-ip")):
        await wait_until_running(cluster, [GROUP, ADDRESS], 0.01)


async def test_wait_fails_when_resource_failed_on_current_spec() -> None:
    cluster = FakeCluster()
    cluster.put(web_group("Failed"), web_ip("Failed", message="no interface eth7"))
    with pytest.raises(Refused, match=pattern("object_wait.failed", node="n1", message="no interface eth7")):
        await wait_until_running(cluster, [ADDRESS, GROUP], 5.0)


@pytest.mark.parametrize("ref", [GROUP, ADDRESS])
async def test_wait_is_refused_for_group_stopped_by_operator(ref: Ref) -> None:
    cluster, group = FakeCluster(), web_group("Stopped")
    group.status.assignment.node, group.status.assignment.stopped = "", True
    group.status.assignment.cause = "stop by kim"
    cluster.put(group, web_ip("Stopped"))
    with pytest.raises(Refused, match=pattern("object_wait.group_stopped", group="web", cause="stop by kim")):
        await wait_until_running(cluster, [ref], 5.0)


@pytest.mark.parametrize(("second", "runs"), [("Running", True), ("Starting", False), ("Blocked", True)])
async def test_wait_for_farm_application_covers_its_instances(second: str, runs: bool) -> None:
    """The application must run on every node that can currently run it."""
    cluster, farm, program = FakeCluster(), web_group(), pb.Application()
    farm.spec.mode = pb.GroupSpec.Farm
    program.metadata.name, program.metadata.group, program.metadata.generation = "nginx", "web", 1
    cluster.put(farm, program)
    for node, phase in (("n1", "Running"), ("n2", second)):
        group, instance = web_group(phase), pb.Application()
        group.metadata.name = instance.metadata.group = f"web@{node}"
        instance.metadata.name, instance.metadata.generation = "nginx", 1
        instance.status.node, instance.status.state, instance.status.observed_generation = node, phase, 1
        cluster.put(group, instance)
    refs = [Ref("Application", "web", "nginx")]
    if runs:
        await wait_until_running(cluster, refs, 5.0)
    else:
        with pytest.raises(TimedOut, match="Application/nginx is Starting"):
            await wait_until_running(cluster, refs, 0.01)


async def test_wait_continues_when_failed_resource_can_run_on_next_node() -> None:
    cluster = FakeCluster()
    cluster.put(web_group("Starting"), web_ip("Failed", message="no interface eth7"))
    moved_address = web_ip()
    moved_address.status.node = "n2"
    moved_group = web_group()
    moved_group.status.assignment.node = "n2"
    moved_group.status.failures["n1"].message = "web-ip failed on n1: no interface eth7"
    cluster.changes = [
        modified(web_group("Stopping", "n1 stops it, then n2 starts it")),
        modified(moved_address),
        modified(moved_group),
    ]
    warnings = await wait_until_running(cluster, [ADDRESS, GROUP], 5.0)
    assert warnings == [
        english(
            "object_wait.running_after_failure",
            ref="Group/web",
            node="n2",
            message="web-ip failed on n1: no interface eth7",
        )
    ]


async def test_timeout_reports_resource_status_and_group_reason() -> None:
    cluster = FakeCluster()
    cluster.put(web_group("Blocked", "no node can run it: n1: Lost"), web_ip("Starting", message="eth0 has no carrier"))
    expected = (
        pattern("object_wait.state", ref="Group/web", state="Blocked")
        + ": no node can run it: n1: Lost; "
        + pattern("object_wait.state", ref="VirtualIP/web-ip", state="Starting")
        + ": eth0 has no carrier"
    )
    with pytest.raises(TimedOut, match=expected):
        await wait_until_running(cluster, [ADDRESS], 0.01)


async def test_timeout_names_group_and_its_reason() -> None:
    cluster = FakeCluster()
    cluster.put(web_group("Blocked", "no node is ready"))
    with pytest.raises(
        TimedOut, match=pattern("object_wait.state", ref="Group/web", state="Blocked") + ": no node is ready"
    ):
        await wait_until_running(cluster, [GROUP], 0.01)


async def test_deletion_completes_when_object_is_gone() -> None:
    cluster = FakeCluster()
    cluster.put(web_ip())
    with pytest.raises(TimedOut, match=pattern("object_wait.being_deleted", ref="VirtualIP/web-ip")):
        await wait_until_gone(cluster, [ADDRESS], 0.01)
    cluster.changes = [deleted(web_ip())]
    await wait_until_gone(cluster, [ADDRESS], 5.0)


async def test_deletion_of_farm_waits_for_its_instances() -> None:
    cluster, instance = FakeCluster(), pb.Group(metadata=pb.Metadata(name="web.n1", owner="web"))
    cluster.put(instance)
    with pytest.raises(TimedOut, match=pattern("object_wait.being_deleted", ref="Group/web.n1")):
        await wait_until_gone(cluster, [GROUP], 0.01)
    cluster.changes = [deleted(instance)]
    await wait_until_gone(cluster, [GROUP], 5.0)


async def test_deletion_timeout_names_node_that_may_still_hold_object() -> None:
    cluster = FakeCluster()
    group = web_group()
    group.status.assignment.previous_node = "n2"
    cluster.put(group, web_ip("Stopped"))
    state = english("object_wait.state_on_node", state="Stopped", node="n1")
    warning = english("object_wait.previous_node_may_hold", node="n2")
    expected = pattern("object_wait.being_deleted", detail=f": {state}; {warning}")
    with pytest.raises(TimedOut, match=expected):
        await wait_until_gone(cluster, [ADDRESS], 0.01)


async def test_missing_object_is_an_unmet_condition() -> None:
    assert unmet_conditions(ADDRESS, {GROUP: wrap(web_group())}) == [
        (english("object_wait.missing", ref="VirtualIP/web-ip"), True)
    ]


@pytest.mark.parametrize("error", [NoMajority("no majority"), Unreached("no server"), Unknown("connection reset")])
async def test_watch_failure_reports_that_change_was_stored(error: HasysError) -> None:
    cluster = FakeCluster(watch_error=error)
    with pytest.raises(TimedOut, match=pattern("object_wait.applied_unconfirmed") + f": {error}"):
        await wait_until_running(cluster, [GROUP], 5.0)
    with pytest.raises(TimedOut, match=pattern("object_wait.deletion_unconfirmed") + f": {error}"):
        await wait_until_gone(cluster, [GROUP], 5.0)
