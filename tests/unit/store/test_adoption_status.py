"""Test the status of a group in the moment in which a returning leader adopts its takeover."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from hasys.model.placement_records import Phase
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.asyncio_backend import *  # noqa: F403
from tests.support.store.builders import vip
from tests.support.store.controller_harness import config, running_controllers

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(
    ("recorded", "expected"),
    [
        ((), ("Running", "", "n2", "Active")),
        ((("GroupFailed", 2), ("GroupRunning", 2)), ("Running", "", "n2", "Active")),
        ((("GroupFailed", 1),), ("Running", "", "n2", "Active")),
        ((("GroupRunning", 2), ("GroupFailed", 2)), ("Failed", "app: exit status 1", "", "Failed")),
    ],
)
async def test_group_is_running_unless_the_survivor_has_recorded_its_failure(
    recorded: tuple[tuple[str, int], ...], expected: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_controllers() as env:
        await env.apply_group("web")
        await env.write(Mutation(put_spec=vip()))
        await env.settle()
        for reason, epoch in recorded:
            event = pb.Event(reason=reason, epoch=epoch, id=reason, node="n2", cause="app: exit status 1")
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
