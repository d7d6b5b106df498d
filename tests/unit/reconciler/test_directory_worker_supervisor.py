"""Tests for the agent's supervision of the replicated directory worker."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import anyio
import pytest

from hasys.directories import control_protocol
from hasys.directories.control_protocol import Role
from hasys.directories.storage.disk_progress import DiskProgress
from hasys.directories.worker.process import Worker
from hasys.directories.worker_client import WorkerGone
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from hasys.reconciler.replicas.directory import message_conversion, worker_supervisor
from hasys.reconciler.replicas.directory.manager import DirectoryReplicaManager
from hasys.reconciler.replicas.directory.message_conversion import find_departing_nodes, to_replica_status
from hasys.reconciler.replicas.directory.worker_supervisor import RETRY_SECONDS, LivenessProbe, WorkerSupervisor
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.deadline import DiskProbe
from hasys.resources.replicated_directory import mount_points
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [pytest.mark.anyio, proves("D2")]
LOCAL = {"data_dir": Path("/dev/null/data"), "run_dir": Path("/dev/null/run"), "shutdown_boot_id": ""}
"""Nothing can be written to these directories."""


class UnresponsiveWorker:
    """A worker connection that accepts every message and never responds."""

    def __init__(self):
        self.received = []

    async def send(self, message):
        self.received.append(message)


@pytest.mark.parametrize(("replicas", "is_killed"), [(1, False), (2, False), (1, True)])
async def test_hung_worker_is_abandoned_only_if_killed_or_another_replica_exists(monkeypatch, replicas, is_killed):
    context = SimpleNamespace(local=SimpleNamespace(can_take_over=False, **LOCAL), base_cgroup=Cgroup(Path("unused")))
    supervisor = WorkerSupervisor(context, "shop")
    monkeypatch.setattr(Cgroup, "is_alive", lambda _: not is_killed)
    monkeypatch.setattr(supervisor, "directories", list)
    disconnected = []
    monkeypatch.setattr(supervisor, "ensure_running", lambda: None)
    monkeypatch.setattr(mount_points, "disconnect", disconnected.append)
    supervisor._connection, supervisor._sent_settings = (
        UnresponsiveWorker(),
        control_protocol.Settings("c/shop", "shop", "n1", (), {}, "", "", "", ""),
    )
    members = {"n1": "1", "n2": "2"} if replicas == 2 else {"n1": "1"}
    supervisor.state = control_protocol.State(Role.WRITING, copies=CopySet(members=members))
    reason = ""
    with anyio.move_on_after(60):
        reason = await supervisor.serve("files", 1, lambda state, error: None)
    assert (has_message(reason, "agent_directory.disk_unresponsive")) == (replicas == 2)
    assert len(disconnected) == (is_killed or replicas == 2)


@pytest.mark.parametrize(("role", "reported"), [(Role.ENDING, []), (Role.WRITING, ["Broken"])])
async def test_worker_that_exits_on_request_is_not_reported_as_broken(monkeypatch, role, reported):
    """Otherwise a start that follows a stop is refused until the next worker has reported."""
    reports = []
    reporter = SimpleNamespace(set_replica_status=lambda ref, status, since: reports.append(status.state))
    supervisor = WorkerSupervisor(
        SimpleNamespace(
            local=SimpleNamespace(can_take_over=False, **LOCAL), reporter=reporter, cache=SimpleNamespace(level=1)
        ),
        "shop",
    )
    monkeypatch.setattr(supervisor, "directories", lambda: [pb.ReplicatedDirectory()])

    async def run():
        supervisor.state = control_protocol.State(role, "life")
        raise WorkerGone("the worker of the directories has ended")

    monkeypatch.setattr(supervisor, "_run_session", run)
    with anyio.move_on_after(RETRY_SECONDS / 2):
        await supervisor._supervise(anyio.CancelScope(), anyio.Event())
    assert reports == reported


class SlowWorker(UnresponsiveWorker):
    """A worker connection that can be canceled before it sends, like a real one."""

    async def send(self, message):
        await anyio.lowlevel.checkpoint()
        await super().send(message)


@pytest.fixture
async def supervisor(monkeypatch):
    """Return a supervisor that is connected to the worker of a secondary replica."""
    context = SimpleNamespace(
        local=SimpleNamespace(can_take_over=False, is_two_node=False, node="n1", **LOCAL),
        cache=SimpleNamespace(groups={}, nodes={}),
        has_leader=lambda: True,
        has_won_takeover=lambda group: False,
        is_overridden=lambda group: False,
    )
    created = WorkerSupervisor(context, "shop")
    settings = control_protocol.Settings("c/shop", "shop", "n1", (), {}, "", "", "", "")
    monkeypatch.setattr(created, "directories", list)
    monkeypatch.setattr(created, "ensure_running", lambda: None)
    monkeypatch.setattr(created, "_build_settings", lambda: settings)
    created._connection, created._sent_settings = SlowWorker(), settings
    created.state = control_protocol.State(Role.RECEIVING)
    return created


async def test_report_is_repeated_until_the_store_has_it(monkeypatch, supervisor):
    """A survivor that yields gets a store that knows only its replica from before the split."""
    context, reports = supervisor._context, []
    directory = pb.ReplicatedDirectory(status={"copies": {"n1": {"directory": {"life": "before the split"}}}})

    def report(ref, status, since):
        reports.append(status.directory.life)
        if len(reports) == 2:
            directory.status.copies["n1"].CopyFrom(status)

    context.local.can_take_over, context.reporter = True, SimpleNamespace(set_replica_status=report)
    context.cache.groups["shop"] = pb.Group(
        status={"assignment": {"node": "n2", "epoch": 3}, "directories": {"epoch": 3}}
    )
    monkeypatch.setattr(supervisor, "directories", lambda: [directory])
    supervisor._last_report = 0.0, pb.CopyStatus(directory={"life": "now"})
    with anyio.fail_after(10 * RETRY_SECONDS):
        await supervisor._repeat_report()
    assert reports == ["now", "now"]


async def test_new_directory_is_in_the_disk_cache_before_its_worker_starts(monkeypatch, supervisor):
    """Otherwise a boot after a power loss would leave the new replica writable."""
    steps, paths = [], ["/srv/a"]

    async def start_worker(*_):
        steps.append("start")
        raise WorkerGone("the worker has ended")

    supervisor._context.save_objects = AsyncMock(side_effect=lambda: steps.append("save"))
    supervisor._context.base_cgroup = Cgroup(Path("/nonexistent"))
    monkeypatch.setattr(worker_supervisor, "start_worker", start_worker)
    monkeypatch.setattr(supervisor, "directories", lambda: [pb.ReplicatedDirectory(spec={"path": p}) for p in paths])
    for added in ((), (), ("/srv/b",)):
        paths += added
        with pytest.raises(WorkerGone):
            await supervisor._run_session()
    assert steps == ["save", "start", "start", "save", "start"]


BROKEN = control_protocol.State(Role.IDLE, trouble="no disk", is_broken=True)


@pytest.mark.parametrize(
    ("state", "record", "outcome"),
    [
        pytest.param(BROKEN, {"permitted": "n2"}, "fails", id="rebooted standby"),
        pytest.param(BROKEN, {"members": {"n1": "old", "n2": "new"}}, "fails", id="running standby"),
        pytest.param(
            control_protocol.State(Role.RECEIVING, "new", trouble="no disk"), {"permitted": "n2"}, "fails", id="blank"
        ),
        pytest.param(BROKEN, {"members": {"n1": "old"}}, "waits", id="outdated standby"),
        pytest.param(
            control_protocol.State(Role.IDLE, trouble="inspecting"), {"permitted": "n2"}, "waits", id="inspection"
        ),
        pytest.param(BROKEN, {"permitted": "n2", "kept": True}, "advises", id="pair"),
    ],
)
async def test_unusable_replica_fails_the_start_only_if_another_may_serve(
    monkeypatch, supervisor, state, record, outcome
):
    record = {"writer": "n1", "members": {"n1": "old", "n2": "old"}, **record}
    supervisor._context.cache.groups["shop"] = pb.Group(status={"directories": record})
    directory = pb.ReplicatedDirectory(status={"copies": {"n2": {"directory": {"life": "new"}}}})
    monkeypatch.setattr(supervisor._requests, "_directories", lambda: [directory])
    supervisor._context.cache.level = 1
    supervisor.state, supervisor.error = state, state.trouble
    reason, messages, began = "", [], anyio.current_time()
    with anyio.move_on_after(60):
        reason = await supervisor.serve("files", 1, lambda _, message: messages.append(message))
    assert reason == ("no disk" if outcome == "fails" else "")
    assert anyio.current_time() - began >= worker_supervisor.UNUSABLE_SECONDS, "the disk may be mounted late"
    is_advised = any(has_message(message, "agent_directory.forced_failover_advice") for message in messages)
    assert is_advised == (outcome == "advises")


@pytest.mark.parametrize(
    ("working", "other_work", "seconds"), [(0, "", 60), (200, "", 260), (200, "resync", 60), (200, "container", 60)]
)
async def test_stop_times_out_only_without_progress(monkeypatch, supervisor, working, other_work, seconds):
    began, reports = anyio.current_time(), []

    async def probe(_):
        return "working" if anyio.current_time() - began < working else ""

    monkeypatch.setattr(DiskProbe, "__call__", probe)
    supervisor._context.base_cgroup = Cgroup(Path("unused"))
    supervisor._kill_worker = supervisor._release_directories = AsyncMock()
    nodes = {"n2": control_protocol.PeerStatus(joining=other_work == "resync")}
    supervisor.state = control_protocol.State(Role.ENDING, nodes=nodes, has_lingering_mount=other_work == "container")
    await supervisor.close("files", force=False, on_progress=reports.append)
    assert anyio.current_time() - began == pytest.approx(seconds, abs=3)
    assert bool(reports) == (seconds > 60)


@pytest.mark.parametrize(("successor", "seconds"), [("n2", 260), ("n3", 60)])
async def test_slow_replica_extends_a_stop_only_if_the_group_moves_there(monkeypatch, supervisor, successor, seconds):
    began, reports = anyio.current_time(), []

    async def probe(_):
        replica = control_protocol.PeerStatus(True, progress=min(200, int(anyio.current_time() - began)))
        supervisor.state = control_protocol.State(Role.ENDING, nodes={"n2": replica})
        return ""

    monkeypatch.setattr(DiskProbe, "__call__", probe)
    monkeypatch.setattr(message_conversion, "find_async_nodes", lambda *_: ())
    supervisor._context.base_cgroup = Cgroup(Path("unused"))
    supervisor._context.cache.groups["shop"] = pb.Group(status={"assignment": {"node": successor}})
    supervisor._kill_worker = supervisor._release_directories = AsyncMock()
    await supervisor.close("files", force=False, on_progress=reports.append)
    assert anyio.current_time() - began == pytest.approx(seconds, abs=3)
    assert has_message(reports[-1], "agent_directory.replica_writing", node="n2")


async def test_stop_names_what_it_waits_for_and_gets_no_more_time_for_that(monkeypatch, supervisor):
    began, reports, waits = anyio.current_time(), [], []
    monkeypatch.setattr(DiskProbe, "__call__", AsyncMock(return_value=""))
    supervisor._context.base_cgroup = Cgroup(Path("unused"))
    supervisor._kill_worker = supervisor._release_directories = AsyncMock()
    supervisor.state = control_protocol.State(Role.ENDING, stop_wait="waiting for n2")
    await supervisor.close("files", force=False, on_progress=reports.append, on_wait=waits.append)
    assert anyio.current_time() - began == pytest.approx(worker_supervisor.STOP_TIMEOUT_SECONDS, abs=3)
    assert (reports, set(waits)) == ([], {"waiting for n2"})


async def test_stop_does_not_wait_for_a_start_that_waits_for_the_other_node(supervisor):
    began = anyio.current_time()
    supervisor._context.base_cgroup = Cgroup(Path("unused"))
    supervisor._kill_worker, supervisor._release_directories = AsyncMock(), AsyncMock()
    supervisor.state, supervisor._requests.wait_reason = control_protocol.State(Role.BEGINNING), "waiting for n2"
    await supervisor.close("files", force=False)
    assert anyio.current_time() == pytest.approx(began, abs=1)
    supervisor._kill_worker.assert_awaited_once()


async def test_worker_is_promoted_after_a_spec_change_has_canceled_the_first_order(supervisor):
    with anyio.CancelScope() as scope:
        scope.cancel()
        await supervisor.serve("files", 1, lambda state, error: None)
    with anyio.move_on_after(60):
        await supervisor.serve("files", 1, lambda state, error: None)
    assert [type(message) for message in supervisor._connection.received] == [control_protocol.Promote]


@pytest.mark.parametrize(("operation", "is_flushing", "seconds"), [("op", True, 20), ("op", False, 0), ("", True, 0)])
async def test_only_a_requested_move_waits_for_the_flush(supervisor, operation, is_flushing, seconds):
    supervisor._context.cache.groups["shop"] = pb.Group(status={"assignment": {"node": "n2", "operation": operation}})
    supervisor.state, supervisor._spare = control_protocol.State(Role.WRITING, is_flushing=is_flushing), AsyncMock()
    began = anyio.current_time()
    for _ in range(2):  # Each directory of the group asks.
        await supervisor.prepare_handover()
    assert anyio.current_time() - began == pytest.approx(seconds, abs=0.1)


@pytest.mark.parametrize(("operation", "loading", "seconds"), [("op", 5, 5), ("op", 50, 20), ("", 5, 2)])
async def test_requested_move_waits_longer_for_the_next_worker(supervisor, operation, loading, seconds):
    supervisor._context.cache.groups["shop"] = pb.Group(status={"assignment": {"node": "n2", "operation": operation}})
    began = anyio.current_time()
    supervisor._spare = SimpleNamespace(load=lambda: anyio.sleep_until(began + loading))
    await supervisor.prepare_handover()
    assert anyio.current_time() - began == pytest.approx(seconds, abs=0.1)


@pytest.mark.parametrize(
    ("group", "leader_uptime", "seconds"),
    [
        (pb.Group(status={"assignment": {"node": "n2", "operation": "op"}}), 2, 4),
        (pb.Group(status={"assignment": {"node": "n2", "operation": "op"}}), 60, 0),
        (pb.Group(status={"assignment": {"node": "n2", "operation": "op"}}), 0, 0),
        (pb.Group(status={"assignment": {"node": "n2"}}), 2, 0),
        (pb.Group(status={"assignment": {"operation": "op"}}), 2, 0),
    ],
    ids=["new leader", "old leader", "no leader", "failover", "stop"],
)
async def test_service_runs_while_a_requested_move_waits_for_a_new_leader(supervisor, group, leader_uptime, seconds):
    context, began = supervisor._context, anyio.current_time()
    context.cache.groups["shop"], context.local.can_take_over, supervisor._spare = group, True, AsyncMock()
    context.leader_uptime = lambda: leader_uptime and leader_uptime + anyio.current_time() - began
    context.has_leader = lambda: bool(leader_uptime)
    await supervisor.prepare_handover()
    assert anyio.current_time() - began == pytest.approx(seconds, abs=0.1)


@pytest.mark.parametrize(("shutting_down", "departing"), [((), ()), (("n2",), ("n2",)), (("n1", "n2"), ())])
def test_nodes_that_shut_down_together_keep_replicating(shutting_down, departing):
    nodes = {name: pb.Node(status={"shutdown_boot_id": "boot" * (name in shutting_down)}) for name in ("n1", "n2")}
    assert find_departing_nodes(SimpleNamespace(nodes=nodes), "n1") == departing


async def test_probe_that_was_canceled_before_it_was_sent_is_sent_again(supervisor):
    probe, connection, settings = LivenessProbe(), supervisor._connection, supervisor._sent_settings
    with anyio.CancelScope() as scope:
        scope.cancel()
        await probe.check(connection, settings)
    await anyio.sleep(60)
    assert (await probe.check(connection, settings), connection.received) == ("", [settings])


@pytest.mark.parametrize(
    ("has_advanced", "is_waiting", "limit"), [(True, True, 610), (True, False, 10), (False, True, 10)]
)
async def test_silent_worker_gets_more_time_only_if_it_waits_for_a_working_disk(
    monkeypatch, supervisor, has_advanced, is_waiting, limit
):
    monkeypatch.setattr(DiskProgress, "has_advanced", lambda *_: has_advanced)
    probe, began = LivenessProbe(lambda: is_waiting), anyio.current_time()
    for _ in range(200):
        if await probe.check(supervisor._connection, supervisor._sent_settings):
            break
        await anyio.sleep(5)
    assert limit <= anyio.current_time() - began <= limit + 5


async def test_report_is_repeated_unchanged_until_the_other_node_has_become_the_primary(monkeypatch):
    reports, group = [], pb.Group()
    group.status.assignment.node, group.status.assignment.epoch = "n1", 2
    group.status.directories.members["n2"], group.status.directories.epoch = "life", 1
    async with anyio.create_task_group() as tasks:
        context = SimpleNamespace(
            local=SimpleNamespace(can_take_over=True, node="n2", **LOCAL),
            cache=SimpleNamespace(groups={"shop": group}, level=1),
            reporter=SimpleNamespace(set_replica_status=lambda *report: reports.append(str(report))),
            tasks=tasks,
        )
        supervisor = WorkerSupervisor(context, "shop")
        directory = pb.ReplicatedDirectory(status={"copies": {"n2": {"directory": {"life": "life"}}}})
        monkeypatch.setattr(supervisor, "directories", lambda: [directory])
        supervisor.state, supervisor._is_held_stopped = control_protocol.State(Role.RECEIVING, "life"), True
        supervisor._notify_and_report_status()
        supervisor.ensure_running()
        supervisor.ensure_running()
        await anyio.sleep(2.5 * RETRY_SECONDS)
        group.status.directories.epoch = 2
    assert reports == [reports[0]] * 4


@pytest.mark.parametrize("since", [0, 3])
def test_replica_that_is_being_inspected_reports_that_it_has_continued_alone(since):
    metadata = ReplicaMetadata(copies=CopySet({"n2": "life"}, "n2", generation=70), since=since)
    opened = SimpleNamespace(metadata_file=SimpleNamespace(initialized=True, metadata=metadata))
    worker = SimpleNamespace(_opened=opened, _primary=None, _receiver=None, _has_open_failed=False, _error="inspecting")
    worker._work = SimpleNamespace(count=0)
    state = Worker._build_state(worker)
    status = to_replica_status(state, state.trouble, False, {}, 0.0)
    assert (status.state, status.directory.life, status.directory.notes.since) == ("Broken", "", since)
    assert status.directory.HasField("notes") == bool(since)


@pytest.mark.parametrize(("is_busy", "responds"), [(False, False), (True, False), (False, True)])
async def test_worker_is_killed_only_if_it_is_idle_and_does_not_respond(monkeypatch, supervisor, is_busy, responds):
    killed = []

    async def send_settings():
        supervisor._silent_checks *= not responds

    monkeypatch.setattr(Cgroup, "kill", lambda cgroup: killed.append(cgroup))
    monkeypatch.setattr(supervisor, "_is_worker_busy", lambda: is_busy)
    monkeypatch.setattr(supervisor, "_send_settings", send_settings)
    supervisor._context.base_cgroup, supervisor._epoch, supervisor._write_ordered = Cgroup(Path("unused")), 1, True
    async with anyio.create_task_group() as supervisor._context.tasks:
        await supervisor._kill_worker_when_stuck(anyio.move_on_after(300))
    assert (
        bool(killed)
        == has_message(supervisor._end_reason, "agent_directory.worker_hung")
        == (not is_busy and not responds)
    )


@pytest.mark.parametrize("is_frozen", [False, True])
async def test_frozen_worker_does_not_count_as_stuck(supervisor, tmp_path, is_frozen):
    supervisor._context.base_cgroup = Cgroup(tmp_path)
    supervisor.cgroup.mkdir(parents=True)
    (supervisor.cgroup / "cgroup.freeze").write_text(f"{is_frozen:d}\n")
    assert supervisor._is_worker_busy() == is_frozen


@pytest.mark.parametrize(
    ("role", "cores", "responds", "waits_for_disk", "is_killed"),
    [
        pytest.param(Role.WRITING, 1, False, False, True, id="spinning"),
        pytest.param(Role.WRITING, 16, True, False, False, id="busy"),
        pytest.param(Role.WRITING, 0.05, False, False, False, id="starved"),
        pytest.param(Role.WRITING, 1, False, True, False, id="slow disk"),
        pytest.param(Role.ENDING, 1, False, False, False, id="no clients"),
    ],
)
async def test_spinning_primary_is_killed(monkeypatch, supervisor, role, cores, responds, waits_for_disk, is_killed):
    killed = []

    async def send_settings():
        supervisor._silent_cpu_seconds *= not responds

    monkeypatch.setattr(Cgroup, "kill", lambda cgroup: killed.append(cgroup))
    monkeypatch.setattr(supervisor, "_is_worker_busy", lambda: True)
    monkeypatch.setattr(supervisor, "_is_waiting_for_disk", lambda: waits_for_disk)
    monkeypatch.setattr(supervisor, "_read_cpu_seconds", lambda: cores * anyio.current_time())
    monkeypatch.setattr(supervisor, "_send_settings", send_settings)
    monkeypatch.setattr(supervisor, "_notify_and_report_status", lambda: None)
    supervisor._context.base_cgroup, supervisor.state = Cgroup(Path("unused")), control_protocol.State(role)
    async with anyio.create_task_group() as supervisor._context.tasks:
        await supervisor._kill_worker_when_stuck(anyio.move_on_after(30))
    assert bool(killed) == is_killed


@pytest.mark.parametrize(
    ("is_shutdown", "epoch", "role", "stops"),
    [
        (True, 0, Role.RECEIVING, True),
        (False, 0, Role.RECEIVING, False),
        (True, 1, Role.RECEIVING, False),
        (True, 0, Role.WRITING, False),
    ],
)
async def test_secondary_exits_before_a_shutdown_unmounts_its_view(
    monkeypatch, supervisor, is_shutdown, epoch, role, stops
):
    worker = MagicMock(send=AsyncMock())
    worker.messages.side_effect = WorkerGone("exited")
    monkeypatch.setattr(f"{WorkerSupervisor.__module__}.connect", lambda *_: nullcontext(worker))
    monkeypatch.setattr("anyio.to_thread.run_sync", AsyncMock(side_effect=lambda function, **_: function()))
    monkeypatch.setattr("hasys.util.systemd.is_shutting_down", lambda: is_shutdown)
    supervisor._epoch, supervisor.state = epoch, control_protocol.State(role)
    manager = DirectoryReplicaManager(supervisor._context, lambda: None)
    manager._workers["shop"] = supervisor
    await manager.before_agent_exit()
    assert [call.args for call in worker.send.await_args_list] == [(control_protocol.Stop(),)] * stops
    assert supervisor._is_held_stopped == stops


async def test_locked_directory_does_not_hold_back_the_request_that_unlocks_it(monkeypatch, supervisor):
    """A program that creates a file keeps its directory locked until the lost replica has been dropped."""
    unlocked = anyio.Event()

    async def read_mount(function, paths, limiter):
        await unlocked.wait()
        return True if function is mount_points.has_files else {}

    monkeypatch.setattr(anyio.to_thread, "run_sync", read_mount)
    async with anyio.create_task_group() as supervisor._context.tasks:
        with anyio.fail_after(2 * RETRY_SECONDS):
            await supervisor._inspect_contents_and_owners(control_protocol.State(Role.WRITING))
        unlocked.set()
    assert supervisor._has_files


async def test_inspection_takes_none_of_the_shared_threads(supervisor, monkeypatch):
    shared, borrowed = anyio.to_thread.current_default_thread_limiter(), []
    for name in ("has_files", "owner_names"):
        monkeypatch.setattr(mount_points, name, lambda _: borrowed.append(shared.borrowed_tokens))
    await supervisor._inspect_contents_and_owners(control_protocol.State(Role.RECEIVING))
    assert borrowed == [0, 0]
