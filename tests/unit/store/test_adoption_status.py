"""Test the status of a group from the return of its lost Active until the leader has adopted the takeover."""

import asyncio
from dataclasses import replace

import pytest

from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.model.placement_records import Phase, boot_hash
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.asyncio_backend import *  # noqa: F403
from tests.support.messages import english
from tests.support.store.builders import vip
from tests.support.store.controller_harness import config, running_controllers

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(
    ("recorded", "expected"),
    [
        ((), ("Running", "", "n2", "Active")),
        ((("GroupFailed", 2), ("GroupRunning", 2)), ("Running", "", "n2", "Active")),
        ((("GroupRunning", 1), ("FailoverStarted", 2)), ("Starting", "starting on n2", "", "Starting")),
        ((("GroupRunning", 2), ("FailoverStarted", 2)), ("Running", "", "n2", "Active")),
        ((("FailoverStarted", 2), ("GroupRunning", 2)), ("Running", "", "n2", "Active")),
        ((("GroupFailed", 1),), ("Running", "", "n2", "Active")),
        ((("GroupRunning", 2), ("GroupFailed", 2)), ("Failed", "app: exit status 1", "", "Failed")),
    ],
)
async def test_group_is_running_unless_the_events_of_the_survivor_say_otherwise(
    recorded: tuple[tuple[str, int], ...], expected: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_controllers() as env:
        await env.apply_group("web")
        await env.write(Mutation(put_spec=vip()))
        await env.settle()
        for reason, epoch in recorded:
            event = pb.Event(reason=reason, epoch=epoch, id=reason, node="n2", cause="app: exit status 1")
            event.actor = "agent/n2"
            event.regarding.CopyFrom(pb.Key(kind="Group", name="web"))
            await env.write(Mutation(record=event))
        clock = asyncio.get_running_loop().time
        assignments = AssignmentCache(env.machine)
        builder = StatusBuilder(config(), env.machine, env.engine, env.leases, assignments, env.controllers, clock)
        view = builder.view(clock())
        assert view is not None
        web = view.groups["web"]
        record = replace(web.record, phase=Phase.FAILING_OVER, assignment=web.assignment.adopt_override("n2", 2, ""))
        web = replace(web, record=record, seen=replace(web.seen, override_epochs={"n2": 2}))
        monkeypatch.setattr(builder, "view", lambda _: replace(view, groups={"web": web}))
        (shown,) = builder().groups
        assert (shown.phase, shown.reason, shown.active, shown.nodes["n2"]) == expected


UNHEARD = NodeFacts(0.0)
SELF_RENEWING = NodeFacts(0.0, boot="b1", last_seen_boot="b1", unbounded_overrides={"web": 2})
"""A survivor's guard that has reported to this store, but has not confirmed a grant of this leader."""


async def show_pair(
    monkeypatch: pytest.MonkeyPatch, phase: Phase, *, has_moved: bool = False, **guards: NodeFacts | dict[str, object]
) -> api.GroupView:
    """Return the status of a new leader whose record has the group on n1, in the boot "b0"."""
    async with running_controllers() as env:
        await env.apply_group("web")
        await env.write(Mutation(put_spec=vip()))
        await env.settle()
        report = vip()
        report.virtual_ip.status.CopyFrom(pb.ResourceStatus(state="Running", node="n1", epoch=1, boot=boot_hash("b0")))
        await env.write(Mutation(put_status=report))
        clock = asyncio.get_running_loop().time
        ready = env.leases.facts(clock())
        facts = {n: g if isinstance(g, NodeFacts) else replace(ready[n], **g) for n, g in guards.items()}
        monkeypatch.setattr(env.leases, "facts", lambda _: facts)
        assignments = AssignmentCache(env.machine)
        builder = StatusBuilder(config(), env.machine, env.engine, env.leases, assignments, env.controllers, clock)
        view = builder.view(clock())
        assert view is not None
        web = view.groups["web"]
        assignment = web.assignment.adopt_override("n2", 2, "") if has_moved else web.assignment
        web = replace(web, record=replace(web.record, phase=phase, assignment=assignment))
        view = replace(view, groups={"web": web}, leader_since=clock(), silent_since=clock(), two_node_takeover=True)
        monkeypatch.setattr(builder, "view", lambda _: view)
        return builder().groups[0]


@pytest.mark.parametrize("phase", [Phase.RUNNING, Phase.STARTING])
@pytest.mark.parametrize("returned", [UNHEARD, {"boot": "b0"}, {}], ids=["booting", "reconnected", "rebooted"])
@pytest.mark.parametrize("survivor", [SELF_RENEWING, {"adopted_overrides": {"web": 2}}], ids=["reported", "answered"])
async def test_survivor_is_the_active_before_its_takeover_is_recorded(
    monkeypatch: pytest.MonkeyPatch, phase: Phase, returned: NodeFacts, survivor: NodeFacts
) -> None:
    shown = await show_pair(monkeypatch, phase, n1=returned, n2=survivor)
    assert (shown.phase, shown.active, dict(shown.nodes)) == ("Running", "n2", {"n1": "NotReady", "n2": "Active"})
    assert [(row.state, row.node) for row in shown.resources] == [("Unknown", "n2")]
    assert (shown.redundant, dict(shown.hindered), shown.HasField("since")) == (False, {}, False)
    assert shown.alone == english("group_status.takeover_unrecorded", node="n2")


async def test_resources_do_not_run_on_the_returned_node_during_the_adoption(monkeypatch: pytest.MonkeyPatch) -> None:
    shown = await show_pair(
        monkeypatch, Phase.FAILING_OVER, has_moved=True, n1={}, n2={"adopted_overrides": {"web": 2}}
    )
    assert (shown.active, [(row.state, row.node) for row in shown.resources]) == ("n2", [("Unknown", "n2")])


@pytest.mark.parametrize(
    ("returned", "active"),
    [
        (UNHEARD, ""),
        (NodeFacts(0.0, last_seen_boot="b1"), ""),
        ({"last_seen_boot": "b1"}, ""),
        (NodeFacts(0.0, last_seen_boot="b0"), "n1"),  # Only the leader has changed.
    ],
)
async def test_record_alone_makes_no_active_of_a_node_that_may_have_rebooted(
    monkeypatch: pytest.MonkeyPatch, returned: NodeFacts, active: str
) -> None:
    shown = await show_pair(monkeypatch, Phase.RUNNING, n1=returned, n2=UNHEARD)
    assert (shown.active, shown.resources[0].state) == (active, "Running" if active else "Unknown")
