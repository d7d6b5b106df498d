"""Test cluster generations: a site takes over from its log replica, and the others yield when they return."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.api.schema import kinds
from hasys.config import Member, NodeConfig
from hasys.conversion.records import replica_record_of
from hasys.model.errors import Refused
from hasys.model.in_sync_set import SITE_GENERATION_STEP
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.model.timing import PROFILES
from hasys.node.recovery import site_takeover
from hasys.store import main
from hasys.store.backup_restore import restore
from hasys.store.cluster_and_node_object_updates import build_generation_gap_command
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import Membership
from hasys.store.log.shutdown_reasons import TakeOverAsSite
from hasys.store.raft.engine import RaftEngine
from hasys.store.raft.journal import JOURNAL_FILE, load_journal
from hasys.store.sites import generations
from hasys.store.state_machine import ClusterStateMachine
from hasys.util.waiting import poll_async
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.proofs import proves
from tests.support.messages import pattern
from tests.support.store.backups import EPOCH, TERM, config, make_backup

__all__ = ["config"]
pytestmark = proves("A25")


@pytest.fixture
def remote_config(config: NodeConfig) -> NodeConfig:
    """Return the configuration of n1, which replicates the log to the site busan. n2 is lost with the primary site."""
    config.run_dir.mkdir()
    members = replace(config.me, role="Observer", site="busan", copies=True), config.member("n2")
    backup = make_backup(config)
    state = store_pb2.Snapshot.FromString(backup.data)
    for obj in state.objects:
        if obj.HasField("node") and obj.node.metadata.name == "n1":
            obj.node.spec.role, obj.node.spec.site, obj.node.spec.copies = pb.NodeSpec.Observer, "busan", True
        if obj.HasField("group"):
            obj.group.spec.nodes.add(name="n1")
    restore(config, replace(backup, data=state.SerializeToString()))
    return replace(config, members=members)


@contextlib.asynccontextmanager
async def running_engine(config: NodeConfig, machine: ClusterStateMachine) -> AsyncIterator[RaftEngine]:
    engine = RaftEngine(
        config, PROFILES["default"], machine, data_dir=config.data_dir, prepare=generations.run_pending_transition
    )
    changed = asyncio.Event()
    engine.on_change(changed.set)
    task = asyncio.create_task(engine.run())
    try:
        async with asyncio.timeout(10):
            while engine.leadership_proof() is None:
                changed.clear()
                await changed.wait()
        yield engine
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


@pytest.mark.anyio
async def test_site_that_takes_over_leads_alone_with_higher_term_and_epochs(remote_config: NodeConfig) -> None:
    await asyncio.to_thread(lambda: generations.schedule_takeover(LogDirectory(remote_config.data_dir), remote_config))
    machine = ClusterStateMachine()
    async with running_engine(remote_config, machine) as engine:
        status, members = engine.status(), {member.name: member for member in engine.members() or ()}
        assert (status.voters, status.awaited_remote, machine.primary_site) == (("n1",), (), "busan")
        assert status.term > TERM + 2 * RECOVERY_JUMP
        assert (members["n1"].role, members["n1"].is_voter) == ("Voter", True)
        assert (members["n2"].is_voter, members["n2"].has_store) == (False, True)
        group = machine.group("web")
        assert group is not None
        assert (group.status.assignment.node, group.status.assignment.epoch) == ("", EPOCH + 2 * RECOVERY_JUMP)
        assert replica_record_of(group.status.copies["db"]).can_serve("n1"), "the command has said what it may lack"


@pytest.mark.anyio
async def test_store_completes_takeover_if_site_recover_is_killed_before_it_restarts_the_store(
    remote_config: NodeConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def explain_no_quorum() -> str:
        return "" if store.engine.status().quorum else "no quorum"

    remote_config.lease_secret.write_text("ab" * 32)
    monkeypatch.setattr(site_takeover, "RoleLock", Mock(side_effect=InterruptedError))
    store, stop = main.Store(remote_config), asyncio.Event()
    async with asyncio.timeout(20):
        serving = asyncio.create_task(main.run_components(store, stop))
        await store.engine.wait_durable()
        with pytest.raises(InterruptedError):
            await asyncio.to_thread(site_takeover.execute_takeover, Path(), remote_config, set(), 0)
        with pytest.raises(ExceptionGroup) as error:
            await serving
    assert error.group_contains(TakeOverAsSite)
    await asyncio.to_thread(main.report_failure, remote_config, error.value.exceptions)

    store = main.Store(remote_config)
    async with asyncio.TaskGroup() as tasks:  # The next store finds the same file, and must not exit because of it.
        tasks.create_task(main.run_components(store, stop))
        await poll_async(explain_no_quorum, 20, error=Refused)
        stop.set()
    assert store.machine.primary_site == "busan"


@pytest.mark.anyio
async def test_takeover_skips_past_later_generation_and_keeps_replica_records(
    config: NodeConfig,
) -> None:
    config.run_dir.mkdir()
    backup = make_backup(config)
    state = store_pb2.Snapshot.FromString(backup.data)
    restore(config, backup)
    machine = ClusterStateMachine()
    async with running_engine(config, machine) as engine:
        generation, term, gap_command = (
            engine.status().generation,
            engine.status().term,
            build_generation_gap_command(machine, 2),
        )
        group = next(obj for obj in state.objects if obj.HasField("group"))
        group.group.status.assignment.CopyFrom(pb.Assignment(epoch=EPOCH + RECOVERY_JUMP))
        group.group.status.directories.generation = 7
        assert gap_command is not None
        gap_command.mutations.add(put_status=group)
        await engine.propose(gap_command.SerializeToString(), timeout=10)
        assert build_generation_gap_command(machine, 2) is None
    await asyncio.to_thread(lambda: generations.schedule_takeover(LogDirectory(config.data_dir), config))
    machine = ClusterStateMachine()
    async with running_engine(config, machine) as engine:
        assert (engine.status().generation, machine.generations_behind) == (generation + 2, 0)
        assert engine.status().term > term + 2 * RECOVERY_JUMP
        status = (machine.group("web") or pb.Group()).status
        assert (status.assignment.epoch, status.directories.generation) == (
            EPOCH + 3 * RECOVERY_JUMP,
            7 + 2 * SITE_GENERATION_STEP,
        )
        assert (status.copies["db"].primary, status.copies["db"].partner) == ("n2", "n1")


def test_takeover_is_redone_after_crash_at_any_point(remote_config: NodeConfig) -> None:
    """The crash may have left none, a part or all of the new log on disk."""
    directory = LogDirectory(remote_config.data_dir)
    generations.schedule_takeover(directory, remote_config)
    pending, old = directory.read(generations.PENDING_FILE), directory.read(JOURNAL_FILE)
    assert pending is not None
    for file in (JOURNAL_FILE, "snapshot", "marks", None):
        assert generations.run_pending_transition(directory).join_reason == ""
        new = load_journal(directory)
        assert new is not None
        assert new.snapshot is not None
        directory.create(generations.PENDING_FILE, pending)
        if file is not None:
            directory.create(file, b"half")
    backups = [path for path in remote_config.data_dir.iterdir() if path.name.startswith(f"{JOURNAL_FILE}.")]
    assert [path.read_bytes() for path in backups] == [old]


def test_yielding_member_replicates_new_log_and_does_not_vote(remote_config: NodeConfig, tmp_path: Path) -> None:
    """This holds even if all members of its site have yielded, or together they would start a new cluster."""
    directory = LogDirectory(remote_config.data_dir)
    generations.schedule_yield(directory, Membership(remote_config.members, generation_id=7, generation=1))
    for _ in range(2):
        start = generations.run_pending_transition(directory)
        assert start.join_reason
        assert start.members is not None
        assert (start.members.names, start.members.voters, start.members.generation_id) == (("n1", "n2"), (), 0)
        assert directory.read(JOURNAL_FILE) is None
    assert (remote_config.data_dir / f"{JOURNAL_FILE}.7-1").exists()


def test_yielding_same_generation_again_keeps_every_old_log(remote_config: NodeConfig) -> None:
    directory, logs = LogDirectory(remote_config.data_dir), [b"copied again", b"and once more"]
    first = directory.read(JOURNAL_FILE)
    for log in (*logs, None):
        generations.schedule_yield(directory, Membership(remote_config.members, generation_id=7, generation=1))
        generations.run_pending_transition(directory)
        assert directory.read(JOURNAL_FILE) is None
        if log is not None:
            directory.create(JOURNAL_FILE, log)
    assert [path.read_bytes() for path in sorted(remote_config.data_dir.glob(f"{JOURNAL_FILE}.*"))] == [first, *logs]


@pytest.mark.anyio
async def test_takeover_raises_resource_versions_for_existing_watchers(remote_config: NodeConfig) -> None:
    """A watcher assumes that an object with a known resource version is unchanged."""
    before = ClusterStateMachine()
    async with running_engine(replace(remote_config, members=(remote_config.me,)), before):
        versions = [kinds.metadata(obj).resource_version for obj in before.list("Node") + before.list("Group")]
    await asyncio.to_thread(lambda: generations.schedule_takeover(LogDirectory(remote_config.data_dir), remote_config))
    machine = ClusterStateMachine()
    async with running_engine(remote_config, machine):
        new = [kinds.metadata(obj).resource_version for obj in machine.list("Node") + machine.list("Group")]
    assert min(new) > max(versions)


def test_planned_takeover_starts_only_if_log_has_final_entry(remote_config: NodeConfig) -> None:
    """An applied entry may not be on the local disk yet. The store then replicates it again."""
    directory = LogDirectory(remote_config.data_dir)
    generations.schedule_takeover(directory, remote_config, planned=True)
    assert directory.read(generations.PENDING_FILE) is None


def test_takeover_is_refused_without_log(config: NodeConfig) -> None:
    with pytest.raises(Refused, match=pattern("site_takeover.no_log")):
        generations.schedule_takeover(LogDirectory(config.data_dir), config)
    assert Member("x", "Observer", ()).has_store is False
