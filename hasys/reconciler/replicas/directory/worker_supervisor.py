"""Supervise the worker process of one group's replicated directories.

The worker is a secondary while its group runs elsewhere and the primary while the group runs here. Only the worker
touches the files (see :mod:`hasys.directories`). This module starts the worker, tells it about its peers, orders it to
become the primary or to stop, and forwards its requests to the store.
"""

import logging
import math
import os
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.streams.memory import MemoryObjectReceiveStream, MemoryObjectSendStream
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.conversion.records import in_sync_set_of
from hasys.directories import control_protocol
from hasys.directories.control_protocol import Role, Settings, State
from hasys.directories.fuse import mount
from hasys.directories.protocol.pending_writes import MAX_BUSY_DISK_WAIT_SECONDS
from hasys.directories.storage import bypassing_writer_detection, uninstall_cleanup
from hasys.directories.storage.disk_progress import DiskProgress
from hasys.directories.storage.local_replica import mark_replica_unmanaged
from hasys.directories.worker_client import WorkerConnection, WorkerGone, connect, worker_command
from hasys.linux import procfs
from hasys.linux.cgroup import is_frozen
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.in_sync_set import CopySet
from hasys.model.message_codes import SAME
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.replicas.directory import message_conversion
from hasys.reconciler.replicas.directory.message_conversion import DirectoryContext
from hasys.reconciler.replicas.directory.spare_worker import SpareWorker
from hasys.reconciler.replicas.directory.store_requests import StoreRequestHandler
from hasys.reconciler.replicas.interfaces import ReplicaChangedDuringFreeze
from hasys.resources.application.cgroup import REPLICAS_DIR, Cgroup
from hasys.resources.application.output_files import REPLICA_GROUP_PREFIX, pipe_path
from hasys.resources.application.process import CommandSpec, start
from hasys.resources.deadline import Deadline, DiskProbe, ProgressProbe
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql.interfaces import ReplicaStatus
from hasys.resources.replicated_directory import mount_points
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

RETRY_SECONDS = 1.0
"""The delay before a worker that exited is restarted, or before files that are in use are checked again."""
KILL_GRACE_SECONDS = 3.0
"""The time after which processes that still use a directory that is being unmounted are killed."""
ABANDON_SECONDS = 1.0
"""The time after which a killed worker that is still blocked on its disk is abandoned."""
SPARE_WAIT_SECONDS = 2.0
"""The time that a move that nobody has requested waits for the next worker to load."""
STOP_TIMEOUT_SECONDS = 60.0
"""The time without progress after which a worker that is stopping is killed."""
_REPORTED_EVENTS = frozenset(
    {"FilesSetAside", "CopyOutdated", "ProblemResolved", "ReplicaDamaged", "ReplicaModified", "WritesDiverged"}
)
"""The worker events that are recorded as cluster events."""
PROBE_AFTER_SECONDS = 5.0
"""The time without a message after which the worker is probed."""
PROBE_TIMEOUT_SECONDS = 10.0
"""The time that the worker has to respond to a probe."""
STUCK_CHECK_SECONDS, STUCK_CHECKS = 2.0, 9
"""A worker is killed after this many checks in a row have found it silent, although it was not waiting for a disk."""
PRIMARY_SPIN_SECONDS, REPLICA_SPIN_SECONDS = 20.0, 300.0
"""The CPU time after which a silent worker is killed. No client waits for a replica, so it may compute for longer."""
MAX_FREEZE_SECONDS = 0.5
"""The longest time that a freeze may block the primary."""
RESPONSE_TIMEOUT_SECONDS = 5.0
"""The time that a freeze waits for the worker, which does not respond if its disk is slow or its version is older."""
_RESPONSE_KINDS = ("Holds", "GoesOn")
UNUSABLE_SECONDS = 10.0
"""How long a start waits for a replica that cannot be opened. Its disk may be mounted late, or still be in use."""
START_TIMEOUT_SECONDS = 10.0
"""The time that a new worker may take to accept connections."""
WORKER_NAME = "directories"
"""The name of a worker's cgroup and output file, used in place of a resource name."""


class LivenessProbe:
    """Checks that a primary worker is responsive. A worker whose disk has stalled sends nothing."""

    def __init__(self, is_waiting_for_disk: Callable[[], bool] = lambda: False) -> None:
        self._is_waiting_for_disk = is_waiting_for_disk
        self._probed_at: float | None = None
        self._disks: DiskProgress | None = None
        self._progress_at = 0.0

    def on_message(self) -> None:
        """Record that the worker has sent a message."""
        self._probed_at = None

    async def check(self, connection: WorkerConnection, settings: Settings) -> str:
        """Probe the worker, and return an error message if it has not responded in time, otherwise "".

        The probe consists of the worker's current settings, to which the worker responds with its state. The time in
        which the worker waits for a busy disk that makes progress does not count.
        """
        now = anyio.current_time()
        if self._probed_at is None or self._disks is None:
            with suppress(WorkerGone):
                await connection.send(settings)
            self._probed_at = self._progress_at = now  # Only now, because a canceled probe gets no response.
            self._disks = DiskProgress(directory.path for directory in settings.directories)
        if self._disks.has_advanced(now) and self._is_waiting_for_disk():
            self._progress_at = min(now, self._probed_at + MAX_BUSY_DISK_WAIT_SECONDS)
        waited = now - self._progress_at
        return (
            msg(
                "agent_directory.disk_unresponsive",
                "the disk of the directories has not responded for {seconds:.0f} s",
                seconds=waited,
            )
            if waited >= PROBE_TIMEOUT_SECONDS
            else ""
        )


