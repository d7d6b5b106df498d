"""The worker: the only process that accesses a group's replica on this node.

A worker starts as a receiver and may be told once to become the primary. It exits when it stops being the primary, so
no process serves two incarnations. If the agent dies, the worker continues in its current role.
"""

import socket
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from hasys.directories import control_protocol, native
from hasys.directories.control_protocol import Role, Settings, State, ToWorker
from hasys.directories.fs import deleted_files
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.paths import clone_socket_path, control_socket_path, handoff_socket_path
from hasys.directories.protocol.receiver import Receiver
from hasys.directories.protocol.storage_interfaces import SpoolDamagedError
from hasys.directories.protocol.wire import Malformed
from hasys.directories.storage import resync_backup_quarantine_indexer, standby_read_only_mount
from hasys.directories.storage.disk_progress import DiskProgress
from hasys.directories.storage.disk_queue import DiskQueueLimiter
from hasys.directories.storage.divergence_hold import DivergenceHold
from hasys.directories.storage.file_access_by_id import DISK_FAILURE_ERRNOS
from hasys.directories.storage.local_replica import OpenReplica, ReplicaLostError
from hasys.directories.storage.mount_watcher import MountWatcher
from hasys.directories.storage.offline_change_scan import Finding
from hasys.directories.storage.scratch_layers import OfferedDirectory, ScratchLayers
from hasys.directories.storage.sole_writer_tracking import InspectionResult
from hasys.directories.storage.spool_file import SpoolFile
from hasys.directories.storage.whole_copy import WholeCopy
from hasys.directories.worker.agent_channel import AgentChannel, bind_private_socket
from hasys.directories.worker.clone_server import CloneServer
from hasys.directories.worker.exclusion_overrides import (
    ExclusionsByDirectory,
    exclusions_of,
    has_other_exclusions,
    save_overrides,
    take_overrides,
    with_exclusions,
)
from hasys.directories.worker.first_copy import FirstCopy
from hasys.directories.worker.peer_connections import ConnectError, KeepaliveSender, TlsLink, accept
from hasys.directories.worker.primary_role import PrimaryRole
from hasys.directories.worker.receiver_background import ReceiverBackground
from hasys.directories.worker.replicated_id_file import ReplicatedIdFile
from hasys.directories.worker.tls_socket import FastPathHooks, TlsSocket
from hasys.directories.worker.work_progress import WorkProgress
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.replica_divergence import describe_divergence

OPEN_RETRY_SECONDS = 1.0
"""The delay before a replica that could not be opened is tried again."""
REPORT_INTERVAL_SECONDS = 1.0
"""The interval at which the worker checks whether its status has changed."""
REGISTER_RETRY_SECONDS = 30.0
"""The delay before a failed update of the quarantine index is retried."""
SLOW_INSPECTION_SECONDS = 2.0
"""After this time, the status shows that the replica is being inspected."""
HANDOVER_SECONDS, AFTER_HANDOVER_SECONDS = 60.0, 3.0
"""How long the disk's queue is kept short at most before a new primary has begun, and then until its first writes."""


