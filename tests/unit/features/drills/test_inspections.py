"""Tests for the drills that have a chosen time or keep their sandbox: their commands, lifetime and reports."""

import os
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock

import anyio
import pytest

from hasys.api.schema.node_steps import group_steps
from hasys.api.schema.node_steps.base import parse_command
from hasys.api.schema.operation_validation import drilled_groups
from hasys.features.drills.agent.coordinator import Drill, DrillCoordinator
from hasys.features.drills.agent.inspections import POLL_SECONDS, Inspections
from hasys.features.drills.agent.scheduler import ProofDriller
from hasys.features.drills.sandbox.agent_messages import Finished
from hasys.model.drill_options import DrillOptions
from hasys.model.errors import Refused, Unavailable
from hasys.resources.application.cgroup import Cgroup
from hasys.util import dataclass_json
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio
TWO_HOURS = DrillOptions(limit_seconds=60, keep_seconds=7200)


@pytest.mark.parametrize("options", [TWO_HOURS, DrillOptions(1, True, 1_800_000_000.123456, "20300131-140530F")])
def test_options_reach_the_agent_and_need_only_the_right_to_drill(options: DrillOptions) -> None:
    for call in (group_steps.inspect_in_drill(("a", "b"), options), group_steps.cancel_drill(("a", "b"))):
        assert parse_command(call.command) == call
        assert drilled_groups(pb.OperationSpec(type="Run", command=call.command)) == ("a", "b")


@pytest.mark.parametrize(
    "words",
    [
        "--exec -- sh",
        "--limit=1s --exec sh",
        "--cancel --exec",
        "--limit=1s --for=9999999s",
        "--limit=1s --from-backup --backup=--x",
        "--limit=1s --from-backup --time=0001-01-01T00:00+14:00",
    ],
)
def test_other_commands_do_not_count_as_drills(words: str) -> None:
    assert not drilled_groups(pb.OperationSpec(type="Run", command=["hasys", "drill", "a", *words.split()]))


@pytest.fixture
def standby(tmp_path, monkeypatch):
    """Return a context with the drills of a node, whose sandbox starts at once and runs until it is killed."""
    group = pb.Group()
    node = SimpleNamespace(is_running=False, has_leader=True, sandbox=group.status.sandbox)
    cache = SimpleNamespace(synced=True, groups={"shop": group})

    async def report(report):
        if not node.has_leader:
            raise Unavailable("no leader")
        node.sandbox.CopyFrom(*report.drills)

    @asynccontextmanager
    async def spawn(*_):
        writer, reader = anyio.create_memory_object_stream(1)
        writer.send_nowait(dataclass_json.encode(Finished(1.0)) + b"\n")
        node.is_running = True
        try:
            with writer, reader:
                yield SimpleNamespace(stdin=AsyncMock(), stdout=reader, pid=os.getpid())
        finally:
            node.is_running = False

    @asynccontextmanager
    async def run():
        node.drills = drills = DrillCoordinator("n2", Cgroup(tmp_path), cache, None, None, tmp_path, tmp_path)
        monkeypatch.setattr(drills, "_prepare", lambda names: Drill(names, (), {}, pb.DrillReport(node="n2")))
        monkeypatch.setattr(drills, "_spawn", spawn)
        monkeypatch.setattr(drills, "clean_up", AsyncMock())
        monkeypatch.setattr("hasys.linux.procfs.process_tree", lambda pid: [pid, pid])
        await drills.start()
        async with anyio.create_task_group() as tasks:
            proofs = ProofDriller("n2", cache, drills.run, report)
            node.inspections = Inspections("n2", cache, drills, proofs, report, tasks, tmp_path)
            tasks.start_soon(node.inspections.run)
            yield node
            tasks.cancel_scope.cancel()

    return run


async def test_sandbox_outlasts_the_limit_and_other_requests_but_not_its_time(standby) -> None:
    async with standby() as node:
        await node.inspections.start(["shop"], TWO_HOURS)
        await node.inspections.cancel(["other"])
        with pytest.raises(Refused, match=pattern("agent.drill_sandbox_busy")):
            await node.inspections.start(["shop"], TWO_HOURS)
        await anyio.sleep(7199)
        assert (node.is_running, node.sandbox.HasField("kept_until")) == (True, True)
        await anyio.sleep(2)
        assert (node.is_running, node.sandbox.HasField("kept_until")) == (False, False)
        assert node.sandbox.is_inspection


async def test_failover_ends_the_sandbox_without_a_leader_and_the_status_follows(standby) -> None:
    async with standby() as node:
        await node.inspections.start(["shop"], TWO_HOURS)
        node.has_leader = False
        node.drills.abort_for_group_start("other")
        await anyio.wait_all_tasks_blocked()
        assert not node.is_running
        node.has_leader = True
        await anyio.sleep(POLL_SECONDS + 1)
        assert not node.sandbox.HasField("kept_until")


async def test_sandbox_that_the_status_cannot_show_is_not_kept(standby) -> None:
    async with standby() as node:
        node.has_leader = False
        with pytest.raises(Unavailable):
            await node.inspections.start(["shop"], TWO_HOURS)
        assert not node.is_running