class ReplicaVerification:
    """One byte-by-byte comparison of replicas, from the request until the last result has arrived."""

    def __init__(self, nodes: Collection[str]) -> None:
        """Expect one result for the replica on each of ``nodes``."""
        self._pending = set(nodes)
        self._same: list[str] = []
        self._different: list[str] = []

    def on_message(self, event: control_protocol.Event) -> None:
        """Record the result in a message from the worker. Unrelated messages are ignored."""
        if event.verdict and event.replica in self._pending:
            self._pending.remove(event.replica)
            (self._same if event.verdict == SAME else self._different).append(event.text)

    @property
    def is_done(self) -> bool:
        """Whether every replica has been compared."""
        return not self._pending

    def result(self) -> tuple[bool, str]:
        """Return whether all replicas are identical, and a report that lists the differences first."""
        return not self._different, "\n".join((*self._different, *self._same))


class ReplicaFreezer:
    """Freezes the replica of one worker briefly, so that it can be cloned consistently."""

    def __init__(self) -> None:
        self._responses: MemoryObjectSendStream[control_protocol.Event] | None = None
        """The stream on which a freeze in progress waits for the worker's responses."""

    def on_message(self, message: control_protocol.Event) -> bool:
        """Pass a message from the worker to the freeze in progress, and return whether it concerns freezing."""
        if message.kind in _RESPONSE_KINDS and self._responses is not None:
            self._responses.send_nowait(message)
        return message.kind in _RESPONSE_KINDS

    @asynccontextmanager
    async def freeze(self, connection: WorkerConnection, age: float) -> AsyncIterator[float]:
        """Keep the replica unchanged for the duration of the block, and yield ``age``, the data's age in seconds.

        Raises :class:`ReplicaChangedDuringFreeze` if the replica could not be frozen or did not stay frozen for long
        enough, and ``Refused`` if the worker does not respond.
        """
        sender, receiver = anyio.create_memory_object_stream[control_protocol.Event](math.inf)
        with sender, receiver:
            self._responses = sender
            try:
                await connection.send(control_protocol.Freeze(MAX_FREEZE_SECONDS))
                if (response := await _receive_worker_event(receiver)).kind != "Holds":
                    raise ReplicaChangedDuringFreeze(response.text)
                try:
                    yield age
                finally:
                    await connection.send(control_protocol.Thaw())
                if reason := (await _receive_worker_event(receiver)).text:
                    raise ReplicaChangedDuringFreeze(reason)
            finally:
                self._responses = None


async def _receive_worker_event(receiver: MemoryObjectReceiveStream[control_protocol.Event]) -> control_protocol.Event:
    try:
        with anyio.fail_after(RESPONSE_TIMEOUT_SECONDS):
            return await receiver.receive()
    except TimeoutError:
        raise Refused(msg("agent_directory.worker_unresponsive", "the directory worker does not respond")) from None


def worker_cgroup(context: DirectoryContext, group: str) -> Path:
    """Return the path of the cgroup in which the worker of a group runs."""
    return context.base_cgroup.path / REPLICAS_DIR / group / WORKER_NAME


async def start_worker(
    context: DirectoryContext, group: str, cgroup: Cgroup, paths: Mapping[str, Collection[str]], spare: SpareWorker
) -> None:
    """Start a worker, or activate the spare one, and return when it accepts connections.

    ``paths`` maps each directory to its excluded paths. Raises ``TemporaryError``.
    """
    if cgroup.is_populated():
        raise TemporaryError(
            msg(
                "agent_directory.previous_worker_blocked", "the previous directory worker is still waiting for the disk"
            )
        )
    if writers := await to_thread.run_sync(bypassing_writer_detection.describe_bypassing_writers, paths):
        raise TemporaryError(writers)
    try:
        # The group's own output is removed whenever it leaves this node, but the worker keeps running.
        log_file = context.outputs.ensure_file(f"{REPLICA_GROUP_PREFIX}{group}", WORKER_NAME)
    except OSError as e:
        raise TemporaryError(f"{context.outputs.directory}: {e.strerror}") from None
    if (process := await spare.activate(cgroup)) is None:
        process = await start(CommandSpec(worker_command(context.local.run_dir, group)), cgroup, pipe_path(log_file))
        context.tasks.start_soon(process.wait)
    delay = 0.002
    with anyio.move_on_after(START_TIMEOUT_SECONDS):
        while not process.has_exited():
            try:
                async with connect(context.local.run_dir, group):
                    return
            except WorkerGone:
                await anyio.sleep(delay)
                delay = min(1.5 * delay, 0.02)
    raise TemporaryError(
        msg("agent_directory.worker_start_failed", "the directory worker failed to start; see {path}", path=log_file)
    )