class Worker:
    """The worker of one group. It runs until :meth:`run` returns the exit status."""

    def __init__(self, run_dir: Path, group: str) -> None:
        """Create the worker and its sockets. The caller must hold the group's lock."""
        self._run_dir = run_dir
        self._scratch_layers = ScratchLayers(run_dir)
        self._loop = EventLoop()
        self._agent = AgentChannel(self._loop, control_socket_path(run_dir, group), self._on_agent_message)
        self._handoff_socket = bind_private_socket(handoff_socket_path(run_dir, group), socket.SOCK_DGRAM)
        self._loop.watch(self._handoff_socket.fileno(), lambda _: self._on_connection_handoff())
        self._settings: Settings | None = None
        self._opened: OpenReplica | None = None
        self._receiver: Receiver | None = None
        self._first_copy: FirstCopy | None = None
        self._background: ReceiverBackground | None = None
        self._clones: CloneServer | None = None
        self._divergence_hold = DivergenceHold(self._loop)
        self._whole_copy = WholeCopy(self._loop, self._report_no_whole_copy)
        self._is_batch_step_scheduled = False
        self._primary: PrimaryRole | None = None
        self._queue_limiter: DiskQueueLimiter | None = None
        self._work = WorkProgress(lambda _: False)
        self._is_opening = False
        """Whether the first attempt to inspect the replica and read its spool is running. Retries are no progress."""
        self._keepalives: KeepaliveSender | None = None
        self._error = ""
        self._has_open_failed = False
        """Whether the last attempt to open the replica has failed."""
        self._is_path_missing = False
        self._reported_damage: set[str] = set()
        self._finding: Finding | None = None
        self._configured_directories: tuple[control_protocol.Directory, ...] = ()
        """The directories in the latest settings. The open replica may have others."""
        self._exclusion_overrides = take_overrides(run_dir, group)
        self._replicated_id_file = ReplicatedIdFile(run_dir, group)
        self._layout_mismatch = False
        """Whether the primary has other directories than this replica."""
        self._mount_watcher = MountWatcher(self._loop, self._check_read_only_views)
        self._deferred_start: control_protocol.Promote | None = None
        """A request to become the primary that has to wait until a batch has been applied."""
        self._frozen = False
        """Whether a ``Freeze`` was in effect until the agent's next message."""
        self._last_state: State | None = None
        self._exit_status = 0
        self._exiting = False
        if native.DISABLED_REASON:
            log(f"the fast path is disabled: {native.DISABLED_REASON}")
        self._tick()

    def run(self) -> int:
        """Run the event loop, and return the exit status. The status is 0 after a graceful shutdown."""
        self._loop.run()
        if self._opened is not None and not self._exit_status:
            self._opened.write_tracker.record_last_write()
        if self._opened is not None:
            self._opened.serial_file.finish()
        return self._exit_status

    # ------------------------------------------------------------ agent
    def _on_agent_message(self, message: ToWorker) -> None:
        if self._frozen:
            self._frozen = False
            self._agent.send(
                control_protocol.Event(
                    "GoesOn",
                    ""
                    if isinstance(message, control_protocol.Thaw)
                    else msg("directory_freeze.group_changed", "the group changed in the meantime"),
                )
            )
        match message:
            case control_protocol.Settings():
                self._configure(message)
            case control_protocol.Promote():
                self._become_primary(message)
            case control_protocol.StoreReply():
                self._agent.on_response(message)
            case control_protocol.Verify() if self._primary is not None:
                self._primary.start_verification()
            case control_protocol.Freeze():
                self._freeze_for_clone(message.seconds)
            case control_protocol.Stop(handover_node):
                self._shut_down(handover_node)
        self._report_state()

    def _freeze_for_clone(self, seconds: float) -> None:
        """Block until the agent's next message, so that the replica can be cloned.

        The primary waits in the meantime. Keepalives continue, because another thread sends them.
        """
        if self._background is not None:
            self._background.wait_for_truncation()
        if self._receiver is None or self._primary is not None or self._receiver.stop_reason:
            self._agent.send(
                control_protocol.Event(
                    "GoesOn", msg("directory_freeze.not_secondary", "the replica is not following a primary")
                )
            )
            return
        if self._receiver.async_receiver is not None and self._receiver.async_receiver.is_applying:
            self._agent.send(
                control_protocol.Event(
                    "GoesOn", msg("directory_freeze.applying_batch", "the replica is applying a batch")
                )
            )
            return
        self._agent.send(control_protocol.Event("Holds", ""))
        if self._agent.wait_and_check_unresponsive(seconds):
            self._agent.send(
                control_protocol.Event(
                    "GoesOn", msg("directory_freeze.timed_out", t"cloning took more than {seconds:g} s")
                )
            )
        else:
            self._frozen = True

    def _find_clone_obstacle(self) -> str:
        """Return why the files are not in a state that a power loss on the primary could have left, or ""."""
        receiver, background = self._receiver, self._background
        assert receiver is not None
        assert background is not None
        if self._primary is not None:
            return ""
        if receiver.async_receiver is not None and receiver.async_receiver.is_applying:
            return msg("directory_freeze.applying_batch", "the replica is applying a batch")
        metadata = receiver.replica.metadata_store.metadata
        if receiver.stop_reason or metadata.joining or metadata.modified:
            return msg("directory_freeze.not_secondary", "the replica is not following a primary")
        return msg("directory_freeze.truncating", "a large file is being truncated") if background.is_truncating else ""

    def _check_clones(self) -> None:
        if self._clones is not None and self._settings is not None and self._last_state is not None:
            has_standby = any(peer.in_step for peer in self._last_state.nodes.values())
            self._clones.keeper.tick(has_backups=self._settings.has_backups, is_spare=has_standby)

    def _tick(self) -> None:
        if self._receiver is not None and self._receiver.async_receiver is not None:
            self._receiver.async_receiver.retry_failed_batch()
            self._schedule_batch_step()
            self._record_lag(in_background=True)
        if self._first_copy is not None:
            self._first_copy.update()
        self._sample_progress()
        self._report_state()
        self._check_clones()
        self._loop.call_later(REPORT_INTERVAL_SECONDS, self._tick)

    def _sample_progress(self) -> None:
        if self._receiver is not None:
            if self._work.sample(time.monotonic(), self._receiver.count_work_steps()):
                self._receiver.report_progress()
        elif self._opened is not None and self._is_opening:
            self._work.sample(time.monotonic(), self._opened.write_tracker.examined)

    def _record_lag(self, *, in_background: bool = False) -> None:
        """Record how far the replica lags. If the other site is lost, no other node may be left to report that."""
        opened, async_receiver = self._opened, self._receiver.async_receiver if self._receiver is not None else None
        if opened is not None and async_receiver is not None and not async_receiver.is_applying:
            opened.record_lag(in_background=in_background)

    def _schedule_batch_step(self) -> None:
        if not self._is_batch_step_scheduled:
            self._is_batch_step_scheduled = True
            self._loop.call_soon(self._apply_batch)

    def _apply_batch(self) -> None:
        """Apply a batch from another site step by step, and then carry out a deferred start."""
        receiver, self._is_batch_step_scheduled = self._receiver, False
        if receiver is None or receiver.async_receiver is None or self._primary is not None or receiver.stop_reason:
            return
        if receiver.run_batch_step():
            self._schedule_batch_step()
        elif self._deferred_start is not None and not receiver.async_receiver.is_applying:
            request, self._deferred_start = self._deferred_start, None
            self._become_primary(request)

    def _report_state(self) -> None:
        """Send the status to the agent if it has changed since the last report."""
        state = replace(self._build_state(), records_changes=self._clones is not None)
        # In every role: the leader compares the replicas while one is being inspected, or waits to become the primary.
        if (opened := self._opened) is not None:
            state = replace(state, checkpoint=opened.checkpoint_at_open.hex(), counts=opened.log.counts_at_open)
        if state != self._last_state:
            self._last_state = state
            self._agent.send(state)

    def _build_state(self) -> State:
        opened, primary = self._opened, self._primary
        metadata = opened.metadata_file.metadata if opened is not None and opened.metadata_file.initialized else None
        if opened is None or self._receiver is None:
            # The inspection can take minutes, and no other node may start unaware that this one has continued alone.
            notes = metadata if metadata and metadata.since else None
            return State(
                Role.IDLE,
                notes=notes,
                trouble=self._error,
                progress=self._work.count,
                is_broken=self._has_open_failed,
                is_path_missing=self._has_open_failed and self._is_path_missing,
            )
        directories = opened.settings.directories
        if primary is None:
            apply_error = self._receiver.async_receiver.apply_error if self._receiver.async_receiver else ""
            error = self._error or (
                apply_error
                and msg(
                    "directory_replica.batch_waiting",
                    "the last batch from the other site is not applied yet: {error}",
                    error=apply_error,
                )
            )
            if metadata is not None and metadata.modified and not metadata.joining:
                error = error or _describe_modified_replica(opened.settings, self._finding)
            error = error or self._whole_copy.describe() or self._divergence_hold.describe()
            state = State(Role.RECEIVING, opened.replica.incarnation, metadata, error, directories=directories)
            return state if self._deferred_start is None else replace(state, progress=self._work.count)
        in_sync_set, nodes = primary.status()
        error, record_count = self._error or primary.error, primary.intent_log_record_count()
        return State(
            primary.role,
            opened.replica.incarnation,
            metadata,
            error,
            in_sync_set,
            nodes,
            directories,
            record_count,
            primary.write_back,
            is_flushing=primary.is_flushing,
            has_lingering_mount=primary.has_lingering_mount,
            stop_wait=primary.stop_wait,
        )

    # ------------------------------------------------------------ replica
    def _configure(self, settings: Settings) -> None:
        """Apply settings from the agent. Each new agent sends them again, even if they are unchanged."""
        is_first, self._last_state = self._settings is None, None
        self._configured_directories = settings.directories
        if self._opened is not None:  # only the next worker can open other directories
            self._opened.virtual_root.set_configured_directories(directory.name for directory in settings.directories)
            settings = replace(settings, directories=self._opened.settings.directories)
        else:
            settings = replace(settings, directories=with_exclusions(settings.directories, self._exclusion_overrides))
        previous, self._settings = self._settings, settings
        if previous is not None and previous.expects_primary != settings.expects_primary:
            self._limit_disk_queue(settings)
        self._agent.resend_requests()
        if is_first:  # Otherwise the replica is open, or a retry is scheduled and will use these settings.
            self._open_replica()
        elif self._primary is not None:
            configured = exclusions_of(self._configured_directories)
            self._primary.has_outdated_exclusions = has_other_exclusions(settings.directories, configured)
            self._primary.configure(settings)
        elif self._receiver is not None:
            self._apply_standby_visibility()
        self._exit_if_layout_changed()

    def _limit_disk_queue(self, settings: Settings) -> None:
        if self._opened is not None:
            self._queue_limiter = self._queue_limiter or self._opened.create_queue_limiter()
            self._queue_limiter.run_for(HANDOVER_SECONDS if settings.expects_primary else AFTER_HANDOVER_SECONDS)

    def _apply_standby_visibility(self) -> None:
        """Hide or show the files of a secondary replica as configured. The read-only view stays mounted throughout."""
        opened = self._opened
        if opened is None or self._settings is None:
            return
        hidden = {directory.path: directory.hidden for directory in self._configured_directories}
        directories = tuple(replace(d, hidden=hidden.get(d.path, d.hidden)) for d in opened.settings.directories)
        changed = [directory for directory in directories if directory not in opened.settings.directories]
        if not changed:
            return
        self._check_read_only_views()  # Otherwise the new mounts would conceal that a view had been lost.
        if self._exiting:
            return
        self._scratch_layers.withdraw(opened.settings.group)
        opened.settings = replace(opened.settings, directories=directories)
        self._settings = replace(self._settings, directories=directories)
        for directory in changed:
            with suppress(OSError):  # The check below reports the view as lost.
                standby_read_only_mount.unmount(directory.path, keep_view=True)
                standby_read_only_mount.mount_view(directory.path, directory.hidden)
        self._offer_scratch_layers(opened.settings)
        self._check_read_only_views()

    def _offer_scratch_layers(self, settings: Settings) -> None:
        offered = (OfferedDirectory(settings.group, d.name, d.path, d.hidden) for d in settings.directories)
        self._scratch_layers.offer(settings.group, offered)

    def _on_layout_mismatch(self) -> None:
        self._layout_mismatch = True
        self._loop.call_soon(self._exit_if_layout_changed)

    def _exit_if_layout_changed(self) -> None:
        """Exit if both the primary and the settings list other directories than this worker has opened.

        The next worker then opens the new list.
        """
        opened = self._opened
        if (
            self._layout_mismatch
            and self._primary is None
            and opened is not None
            and with_exclusions(opened.settings.directories, exclusions_of(self._configured_directories))
            != self._configured_directories
        ):
            self._shut_down()

    def _open_replica(self) -> None:
        """Open the replica, and keep retrying until that succeeds."""
        settings = self._settings
        if self._receiver is not None or settings is None:
            return
        try:
            if self._opened is None:
                self._scratch_layers.withdraw(settings.group)
                self._opened = OpenReplica(
                    settings,
                    self._loop,
                    self._run_dir,
                    self._on_disk_failed,
                    self._on_layout_mismatch,
                    lambda text: self._loop.call_soon(partial(self._report_damage, text)),  # Threads read spools.
                )
                self._opened.serial_file.follow(self._opened.confirmed_serials)
                self._has_open_failed = False
                self._limit_disk_queue(settings)  # After a switchover, all writes wait for this new worker.
                self._work = WorkProgress(DiskProgress(entry.path for entry in settings.directories).has_advanced)
                self._is_opening = True
            for directory in settings.directories:
                standby_read_only_mount.mount_view(directory.path, directory.hidden)
        except (Refused, OSError) as e:
            self._retry_opening_replica(e)
            return
        self._offer_scratch_layers(settings)
        self._mount_watcher.start()
        opened = self._opened
        if opened.write_tracker.needs_external_change_scan:
            self._loop.call_later(SLOW_INSPECTION_SECONDS, self._report_change_scan_running)
            self._run_open_step_in_thread(
                opened.write_tracker.inspect, partial(self._on_external_change_scan_done, opened)
            )
        else:
            self._on_external_change_scan_done(opened, InspectionResult())

    def _retry_opening_replica(self, error: Refused | OSError) -> None:
        assert self._settings is not None
        self._is_opening, self._has_open_failed = False, True
        self._is_path_missing = isinstance(error, standby_read_only_mount.PathMissing)
        if isinstance(error, ReplicaLostError):
            self._report_damage(str(error))
        paths = ", ".join(directory.path for directory in self._settings.directories)
        self._error = (
            str(error)
            if isinstance(error, Refused)
            else msg(
                "directory_replica.disk_error",
                "disk error in {names}: {error}",
                names=paths,
                error=_describe_disk_error(error),
            )
        )
        self._loop.call_later(OPEN_RETRY_SECONDS, self._open_replica)

    def _report_damage(self, text: str) -> None:
        if text not in self._reported_damage:  # Every attempt to open the replica finds it again.
            self._reported_damage.add(text)
            self._agent.send(control_protocol.Event("ReplicaDamaged", text))

    def _run_open_step_in_thread[T](self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """Run one step of opening the replica in a thread. If it fails, opening the replica is retried."""

        def attempt() -> Callable[[], None]:
            try:
                return partial(on_done, job())
            except (Refused, OSError) as e:
                return partial(self._retry_opening_replica, e)

        self._loop.run_in_thread(attempt, lambda proceed: None if self._exiting else proceed())

    def _report_change_scan_running(self, shown: str = "") -> None:
        """Keep the progress of the inspection in the status, until it ends or an error replaces the ``shown`` text."""
        if self._opened is not None and self._receiver is None and self._error == shown:
            self._error = concat(
                msg("directory_replica.scanning", "hasys is checking whether files changed while it was not running"),
                msg(
                    "directory_replica.scan_progress",
                    " ({count} entries so far)",
                    count=self._opened.write_tracker.examined,
                ),
            )
            self._report_state()
            self._loop.call_later(SLOW_INSPECTION_SECONDS, partial(self._report_change_scan_running, self._error))

    def _on_external_change_scan_done(self, opened: OpenReplica, result: InspectionResult) -> None:
        """Durably record any change by another program that the scan of the replica found, and then continue.

        Only then may the watermark, the time up to which changes count as made by hasys, pass that change.
        """
        resume = partial(self._run_open_step_in_thread, opened.write_tracker.resume, lambda _: self._open_spool(opened))
        self._finding = result.finding
        # After a group was deleted, its files are meant to be ordinary ones.
        if result.finding is not None and not opened.metadata_file.metadata.released:
            self._agent.send(control_protocol.Event("ReplicaModified", str(result.finding)))
        try:
            return opened.record_inspection(result, resume)
        except OSError as e:
            return self._retry_opening_replica(e)

    def _open_spool(self, opened: OpenReplica) -> None:
        spool = opened.incoming_spool()

        def read_batch() -> None:
            with suppress(OSError, Malformed, SpoolDamagedError):  # The receiver reads it again and gets the error.
                spool.last_message()

        self._run_open_step_in_thread(read_batch, lambda _: self._start_receiving(opened, spool))

    def _start_receiving(self, opened: OpenReplica, spool: SpoolFile) -> None:
        self._check_read_only_views()  # The view may have disappeared during the inspection.
        if self._exiting:
            return
        opened.write_tracker.record_read_only_mount_active()
        if not native.DISABLED_REASON and isinstance(self._loop.syncs, native.extension.Syncs):
            opened.enable_selective_sync(self._loop.syncs.count_failures)
        self._error = ""
        self._first_copy = FirstCopy(opened.metadata_file)
        self._receiver = Receiver(opened.replica, self._on_incarnation_ended, spool)
        self._receiver.replicated_id = self._replicated_id_file.id
        background = self._background = ReceiverBackground(self._loop, opened.disks.values(), self._on_disk_failed)
        self._receiver.prefetch, self._receiver.release_located = background.prefetch, background.release
        self._receiver.start_truncation, self._receiver.call_soon = background.start_truncation, self._loop.call_soon
        if self._receiver.async_receiver is not None:
            self._receiver.async_receiver.schedule_step = self._schedule_batch_step
        self._receiver.on_backup = self._on_resync_backup_created
        self._receiver.on_verification_state = opened.verification_file.store
        self._receiver.on_divergence = self._report_divergence
        self._receiver.on_acknowledged_alone = partial(self._on_acknowledged_alone, opened)
        self._receiver.keep_whole = partial(self._keep_whole, opened)
        self._receiver.on_primary_exclusions = partial(self._exit_if_exclusions_differ, opened.settings)
        for name, disk in opened.disks.items():
            disk.excluded_file_backup.on_created = partial(self._on_excluded_files_backed_up, name)
        path = clone_socket_path(self._run_dir, opened.settings.group)
        self._clones = CloneServer(self._loop, path, opened, self._agent, self._find_clone_obstacle)
        deleted_files.last_resorts.append(self._clones.keeper.reclaim_space)
        self._keepalives = KeepaliveSender(opened.settings.loss_timeout, opened.stall_detectors())
        self._record_lag()
        self._index_quarantined_backups()
        self._apply_standby_visibility()  # The setting may have changed while the replica was being opened.
        self._report_state()

    def _index_quarantined_backups(self) -> None:
        if self._opened is not None:
            register = partial(
                resync_backup_quarantine_indexer.register_backups,
                self._opened.settings,
                self._opened.root_descriptors,
                self._first_copy.backups if self._first_copy is not None else (),
            )
            self._loop.run_in_thread(register, self._on_backups_indexed)

    def _on_backups_indexed(self, error: str) -> None:
        if error:
            log(f"quarantined files are not indexed, or not separated from the replica, yet: {error}")
            self._loop.call_later(REGISTER_RETRY_SECONDS, self._index_quarantined_backups)

    def _on_acknowledged_alone(self, opened: OpenReplica, since: int) -> None:
        self._divergence_hold.start(opened.settings, opened.metadata_file.metadata.copies, since)

    def _keep_whole(self, opened: OpenReplica, is_ahead: bool, on_done: Callable[[], None]) -> None:
        if is_ahead:
            self._whole_copy.start(opened.settings, opened.metadata_file.metadata.copies)
        self._whole_copy.call_when_idle(partial(self._divergence_hold.call_when_released, on_done))

    def _report_no_whole_copy(self, problem: str) -> None:
        self._agent.send(control_protocol.Event("WritesDiverged", problem))

    def _report_divergence(self, primary: str) -> None:
        self._agent.send(control_protocol.Event("WritesDiverged", describe_divergence(primary)))

    def _on_resync_backup_created(self, backups: Sequence[str]) -> None:
        """Report and register the backups in which a resync has preserved files that only this replica had."""
        opened = self._opened
        paths = {item.name: item.path for item in opened.settings.directories} if opened is not None else {}
        resolved = [(paths.get(name, name), backup) for name, _, backup in (item.partition("/") for item in backups)]
        places = ", ".join(f"{path}/{backup}" for path, backup in resolved)
        note = self._receiver.lost_bits.take_report() if self._receiver is not None else ""
        is_first = self._first_copy is not None and self._first_copy.claim(Path(*parts) for parts in resolved)
        text = concat(places, note) if note else places
        self._agent.send(control_protocol.Event("FilesSetAside", text, is_expected=is_first and not note))
        self._index_quarantined_backups()

    def _on_excluded_files_backed_up(self, directory: str, backup: str) -> None:
        self._on_resync_backup_created([f"{directory}/{backup}"])

    def _check_read_only_views(self) -> None:
        """Fail a secondary replica whose read-only view is gone, because other programs may have written to it."""
        if self._primary is not None or self._opened is None or self._exiting:
            return
        directories = self._opened.settings.directories
        if broken := [
            directory
            for directory in directories
            if not standby_read_only_mount.is_view_intact(directory.path, directory.hidden)
        ]:
            self._opened.mark_possibly_modified()
            for directory in broken:
                with suppress(OSError):  # the next worker reports the problem
                    standby_read_only_mount.restore_view(directory.path, directory.hidden)
            paths = ", ".join(directory.path for directory in broken)
            reason = msg(
                "directory_replica.view_lost",
                "{names} was unmounted or made writable, so other programs may have changed it; all files "
                "will be compared",
                names=paths,
            )
            if self._receiver is not None:
                self._receiver.on_failed(reason)
            else:
                self._on_incarnation_ended(reason)

    def _on_disk_failed(self, reason: str) -> None:
        """End the incarnation after a disk failure, which may have lost data that was not written back."""
        if self._opened is not None:
            self._opened.incarnation.end()
        if self._primary is not None:
            self._primary.on_failed(reason)
        elif self._receiver is not None and not self._receiver.stop_reason:
            self._receiver.on_failed(reason)
        else:
            self._on_incarnation_ended(reason)

    def _on_incarnation_ended(self, reason: str) -> None:
        """Exit because the incarnation has ended. The next worker starts a new one."""
        if self._primary is None:
            self._exit(1, msg("directory_replica.failed", t"the replica on this node has failed: {reason}"))

    # ------------------------------------------------------------ connections from a primary
    def _on_connection_handoff(self) -> None:
        _, descriptors, _, _ = socket.recv_fds(self._handoff_socket, 16, 1)
        for descriptor in descriptors:
            sock = socket.socket(fileno=descriptor)
            settings = self._settings
            if settings is None or self._receiver is None or self._receiver.stop_reason:
                sock.close()
            else:
                self._loop.run_in_thread(partial(_handshake, sock, settings), self._on_handshake_done)

    def _on_handshake_done(self, result: TlsSocket | str) -> None:
        receiver = self._receiver
        if isinstance(result, str):
            log(f"refused a connection: {result}")
        elif receiver is None or receiver.stop_reason:
            result.close()
        else:
            assert self._opened is not None
            files = tuple((disk.tree.ids, disk.unsynced_files, disk.tree) for disk in self._opened.disks.values())
            hooks = FastPathHooks(files, receiver.fast_path_session)
            link = TlsLink(
                self._loop, result, receiver.on_message, receiver.on_idle, self._on_disconnected, hooks=hooks
            )
            if self._keepalives is not None:
                self._keepalives.links = (*(existing for existing in self._keepalives.links if existing.open), link)
            receiver.on_connected(link)

    def _exit_if_exclusions_differ(self, opened: Settings, announced: ExclusionsByDirectory) -> None:
        """Exit if the primary has other exclusions than this worker, so that the next worker loads them.

        A primary that announces none has those of the manifest.
        """
        if has_other_exclusions(opened.directories, {**exclusions_of(self._configured_directories), **announced}):
            try:
                save_overrides(self._run_dir, opened.group, announced)
            except OSError as error:
                log(f"cannot save the primary's exclusions: {error}")
            self._shut_down()

    def _on_disconnected(self, link: TlsLink, reason: str) -> None:
        if self._receiver is not None:
            self._receiver.on_disconnected(link)

    # ------------------------------------------------------------ primary role
    def _become_primary(self, request: control_protocol.Promote) -> None:
        opened, receiver = self._opened, self._receiver
        if opened is None or receiver is None or self._primary is not None:
            return  # the status says why
        if not opened.metadata_file.initialized and request.copies.members.get(opened.replica.node):
            self._error = msg(
                "directory_replica.missing",
                "the cluster has a replica recorded for this node, but none was found; mount its disk",
            )
            return
        if request.is_blocked_by_external_change(opened.replica.node, opened.metadata_file.metadata):
            return  # the status says why
        if receiver.async_receiver is not None and receiver.async_receiver.is_applying:
            self._deferred_start = request
            return
        receiver.stop(msg("directory_replica.primary_replaced", t"{opened.replica.node} is now the primary"))
        if self._exiting:  # The receiver's last change has failed the replica.
            return
        self._whole_copy.cancel()
        receiver.back_up_staged_objects()
        opened.prepare_promotion()
        assert self._settings is not None
        self._scratch_layers.withdraw(self._settings.group)
        self._primary = PrimaryRole(
            self._settings, opened, self._loop, self._agent, self._exit, self._report_state, self._replicated_id_file
        )
        if self._clones is not None:
            self._clones.on_promoted(self._primary.stream)
        self._primary.begin(request)

    def _shut_down(self, handover_node: str = "") -> None:
        if self._clones is not None:
            self._clones.disconnect_all()
        if self._primary is not None:
            self._primary.shut_down(handover_node)
        else:
            if self._receiver is not None:
                self._receiver.stop(msg("directory_worker.stopping", "the directory worker is stopping"))
            self._exit(0, "")

    def _exit(self, status: int, reason: str) -> None:
        """Make the process exit after this event loop iteration."""
        if self._exiting:
            return
        self._exiting, self._exit_status = True, status
        self._whole_copy.cancel()
        if reason:
            log(reason)
            self._agent.send(
                control_protocol.Event("DirectoriesEnded", reason, self._settings.node if self._settings else "")
            )
        self._loop.stop()


def _handshake(sock: socket.socket, settings: Settings) -> TlsSocket | str:
    """Accept a connection from a permitted node, or return the error message. This runs in a thread."""
    try:
        return accept(sock, settings, [node for node, peer in settings.peers.items() if peer.may_write])
    except ConnectError as e:
        return str(e)


def _describe_modified_replica(settings: Settings, finding: Finding | None) -> str:
    """Explain why a modified replica does not serve."""
    return msg(
        "directory_replica.modified",
        "{cause}; the replica is resynced when the group runs on another node, or run 'hasys failover "
        "{group} --force --accept-loss --to {node}' to use these files",
        cause=finding
        or msg("directory_replica.files_changed_offline", "files changed while hasys did not protect them"),
        group=settings.group,
        node=settings.node,
    )


def _describe_disk_error(error: OSError) -> str:
    """Describe a disk error, with the remedy if the disk has failed."""
    remedy = (
        msg("directory_replica.fsck_advice", "; unmount the disk, check it with fsck, and mount it again")
        if error.errno in DISK_FAILURE_ERRNOS
        else ""
    )
    return concat(error.strerror, remedy)


def log(text: str) -> None:
    """Write a line to the worker's log."""
    sys.stderr.write(f"{time.strftime('%H:%M:%S')} {text}\n")
    sys.stderr.flush()
