"""A site takes over from the log that was copied there; the others make room for it when they are back."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.api.schema import kinds
from hasys.config import Member, NodeConfig
from hasys.model.copyset import SITE
from hasys.model.errors import Refused
from hasys.model.records import JUMP
from hasys.model.timing import PROFILES
from hasys.store import histories
from hasys.store.machine import Machine
from hasys.store.raft.disk import Folder
from hasys.store.raft.engine import RaftEngine
from hasys.store.raft.journal import JOURNAL, read_back
from hasys.store.raft.membership import Membership
from hasys.store.records import copies_of
from hasys.store.restore import restore
from hasys.store.seed import note_behind
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.proofs import proves
from tests.unit.store.test_restore import EPOCH, TERM, backup_of, config

__all__ = ["config"]
pytestmark = proves("A25")


@pytest.fixture
def far(config: NodeConfig) -> NodeConfig:
    """n1 copies the log to busan; n2 is lost with the first site."""
    config.run_dir.mkdir()
    members = replace(config.me, role="Observer", site="busan", copies=True), config.member("n2")
    backup = backup_of(config)
    state = store_pb2.Snapshot.FromString(backup.data)
    for obj in state.objects:
        if obj.HasField("node") and obj.node.metadata.name == "n1":
            obj.node.spec.role, obj.node.spec.site, obj.node.spec.copies = pb.NodeSpec.Observer, "busan", True
        if obj.HasField("group"):
            obj.group.spec.nodes.add(name="n1")
    restore(config, replace(backup, data=state.SerializeToString()))
    return replace(config, members=members)


@contextlib.asynccontextmanager
async def running(config: NodeConfig, machine: Machine) -> AsyncIterator[RaftEngine]:
    engine = RaftEngine(config, PROFILES["default"], machine, data_dir=config.data_dir, begins=histories.carry_out)
    changed = asyncio.Event()
    engine.on_change(changed.set)
    task = asyncio.create_task(engine.run())
    try:
        async with asyncio.timeout(10):
            while engine.authority() is None:
                changed.clear()
                await changed.wait()
        yield engine
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


@pytest.mark.anyio
async def test_the_site_that_takes_over_leads_alone_above_everything_that_anybody_saw(far: NodeConfig) -> None:
    await asyncio.to_thread(lambda: histories.order_takeover(Folder(far.data_dir), far))
    machine = Machine()
    async with running(far, machine) as engine:
        status, members = engine.status(), {member.name: member for member in engine.members() or ()}
        assert (status.voters, status.elsewhere, machine.home) == (("n1",), (), "busan")
        assert status.term > TERM + 2 * JUMP
        assert (members["n1"].role, members["n1"].votes) == ("Voter", True)
        assert (members["n2"].votes, members["n2"].keeps_log) == (False, True)
        group = machine.group("web")
        assert group is not None
        assert (group.status.assignment.node, group.status.assignment.epoch) == ("", EPOCH + 2 * JUMP)
        assert copies_of(group.status.copies["db"]).may_serve("n1"), "the command has said what it may lack"


@pytest.mark.anyio
async def test_a_site_that_outlives_a_later_history_goes_beyond_it_with_the_copies_that_counted(
    config: NodeConfig,
) -> None:
    config.run_dir.mkdir()
    backup = backup_of(config)
    state = store_pb2.Snapshot.FromString(backup.data)
    restore(config, backup)
    machine = Machine()
    async with running(config, machine) as engine:
        number, term, later = engine.status().number, engine.status().term, note_behind(machine, 2)
        group = next(obj for obj in state.objects if obj.HasField("group"))
        group.group.status.assignment.CopyFrom(pb.Assignment(epoch=EPOCH + JUMP))
        group.group.status.directories.generation = 7
        assert later is not None
        later.mutations.add(put_status=group)
        await engine.propose(later.SerializeToString(), timeout=10)
        assert note_behind(machine, 2) is None
    await asyncio.to_thread(lambda: histories.order_takeover(Folder(config.data_dir), config))
    machine = Machine()
    async with running(config, machine) as engine:
        assert (engine.status().number, machine.behind) == (number + 2, 0)
        assert engine.status().term > term + 2 * JUMP
        status = (machine.group("web") or pb.Group()).status
        assert (status.assignment.epoch, status.directories.generation) == (EPOCH + 3 * JUMP, 7 + 2 * SITE)
        assert (status.copies["db"].primary, status.copies["db"].partner) == ("n2", "n1")


def test_after_a_crash_in_the_middle_the_next_start_does_it_again(far: NodeConfig) -> None:
    """Whatever was written before: of the new log nothing, a part, or all."""
    folder = Folder(far.data_dir)
    histories.order_takeover(folder, far)
    todo, old = folder.read(histories.TODO), folder.read(JOURNAL)
    assert todo is not None
    for file in (JOURNAL, "snapshot", "marks", None):
        assert histories.carry_out(folder).joins == ""
        new = read_back(folder)
        assert new is not None
        assert new.snapshot is not None
        folder.create(histories.TODO, todo)
        if file is not None:
            folder.create(file, b"half")
    kept = [path for path in far.data_dir.iterdir() if path.name.startswith(f"{JOURNAL}.")]
    assert [path.read_bytes() for path in kept] == [old]


def test_a_member_that_makes_room_copies_the_new_log_and_does_not_vote(far: NodeConfig, tmp_path: Path) -> None:
    """Also when all members of its site have made room: together they would begin a new cluster."""
    folder = Folder(far.data_dir)
    histories.order_room(folder, Membership(far.members, history=7, number=1))
    for _ in range(2):
        start = histories.carry_out(folder)
        assert start.joins
        assert start.members is not None
        assert (start.members.names, start.members.voters, start.members.history) == (("n1", "n2"), (), 0)
        assert folder.read(JOURNAL) is None
    assert (far.data_dir / f"{JOURNAL}.7-1").exists()


def test_a_history_that_was_copied_again_is_set_aside_again_and_both_logs_are_kept(far: NodeConfig) -> None:
    folder, logs = Folder(far.data_dir), [b"copied again", b"and once more"]
    first = folder.read(JOURNAL)
    for log in (*logs, None):
        histories.order_room(folder, Membership(far.members, history=7, number=1))
        histories.carry_out(folder)
        assert folder.read(JOURNAL) is None
        if log is not None:
            folder.create(JOURNAL, log)
    assert [path.read_bytes() for path in sorted(far.data_dir.glob(f"{JOURNAL}.*"))] == [first, *logs]


@pytest.mark.anyio
async def test_who_watches_on_hears_of_all_that_is_different(far: NodeConfig) -> None:
    """Watchers take an object of the version that they have for the same one."""
    before = Machine()
    async with running(replace(far, members=(far.me,)), before):
        versions = [kinds.metadata(obj).resource_version for obj in before.list("Node") + before.list("Group")]
    await asyncio.to_thread(lambda: histories.order_takeover(Folder(far.data_dir), far))
    machine = Machine()
    async with running(far, machine):
        new = [kinds.metadata(obj).resource_version for obj in machine.list("Node") + machine.list("Group")]
    assert min(new) > max(versions)


def test_a_planned_move_begins_only_where_the_log_says_so(far: NodeConfig) -> None:
    """What was applied may not be on this disk yet: then the store copies it again."""
    folder = Folder(far.data_dir)
    histories.order_takeover(folder, far, planned=True)
    assert folder.read(histories.TODO) is None


def test_without_a_log_no_site_takes_over(config: NodeConfig) -> None:
    with pytest.raises(Refused, match="no log yet"):
        histories.order_takeover(Folder(config.data_dir), config)
    assert Member("x", "Observer", ()).keeps_log is False