class WorkerSupervisor:
    """Starts, controls and observes the directory worker of one group."""

    def __init__(self, context: DirectoryContext, group: str) -> None:
        self.group = group
        self.state: State | None = None
        """The state that the worker last reported, or None if no worker is running."""
        self.error = ""
        """The worker's current error, or the reason why no worker is running."""
        self._context = context
        self._connection: WorkerConnection | None = None
        self._sent_settings: Settings | None = None
        self._epoch = 0
        """The epoch under which the worker should be the primary, or 0 if it should not be."""
        self._write_ordered = False
        self._is_restarting = False
        """Whether the worker is stopping so that its successor can load a different set of directories."""
        self._is_held_stopped = False
        self._prepares_handover = False
        self._end_reason = ""
        """The reason why the worker is no longer the primary, or ""."""
        self._liveness = LivenessProbe(self._is_waiting_for_disk)
        self._silent_checks, self._silent_cpu_seconds = 0, 0.0
        self._is_handling_message = False
        self._users: set[str] = set()
        self._paths: set[str] = set()
        """The paths at which the worker may have a mount, including directories that have since been deleted."""
        self._recorded_paths: set[str] = set()
        self._saved_paths: set[str] = set()
        self._change_event = anyio.Event()
        self._scope: anyio.CancelScope | None = None
        self._idle = anyio.Event()
        self._idle.set()
        self._last_report: tuple[float, pb.CopyStatus | None] = (0.0, None)
        self._reported_since = Timestamp()
        """The time of the last report. With it, a repetition changes nothing in the store."""
        self._is_repeating_report = False
        self._has_files = False
        self._owners: Mapping[str, str] = {}
        self._inspected: tuple[str, int] = "", 0
        """The role and generation for which ``_has_files`` and ``_owners`` were determined."""
        self._verification = ReplicaVerification(())
        self._freezer = ReplicaFreezer()
        self._spare = SpareWorker(context, group, WORKER_NAME)
        self._requests = StoreRequestHandler(context, group, self.directories, self._has_stopped_writing)

    @property
    def is_in_sync(self) -> bool:
        """Whether the replica was in sync according to its last report."""
        return self._requests.is_in_sync

    @property
    def is_known_to_store(self) -> bool:
        """Whether the store has every change that this node has made to the in-sync set."""
        return self._requests.is_known_to_store(self.state)

    def on_policy_change(self) -> None:
        self._requests.on_policy_change()

    @property
    def cgroup(self) -> Path:
        return worker_cgroup(self._context, self.group)

    # ------------------------------------------------------------ desired state
    def directories(self) -> list[pb.ReplicatedDirectory]:
        """Return the group's replicated directories that are not being deleted, sorted by name."""
        resources = self._context.cache.resources(self.group)
        ordered = [resources[name] for name in sorted(resources)]
        return [
            resource
            for resource in ordered
            if isinstance(resource, pb.ReplicatedDirectory) and not resource.metadata.HasField("deleting")
        ]

    def _has_stopped_writing(self, state: State | None) -> bool:
        is_secondary = state is not None and state.role == Role.RECEIVING
        return not self._epoch and (is_secondary or not Cgroup(self.cgroup).is_alive())

    def ensure_running(self) -> None:
        """Start supervising the worker if necessary, and send it any changed settings."""
        self._requests.reconcile(self.state)
        if not self._is_repeating_report and self._is_report_awaited():
            self._is_repeating_report = True
            self._context.tasks.start_soon(self._repeat_report)
        if self._is_held_stopped:
            return
        if self._idle.is_set():
            self._idle, self._scope = anyio.Event(), anyio.CancelScope()
            self._context.tasks.start_soon(self._supervise, self._scope, self._idle)
        elif self._connection is not None and self._build_settings() != self._sent_settings:
            self._context.tasks.start_soon(self._send_settings)

    def _is_report_awaited(self) -> bool:
        """Return whether the other of two nodes may need a current report to become the primary."""
        local, group = self._context.local, self._context.cache.groups.get(self.group)
        if not local.can_take_over or group is None or not self.directories():
            return False
        stored = (directory.status.copies.get(local.node, pb.CopyStatus()) for directory in self.directories())
        if (last := self._last_report[1]) and last.directory.life not in (each.directory.life for each in stored):
            return True  # A survivor that has yielded has reported only to its own store.
        assignment, record = group.status.assignment, group.status.directories
        is_due = assignment.node not in ("", local.node) and record.epoch < assignment.epoch
        return is_due and not assignment.stopped and local.node in record.members

    async def _repeat_report(self) -> None:
        """Repeat the last report, because a leader trusts only those that it has received itself."""
        try:
            while self._is_report_awaited():
                if (status := self._last_report[1]) is not None:
                    self._queue_report(status)
                await anyio.sleep(RETRY_SECONDS)
        finally:
            self._is_repeating_report = False

    async def suspend_supervision(self) -> None:
        """Stop supervising the worker. It keeps running but is no longer restarted."""
        if self._scope is not None:
            self._scope.cancel()
        await self._idle.wait()

    @property
    def is_secondary(self) -> bool:
        """Whether the worker is supervised and has not been asked to be the primary."""
        return not self._epoch and not self._idle.is_set()

    @asynccontextmanager
    async def hold_stopped(self) -> AsyncIterator[None]:
        """Kill the worker of a secondary replica, and start none during the block. The caller restarts it."""
        self._is_held_stopped = True
        try:
            await self.suspend_supervision()
            await self._kill_worker()
            self.error = ""
            yield
        finally:
            self._is_held_stopped = False

    async def stop_secondary(self) -> None:
        """Let the worker exit if it is a secondary, and start no other. Its read-only views stay."""
        if self._epoch or self.state is None or self.state.role != Role.RECEIVING:
            return
        self._is_held_stopped = True
        await self.suspend_supervision()
        with suppress(WorkerGone):
            async with connect(self._context.local.run_dir, self.group) as connection:
                await connection.send(control_protocol.Stop())
                async for _ in connection.messages():
                    pass

    async def remove(self) -> None:
        """Stop the worker because this node no longer keeps a replica. The files remain."""
        state = self.state
        self._spare.discard()
        await self.suspend_supervision()
        await self._kill_worker()
        self._requests.reconcile(state)
        await self._release_directories()

    async def _release_directories(self) -> None:
        local = self._context.local
        await to_thread.run_sync(mark_replica_unmanaged, local.data_dir, local.run_dir, self.group, sorted(self._paths))
        await to_thread.run_sync(mount_points.revert_to_plain_directories, sorted(self._paths))

    # ------------------------------------------------------------ primary role
    async def serve(self, name: str, epoch: int, on_status: Callable[[State | None, str], None]) -> str:
        """Run the worker as the primary under ``epoch`` for the resource ``name``, and return why that ended.

        The callback receives the worker's state and current problem whenever they may have changed.
        """
        if epoch != self._epoch:
            self._epoch, self._write_ordered, self._end_reason = epoch, False, ""
            self._prepares_handover = False
        self._users.add(name)
        self.ensure_running()
        give_up_at = math.inf
        while not self._end_reason:
            change_event = self._change_event
            await self._promote_worker()
            now = anyio.current_time()
            give_up_at = min(give_up_at, now + UNUSABLE_SECONDS) if self._has_unusable_replica() else math.inf
            if now >= give_up_at and self._requests.may_other_node_start():
                self._end_reason = self.error
                self._notify_and_report_status()
                break
            on_status(
                self.state,
                self.error + (self._requests.advise_forced_failover() if self._has_unusable_replica() else "")
                or self._requests.wait_reason
                or message_conversion.describe_pending_change(self.state, self._sent_settings)
                or message_conversion.describe_unused_write_mode(name, self.directories(), self._sent_settings),
            )
            with anyio.move_on_after(PROBE_AFTER_SECONDS):
                await change_event.wait()
                continue
            await self._abandon_worker_if_hung()
        await to_thread.run_sync(
            mount_points.disconnect, sorted(self._paths)
        )  # Unblock processes so they can be stopped.
        reason, self._epoch = self._end_reason, 0
        return reason

    def _has_unusable_replica(self) -> bool:
        """Return whether the worker cannot open the replica, or has refused to begin on a blank one."""
        state = self.state
        if state is None or not state.trouble:
            return False
        return state.is_broken or (state.role == Role.RECEIVING and state.notes is None and self._write_ordered)

    async def _abandon_worker_if_hung(self) -> None:
        """Give up a worker that hangs, provided that it was killed or that another replica can take over.

        A killed worker keeps its connections open while one of its threads waits for the worker's own mount.
        """
        connection, state = self._connection, self.state
        if (
            connection is not None
            and self._sent_settings is not None
            and state is not None
            and state.role == Role.WRITING
        ):
            reason = await self._liveness.check(connection, self._sent_settings)
            if reason and state.copies is not None and len(state.copies.members) > 1:
                self._end_reason = reason
            elif reason and not Cgroup(self.cgroup).is_alive():
                self._end_reason = msg("agent_directory.worker_exited", "the directory worker exited")

    def _is_waiting_for_disk(self) -> bool:
        """Return whether the worker's event loop is in an uninterruptible sleep."""
        return any(status and status.state == "D" for status in map(procfs.stat, Cgroup(self.cgroup).pids()))

    async def verify_replicas(self) -> tuple[bool, str]:
        """Compare all in-sync replicas byte by byte. Return whether they are identical, and a report."""
        connection, state = self._connection, self.state
        if connection is None or state is None or state.role != Role.WRITING or state.copies is None:
            raise Refused(
                msg(
                    "agent_directory.not_primary",
                    t"{self._context.local.node} is not the primary for the directories of {self.group}",
                )
            )
        others = set(state.copies.members) - {self._context.local.node}
        if not others:
            raise Refused(
                msg(
                    "agent_directory.no_other_in_sync",
                    "no other replica is in sync; 'hasys data status' shows why",
                )
            )
        verification = self._verification = ReplicaVerification(others)
        await connection.send(control_protocol.Verify())
        while not verification.is_done:
            change_event = self._change_event
            await change_event.wait()
            if self._connection is not connection:
                raise Refused(msg("agent_directory.group_moved", "the group moved during the comparison"))
        return verification.result()

    @property
    def is_member(self) -> bool:
        """Whether the store lists this node in the in-sync set."""
        group = self._context.cache.groups.get(self.group)
        return group is not None and self._context.local.node in group.status.directories.members

    def _is_state_outdated(self) -> bool:
        """Return whether the store has the end of a sync, which the worker mentions only in its next report."""
        notes = self.state.notes if self.state else None
        return self.is_member and (notes is None or bool(notes.joining))

    @asynccontextmanager
    async def freeze_replica(self) -> AsyncIterator[float]:
        """Freeze the replica. See :meth:`ReplicaFreezer.freeze`.

        Raises ``Refused`` unless the replica is a consistent secondary.
        """
        notes = (await self.require_consistent_secondary()).notes
        assert notes is not None
        assert self._connection is not None
        age = 0.0 if self.is_member else max(0.0, time.time() - notes.until / 1e9)
        async with self._freezer.freeze(self._connection, age) as frozen_age:
            yield frozen_age

    async def require_consistent_secondary(self) -> State:
        """Return the worker's state. Raises ``Refused`` unless the replica is a consistent secondary."""
        with anyio.move_on_after(RESPONSE_TIMEOUT_SECONDS):
            while self._is_state_outdated():
                await self._change_event.wait()
        state, connection, node = self.state, self._connection, self._context.local.node
        if connection is None or state is None or state.notes is None or state.role != Role.RECEIVING:
            raise Refused(
                msg(
                    "agent_directory.no_secondary",
                    t"{node} has no secondary replica of the directories of {self.group}",
                )
            )
        if state.notes.joining or not (self.is_member or state.notes.until):
            raise Refused(
                msg(
                    "agent_directory.replica_incomplete",
                    t"the replica on {node} is incomplete; 'hasys data status' shows what it is waiting for",
                )
            )
        return state

    @staticmethod
    def is_serving(path: str) -> bool:
        """Return whether the worker's file system is mounted at ``path``."""
        return path in mount.mount_points(path)

    def get_status_for_monitors(self) -> ReplicaStatus:
        """Return the replica's status in the form that monitors use for database replicas."""
        group = self._context.cache.groups.get(self.group)
        members = group.status.directories.members if group is not None else {}
        return message_conversion.to_monitor_status(self.state, self.error, members, self._context.local.node)

    async def _promote_worker(self) -> None:
        """Order the worker to become the primary, at most once per epoch."""
        state, connection = self.state, self._connection
        if not self._epoch or self._write_ordered or state is None or connection is None:
            return
        if state.role == Role.RECEIVING and state.directories not in ((), self._build_settings().directories):
            self._is_restarting = True  # The next worker loads the directories from the manifest.
            await self._request_stop(connection)
        elif state.role == Role.RECEIVING:
            group = self._context.cache.groups.get(self.group)
            record = in_sync_set_of(group.status.directories) if group is not None else CopySet()
            context, has_won = self._context, self._context.has_won_takeover(self.group)
            is_overridden = context.is_overridden(self.group) and not has_won
            lost_nodes = message_conversion.find_lost_nodes(context.cache, context.local.node)
            if has_won:  # There is no leader that could have marked the other node as lost.
                lost_nodes = tuple(context.cache.nodes.keys() - {context.local.node})
            order = control_protocol.Promote(
                record, self._epoch, is_overridden, lost_nodes, context.local.is_two_node, has_won
            )
            if order.is_blocked_by_external_change(context.local.node, state.notes):
                self._end_reason = state.trouble or msg(
                    "agent_directory.modified_externally", "the replica on this node was modified outside hasys"
                )
                self._notify_and_report_status()
                return
            self._write_ordered, is_sent = True, False
            try:
                with suppress(WorkerGone):
                    await connection.send(order)
                    is_sent = True
            finally:
                if not is_sent:  # A change of the spec cancels the caller, and the next driver must repeat the order.
                    self._write_ordered = False
        elif state.role != Role.IDLE:
            self._write_ordered = True  # A previous agent gave the order.
        elif state.trouble and any(map(self.is_serving, self._paths)):
            # A worker died while no agent was running, and processes keep its mount busy until the group restarts.
            self._end_reason = state.trouble
            self._notify_and_report_status()

    async def _request_stop(self, connection: WorkerConnection) -> None:
        target = message_conversion.find_final_batch_target(self._context.local.node, self._context.cache, self.group)
        with suppress(WorkerGone):
            await connection.send(control_protocol.Stop(target))

    async def prepare_handover(self) -> None:
        """Flush the replicas and load the next worker while the service still runs, if the group is moving away.

        Only a requested move waits for the flush, and it leaves most of the group's stop timeout to the service. It
        also waits until the in-sync set may be given back, because the other node cannot start before that.
        """
        group = self._context.cache.groups.get(self.group)
        if group is None or group.status.assignment.node in ("", self._context.local.node) or self._prepares_handover:
            return
        self._prepares_handover = True
        deadline = anyio.current_time() + duration_field_seconds(group.spec.failover, "stop_timeout") / 6
        node = self._context.cache.nodes.get(self._context.local.node, pb.Node())
        is_requested = group.status.assignment.operation or node.spec.drained or node.status.shutdown_boot_id
        with anyio.move_on_after(SPARE_WAIT_SECONDS) as load:
            await self._send_settings()
            await self._spare.load()
        with anyio.CancelScope(deadline=deadline):
            if is_requested and load.cancelled_caught and not self._end_reason:
                await self._spare.load()
            while is_requested and self.state is not None and self.state.is_flushing and not self._end_reason:
                await self._change_event.wait()
            if is_requested and not self._end_reason and self._context.has_leader():
                await self._requests.wait_for_takeover_report()

    async def close(
        self,
        name: str,
        *,
        force: bool,
        on_progress: Callable[[str], None] = lambda _: None,
        on_wait: Callable[[str], None] = lambda _: None,
    ) -> None:
        """Release the directory of the resource ``name``, and stop the worker when the last one is released.

        ``on_wait`` receives what the stop waits for while it makes no progress.
        Raises ``TemporaryError`` with the names of the processes that still use a directory.
        """
        self._users.discard(name)
        if self._users and not force:
            return
        if not force and not self._end_reason:
            self.ensure_running()  # A newly started agent has not connected to the worker yet.
            with anyio.move_on_after(RETRY_SECONDS):
                while self._connection is None and Cgroup(self.cgroup).is_alive():
                    await self._change_event.wait()
            probe = self._create_stop_probe(on_progress, on_wait)
            async with Deadline(STOP_TIMEOUT_SECONDS, probe, on_progress) as deadline:
                await self._stop_gracefully(deadline)
        await self.suspend_supervision()
        await self._kill_worker()
        self._epoch, self._prepares_handover = 0, False
        if not self.directories():
            await self._release_directories()

    def _create_stop_probe(self, on_progress: Callable[[str], None], on_wait: Callable[[str], None]) -> ProgressProbe:
        """Return a probe for the final checkpoint or batch, on this node and on the one to which the group moves.

        Resyncs, verifications and the requests of programs do not count, because they would hide a stop that hangs.
        No other replica is worth a longer outage. Its progress only keeps the leader from giving up before this node.
        """
        disk_probe = DiskProbe(Cgroup(self.cgroup))
        verifications: list[control_protocol.VerificationStatus] = []
        counters: dict[str, int] = {}

        async def probe() -> str:
            nonlocal verifications
            progress = await disk_probe()
            if self.state is None or self.state.has_lingering_mount:
                return ""
            nodes = self.state.nodes.values()
            earlier, verifications = verifications, [node.verification for node in nodes if node.verification]
            if verifications != earlier or any(node.joining for node in nodes):
                progress = ""
            wait = self.state.stop_wait
            for name, node in self.state.nodes.items():
                if node.progress > counters.get(name, 0):
                    counters[name] = node.progress
                    text = msg("agent_directory.replica_writing", "{node} is writing the last changes", node=name)
                    if self._is_successor(name):
                        progress = text
                    elif node.in_step:
                        on_progress(text)
                        wait = ""
            if wait and not progress:
                on_wait(wait)
            return progress

        return probe

    def _is_successor(self, node: str) -> bool:
        cache = self._context.cache
        remote = message_conversion.find_final_batch_target(self._context.local.node, cache, self.group)
        return node in (remote, cache.groups.get(self.group, pb.Group()).status.assignment.node)

    async def _stop_gracefully(self, deadline: Deadline) -> None:
        """Ask the worker to stop and wait for it, killing the processes that keep its mounts busy for too long."""
        started_at, paths = anyio.current_time(), sorted(self._paths)
        while self._connection is not None and deadline.remaining > 0:
            if self.state is not None and self.state.role == Role.BEGINNING and self._requests.wait_reason:
                break  # The start waits for the other node. Nothing was mounted, so there is nothing to flush.
            if self._scope is not None and self.state is not None and self.state.role != Role.ENDING:
                await self._request_stop(self._connection)
            with anyio.move_on_after(0.2):
                await self._change_event.wait()
            if self.state is not None and self.state.role != Role.ENDING and self.state.trouble:
                is_overdue = anyio.current_time() > started_at + KILL_GRACE_SECONDS
                users = await to_thread.run_sync(mount_points.describe_or_kill_mount_users, paths, is_overdue)
                if anyio.current_time() > started_at + 2 * KILL_GRACE_SECONDS:
                    if users:
                        raise TemporaryError(msg("agent_directory.in_use", "in use by {processes}", processes=users))
                    break  # The kernel holds the mount, e.g. for NFS clients. The caller aborts it.

    async def _kill_worker(self) -> None:
        """Kill the worker. Its FUSE connections are aborted first, because blocked processes cannot be killed."""
        self._paths.update(directory.spec.path for directory in self.directories())
        await to_thread.run_sync(mount_points.abort_and_unmount, sorted(self._paths))
        await Cgroup(self.cgroup).destroy(allow_hung_after=ABANDON_SECONDS)

    # ------------------------------------------------------------ supervision
    async def _supervise(self, scope: anyio.CancelScope, done: anyio.Event) -> None:
        """Keep a worker running and connected for as long as the group has replicated directories."""
        try:
            with scope:
                while self.directories():
                    try:
                        await self._run_session()
                    except HasysError as e:
                        if not (isinstance(e, WorkerGone) and self._is_exit_expected()):
                            self.error = str(e)
                    except Exception as e:  # Do not affect the other groups on this node.
                        log.exception("%s: unexpected error while supervising the directory worker", self.group)
                        self.error = msg(
                            "agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e
                        )
                    self._on_exit()
                    await anyio.sleep(0 if self._is_restarting else RETRY_SECONDS)
                    self._is_restarting = False
        finally:
            self._connection = self.state = None
            self._notify_and_report_status()
            done.set()

    def _is_exit_expected(self) -> bool:
        return self._is_restarting or (self.state is not None and self.state.role == Role.ENDING)

    async def _run_session(self) -> None:
        """Start a worker if none is running, connect to it, and handle its messages until it exits."""
        if not Cgroup(self.cgroup).is_alive():
            paths = {directory.spec.path: tuple(directory.spec.exclude) for directory in self.directories()}
            if not paths.keys() <= self._saved_paths:  # A boot protects only the directories in the disk cache.
                await self._context.save_objects()
                self._saved_paths = set(paths)
            await start_worker(self._context, self.group, Cgroup(self.cgroup), paths, self._spare)
        connection = connect(self._context.local.run_dir, self.group)
        async with connection as self._connection:
            await self._send_settings()
            watch = anyio.CancelScope()
            self._context.tasks.start_soon(self._kill_worker_when_stuck, watch)
            try:
                async for message in self._connection.messages():
                    self._silent_checks, self._silent_cpu_seconds, self._is_handling_message = 0, 0.0, True
                    await self._on_message(message)
                    self._is_handling_message = False
            finally:
                self._is_handling_message = False
                watch.cancel()

    async def _kill_worker_when_stuck(self, scope: anyio.CancelScope) -> None:
        """Kill a worker that is stopped, deadlocked or spinning. Unlike with a hung disk, a new worker helps.

        Checks are counted instead of seconds, so that a stall of the whole machine does not count.
        """
        self._silent_checks, self._silent_cpu_seconds = 0, 0.0
        with scope:
            while self._silent_checks < STUCK_CHECKS and not self._is_worker_spinning():
                cpu_seconds = self._read_cpu_seconds()
                await anyio.sleep(STUCK_CHECK_SECONDS)
                self._count_silent_cpu_time(self._read_cpu_seconds() - cpu_seconds)
                if self._is_handling_message or self._sent_settings is None or self._is_worker_busy():
                    self._silent_checks = 0
                    continue
                self._silent_checks += 1
                if self._silent_checks == STUCK_CHECKS // 2:
                    self._context.tasks.start_soon(self._send_settings)  # The worker responds with its state.
            reason = msg("agent_directory.worker_hung", "the directory worker stopped responding and was killed")
            log.warning("%s: %s", self.group, reason)
            if self._epoch and self._write_ordered:
                self._end_reason = reason
            Cgroup(self.cgroup).kill()
            self._notify_and_report_status()

    def _read_cpu_seconds(self) -> float:
        ticks = sum(status.cpu_ticks for status in map(procfs.stat, Cgroup(self.cgroup).pids()) if status)
        return ticks / os.sysconf("SC_CLK_TCK")

    def _count_silent_cpu_time(self, seconds: float) -> None:
        """Count CPU time instead of elapsed time, so that a worker on an overloaded machine is not killed."""
        if self._is_handling_message or self._sent_settings is None or self._is_waiting_for_disk():
            self._silent_cpu_seconds = 0.0
            return
        before = self._silent_cpu_seconds
        self._silent_cpu_seconds += min(max(seconds, 0.0), STUCK_CHECK_SECONDS)  # Several busy threads count as one.
        if before < PROBE_AFTER_SECONDS <= self._silent_cpu_seconds:
            self._context.tasks.start_soon(self._send_settings)

    def _is_worker_spinning(self) -> bool:
        is_primary = self.state is not None and self.state.role == Role.WRITING
        return self._silent_cpu_seconds >= (PRIMARY_SPIN_SECONDS if is_primary else REPLICA_SPIN_SECONDS)

    def _is_worker_busy(self) -> bool:
        """Return whether any thread of the worker is running or waits for a disk, or the guard has frozen it."""
        if is_frozen(self.cgroup):
            return True
        threads = (path for pid in Cgroup(self.cgroup).pids() for path in Path(f"/proc/{pid}/task").glob("*"))
        with suppress(OSError):  # The worker has just exited.
            return any(status and status.state in "RD" for status in (procfs.stat(int(t.name)) for t in threads))
        return True

    def _build_settings(self) -> Settings:
        settings = message_conversion.build_worker_settings(
            self._context.local, self._context.cache, self.group, self.directories()
        )
        group = self._context.cache.groups.get(self.group, pb.Group())
        settings, status = replace(settings, has_backups=bool(group.spec.backup.repository)), group.status
        expects_primary = bool(status.assignment.node) and status.directories.epoch < status.assignment.epoch
        return replace(settings, prepares_handover=self._prepares_handover, expects_primary=expects_primary)

    async def _send_settings(self) -> None:
        settings, connection = self._build_settings(), self._connection
        if connection is None or not settings.directories:
            return
        self._sent_settings = settings
        self._paths.update(directory.path for directory in settings.directories)
        with suppress(WorkerGone):
            await connection.send(settings)
        if self._paths != self._recorded_paths:
            self._recorded_paths = set(self._paths)
            with suppress(OSError):  # Only a removal of hasys needs the record.
                await to_thread.run_sync(
                    uninstall_cleanup.record_mount_paths, self._context.local.run_dir, self.group, self._recorded_paths
                )

    def _on_exit(self) -> None:
        if self._epoch and self._write_ordered and not self._end_reason:
            self._end_reason = self.error or msg("agent_directory.worker_exited", "the directory worker exited")
        self._connection, self.state, self._sent_settings = None, None, None
        self._notify_and_report_status()

    # ------------------------------------------------------------ messages from the worker
    async def _on_message(self, message: control_protocol.ToAgent) -> None:
        self._liveness.on_message()
        match message:
            case control_protocol.State():
                self.state, self.error = message, message.trouble
                await self._release_removed_directories(message)
                await self._restart_without_removed_directories(message)
                await self._inspect_contents_and_owners(message)
                self._requests.reconcile(message)
                await self._promote_worker()
                self._notify_and_report_status()
            case control_protocol.StoreRequest():
                self._context.tasks.start_soon(self._answer_store_request, message)
            case control_protocol.Event():
                if not self._freezer.on_message(message):
                    log.info("%s: %s: %s", self.group, message.kind, message.text)
                self._verification.on_message(message)
                self._notify_and_report_status()
                if message.kind in _REPORTED_EVENTS and not message.is_expected and (directories := self.directories()):
                    self._context.reporter.record_event(message.kind, ref_of(directories[0]), 0, message.text)
                if message.kind == "DirectoriesEnded":
                    self.error = message.text
                    if self._epoch and self._write_ordered:  # A thread blocked on the disk can keep the process alive.
                        self._end_reason = message.text
                        self._notify_and_report_status()

    async def _release_removed_directories(self, state: State) -> None:
        """Turn directories that are no longer part of the replica back into ordinary directories."""
        removed = (
            self._paths - {directory.path for directory in state.directories} if state.role == Role.RECEIVING else set()
        )
        removed -= {directory.spec.path for directory in self.directories()}
        if removed and state.directories:
            self._paths -= removed
            await to_thread.run_sync(mount_points.revert_to_plain_directories, sorted(removed))

    async def _restart_without_removed_directories(self, state: State) -> None:
        """Restart the worker of a stopped group if it holds a removed directory, which would stay read-only.

        While the group runs, the primary may still replicate that directory, so the worker must keep it.
        """
        group, connection = self._context.cache.groups.get(self.group), self._connection
        if state.role != Role.RECEIVING or connection is None or group is None or not group.status.assignment.stopped:
            return
        configured = {directory.spec.path for directory in self.directories()}
        if configured and not self._is_restarting and any(item.path not in configured for item in state.directories):
            self._is_restarting = True
            await self._request_stop(connection)

    async def _inspect_contents_and_owners(self, state: State) -> None:
        """Check whether the directories contain files and who owns them, if the role or generation has changed."""
        key = state.role, state.notes.copies.generation if state.notes is not None else 0
        if state.role == Role.IDLE or key == self._inspected:
            return
        self._inspected, done = key, anyio.Event()
        excluded = {directory.spec.path: tuple(directory.spec.exclude) for directory in self.directories()}

        async def inspect() -> None:
            # On a mount that hangs, each new generation would take another of the threads that all groups share.
            limiter = anyio.CapacityLimiter(1)
            has_files = await to_thread.run_sync(mount_points.has_files, excluded, limiter=limiter)
            owners = await to_thread.run_sync(mount_points.owner_names, list(excluded), limiter=limiter)
            if key == self._inspected:
                self._has_files, self._owners = has_files, owners
            done.set()

        if state.role not in (Role.WRITING, Role.ENDING):
            await inspect()
            return
        # A program's change locks its directory, and may be waiting for a request that follows this message.
        self._context.tasks.start_soon(inspect)
        with anyio.move_on_after(RETRY_SECONDS):
            await done.wait()

    async def _answer_store_request(self, query: control_protocol.StoreRequest) -> None:
        answer = await self._requests.handle(query, self.state, self._epoch)
        connection = self._connection
        if connection is not None:
            with suppress(WorkerGone):
                await connection.send(answer)

    def _notify_and_report_status(self) -> None:
        """Wake all waiters and report the replica's status to the store if it has changed."""
        change_event, self._change_event = self._change_event, anyio.Event()
        change_event.set()
        if (self.state is None or not self.state.life) and not self.error:
            return  # A new worker is starting, and the replica has not changed.
        status = message_conversion.to_replica_status(
            self.state, self.error, self._has_files, self._owners, time.time(), self._context.cache.level
        )
        status.directory.shutdown_boot_id = self._context.local.shutdown_boot_id
        reported_at, last_status = self._last_report
        now = anyio.current_time()
        if last_status is not None and (
            status == last_status
            or (
                now < reported_at + message_conversion.METRICS_INTERVAL_SECONDS
                and message_conversion.is_equal_except_metrics(status, last_status)
            )
        ):
            return
        self._last_report = now, status
        self._reported_since.GetCurrentTime()
        self._queue_report(status)

    def _queue_report(self, status: pb.CopyStatus) -> None:
        loaded = {directory.name for directory in self.state.directories} if self.state is not None else set()
        for directory in self.directories():
            if loaded and directory.metadata.name not in loaded:
                continue  # The worker loads this directory when the group next starts.
            status_copy = pb.CopyStatus()
            status_copy.CopyFrom(status)
            self._context.reporter.set_replica_status(ref_of(directory), status_copy, self._reported_since)
