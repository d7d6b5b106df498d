"""The worker's primary role: mount the group's directories and replicate them to every other node."""

import errno
import os
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from hasys.directories.control_protocol import Event, Peer, PeerStatus, Promote, Role, Settings
from hasys.directories.fs.filesystem import FuseFileSystem
from hasys.directories.fuse import mount
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.protocol.connected_replica_state import PeerState, ReplicationLimits
from hasys.directories.protocol.messages import Alive, ExclusionsInUse, ToPrimary
from hasys.directories.protocol.primary import Primary
from hasys.directories.protocol.replica_set import ReplicaEvent
from hasys.directories.protocol.wire import pack
from hasys.directories.storage import standby_read_only_mount
from hasys.directories.storage.disk_progress import DiskProgress
from hasys.directories.storage.file_access_by_id import DISK_ERROR_PREFIX
from hasys.directories.storage.local_replica import OpenReplica
from hasys.directories.storage.spool_file import SpoolFile
from hasys.directories.worker.agent_channel import AgentChannel
from hasys.directories.worker.exclusion_overrides import exclusions_of
from hasys.directories.worker.peer_connections import ConnectError, TlsLink, dial
from hasys.directories.worker.replicated_id_file import ReplicatedIdFile
from hasys.directories.worker.resync_progress import ResyncProgress, TreeSize, estimate_tree_size
from hasys.directories.worker.tls_socket import FastPathHooks, TlsSocket
from hasys.directories.worker.verification_schedule import VerificationSchedule
from hasys.model.coded_messages import concat, msg
from hasys.model.in_sync_set import RESYNCING, CopySet
from hasys.model.message_codes import SAME
from hasys.model.timing import format_seconds

OUTDATED_SECONDS = 600.0
"""An event is raised when the last consistent state of a replica at another site is this old."""
TICK_SECONDS = 0.25
APP_TIME_FACTOR = 2
"""A busy application gets this many times as much of the worker's time as resyncs do."""
IDLE_STEPS_SECONDS = 0.001
"""While the application changes nothing, steps follow each other for this long, so that their messages share a send."""
MIN_REDIAL_SECONDS, MAX_REDIAL_SECONDS = 0.01, 2.0
REDIAL_GROWTH = 1.3
"""The delay grows slowly, because after a switchover all writes wait for the previous primary's next worker."""


class PrimaryRole:
    """Runs the primary, from the agent's request to start until the process exits."""

    def __init__(
        self,
        settings: Settings,
        opened: OpenReplica,
        loop: EventLoop,
        agent: AgentChannel,
        exit_process: Callable[[int, str], None],
        on_state_changed: Callable[[], None],
        replicated_id_file: ReplicatedIdFile,
    ) -> None:
        """Create the role. ``exit_process`` ends the process, and ``on_state_changed`` reports the status to the
        agent.
        """
        self.settings = settings
        self.role = Role.BEGINNING
        self.error = ""
        self.is_flushing = False
        self._is_stopping = False
        self._stop_progress = Counter[str]()
        """How often each replica has reported progress during the stop."""
        self.has_outdated_exclusions = False
        """Whether the manifest has other exclusions than this primary."""
        self._opened = opened
        self._loop = loop
        self._agent = agent
        self._exit = exit_process
        self._on_state_changed = on_state_changed
        self._replicated_id_file = replicated_id_file
        nodes, limits = (settings.node, *settings.peers), _replication_limits(settings)
        self._primary = Primary(
            opened.replica,
            agent,
            nodes,
            os.urandom,
            self._exit_without_replying,
            self._on_replica_event,
            limits,
            time.time_ns,
        )
        self.stream = self._primary.stream
        self._primary.set_step_scheduler(partial(loop.call_soon, self._run_background_step))
        self._disks = DiskProgress(directory.path for directory in opened.settings.directories)
        self._spools: dict[str, SpoolFile] = {}
        """The spools for the replicas at another site, by node."""
        self._configure_async_replicas()
        self._primary.set_departing_nodes(settings.departing)
        self._handover_node = ""
        self._outdated: set[str] = set()
        """The remote replicas that have been reported as outdated."""
        self._started_at = time.time()
        self._file_systems: dict[str, FuseFileSystem] = {}
        """The mounts, by the name of the directory."""
        self._links: dict[str, TlsLink] = {}
        self._redial_delays: dict[str, float] = {}
        self._lossy_connections: dict[str, int] = {}
        """How many connections to each node have ended in packet loss since it was last unreachable.

        Each one makes the next attempt start with another address. A network that loses only large packets would
        otherwise accept every new connection.
        """
        self._work_scheduled = False
        self._last_change = 0, 0.0
        """The number of changes that the application has made, and the time at which that number last changed."""
        self._verifications = VerificationSchedule(self._primary, opened.verification_file, self._measure_size)
        self._membership_since: dict[str, tuple[bool, float]] = {}
        self._connection_errors: dict[str, str] = {}
        self._progress: dict[str, ResyncProgress] = {}

    def configure(self, settings: Settings) -> None:
        """Apply new settings, in which nodes may have been added, removed or moved."""
        previous, self.settings = self.settings, settings
        self._primary.configure((settings.node, *settings.peers), _replication_limits(settings))
        self._configure_async_replicas()
        self._primary.set_departing_nodes(settings.departing)
        for name in self.write_back:  # The kernel's cache stays in use until the unmount.
            self._file_systems[name].connection.replies_early = name in settings.write_back
        for node in previous.peers.keys() - settings.peers.keys():
            if node in self._links:
                self._links[node].close(msg("directory_worker.node_removed", "the node no longer belongs to the group"))
                self._primary.on_disconnected(node, self._links[node])
            self._primary.mark_node_dead(node)
        if self.role == Role.WRITING:
            for node in settings.peers.keys() - previous.peers.keys():
                self._dial(node, settings.peers[node])
            if settings.prepares_handover and not previous.prepares_handover:
                self.is_flushing = True
                self._primary.prepare_stop(self._on_handover_prepared)

    def _on_handover_prepared(self) -> None:
        self.is_flushing = False
        self._on_state_changed()

    @property
    def write_back(self) -> tuple[str, ...]:
        """The names of the directories that are mounted in write-back mode."""
        return tuple(name for name, file_system in self._file_systems.items() if file_system.connection.write_back)

    @property
    def has_lingering_mount(self) -> bool:
        """See :attr:`hasys.directories.control_protocol.State.has_lingering_mount`."""
        return self._is_stopping and any(item.connection.fd >= 0 for item in self._file_systems.values())

    @property
    def stop_wait(self) -> str:
        """See :attr:`hasys.directories.control_protocol.State.stop_wait`."""
        return self._primary.describe_stop_wait() if self.role == Role.ENDING else ""

    def _configure_async_replicas(self) -> None:
        remote = {node for node, peer in self.settings.peers.items() if peer.far}
        for node in remote - self._spools.keys():
            self._spools[node] = self._opened.outgoing_spool(node)
            self._spools[node].clear()
        self._spools = {node: spool for node, spool in self._spools.items() if node in remote}
        self._primary.configure_async_replicas(self._spools)

    def begin(self, request: Promote) -> None:
        """Ask the store to make this node the primary. Then mount the directories and connect to the other nodes."""
        on_started = partial(self._on_started, request.absent)
        self._primary.begin(request.copies, request.epoch, on_started, request.on_oath, request.keeps, request.won)
        self._tick()

    def _on_started(self, absent: Sequence[str]) -> None:
        opened = self._opened
        try:
            for directory in self.settings.directories:
                standby_read_only_mount.unmount(directory.path, keep_view=True)
                self._file_systems[directory.name] = FuseFileSystem(
                    directory.path,
                    opened.disks[directory.name],
                    self._primary,
                    self._loop,
                    self._on_external_unmount,
                    self._on_disk_error,
                    f"hasys:{self.settings.group}",
                    directory.exported,
                    directory.name in self.settings.write_back,
                )
        except OSError as e:
            self._exit_without_replying(
                msg("directory_worker.mount_failed", "cannot mount the directories: {cause}", cause=e)
            )
            return
        self.role = Role.WRITING
        self._primary.logs_ahead = bool(self.write_back)
        self._store_replicated_id()
        for node in absent:
            self._primary.mark_node_dead(node)
        for node, peer in self.settings.peers.items():
            self._dial(node, peer)
        self._on_state_changed()

    # ------------------------------------------------------------ shutdown and failures
    def shut_down(self, handover_node: str = "") -> None:
        """Unmount the directories, make all replicas identical, and exit.

        The agent repeats the request while a program is using a directory. For ``handover_node``, see
        :class:`hasys.directories.control_protocol.Stop`.
        """
        self._handover_node = handover_node
        if self.role == Role.WRITING:
            self.role = Role.ENDING
            self._verifications.save()
            self._loop.run_in_thread(
                partial(_unmount, [directory.path for directory in self.settings.directories]), self._on_unmount_done
            )

    def _on_unmount_done(self, error: str) -> None:
        self._flush_mounts(list(self._file_systems.values()), partial(self._on_flushed_for_stop, error))

    def _flush_mounts(self, file_systems: list[FuseFileSystem], on_done: Callable[[], None]) -> None:
        """Call ``on_done`` once the required replicas have everything that was written to these mounts.

        Files may be open in another mount namespace after the unmount, and the agent aborts a mount that stays busy.
        """
        if file_systems:
            file_systems[0].flush_dirty_pages(partial(self._flush_mounts, file_systems[1:], on_done))
        else:
            self._primary.pending.after_backlog(partial(self._loop.call_soon, on_done))

    def _store_replicated_id(self) -> None:
        if self.write_back:
            self._replicated_id_file.store(self._primary.newest_replicated_id())

    def _on_flushed_for_stop(self, error: str) -> None:
        self._store_replicated_id()
        self.error = error
        if error:
            self.role = Role.WRITING
        else:
            self._is_stopping = True
            self._primary.stop(lambda: self._exit(0, ""), self._handover_node)
        self._on_state_changed()

    def start_verification(self) -> None:
        """Start a full comparison with all in-sync replicas."""
        self._primary.start_verification()
        self._verifications.tick(self.settings, time.monotonic())
        self._run_background_step()

    def on_failed(self, reason: str) -> None:
        """Stop being the primary, because the local disk has failed."""
        self._primary.on_failed(reason)

    def _on_disk_error(self, reason: str) -> bool:
        """Fail over after a disk error if the in-sync set has another replica, and return whether it has.

        Otherwise the application gets the error.
        """
        if len(self._primary.in_sync_set.record.members) == 1:
            return False
        self._opened.incarnation.end()
        self._primary.on_failed(reason)
        return True

    def _on_external_unmount(self) -> None:
        if self.role != Role.ENDING:
            self._exit_without_replying(msg("directory_worker.unmounted", "the directory was unmounted outside hasys"))

    def _exit_without_replying(self, reason: str) -> None:
        """Exit without replying to any more requests.

        The end of the process aborts the requests that are still waiting, and the next worker removes the dead mount.
        """
        self._exit(1, reason)

    # ------------------------------------------------------------ connections
    def _dial(self, node: str, peer: Peer) -> None:
        if self._primary.is_departing(node):  # A resync that the shutdown interrupts would leave it inconsistent.
            self._loop.call_later(TICK_SECONDS, partial(self._redial, node))
            return
        settings, first = self.settings, self._lossy_connections.get(node, 0) % max(1, len(peer.addresses))
        addresses = (*peer.addresses[first:], *peer.addresses[:first])

        def job() -> TlsSocket | str:
            try:
                return dial(addresses, peer.port, settings.group, node, settings)
            except ConnectError as e:
                return str(e)

        self._loop.run_in_thread(job, partial(self._on_dialed, node))

    def _on_dialed(self, node: str, result: TlsSocket | str) -> None:
        if isinstance(result, str):
            self._connection_errors[node] = result
            self._lossy_connections.pop(node, None)
            self._schedule_redial(node)
            return
        on_message = partial(self._on_message, node)
        hooks = FastPathHooks(confirmed=partial(self._primary.confirmed, node), pending=self._primary.pending)
        link = TlsLink(
            self._loop,
            result,
            on_message,
            self._on_idle,
            partial(self._on_disconnected, node),
            self._run_background_step,
            hooks,
        )
        self._links[node] = link
        if node in self._spools:
            link.rate_limiter = result.create_rate_limiter()
        if self.has_outdated_exclusions:
            link.send(pack(ExclusionsInUse(exclusions_of(self.settings.directories))))
        self._primary.on_connected(node, link)

    def _on_message(self, node: str, link: TlsLink, number: int, message: ToPrimary) -> None:
        self._redial_delays[node] = MIN_REDIAL_SECONDS
        if self._is_stopping and number and type(message) is Alive:
            self._stop_progress[node] += 1
        self._primary.on_message(node, link, number, message)

    def _on_idle(self, link: TlsLink) -> None:
        self._run_background_step()

    def _on_disconnected(self, node: str, link: TlsLink, reason: str) -> None:
        self._connection_errors[node] = reason
        self._primary.on_disconnected(node, link)

    def _schedule_redial(self, node: str) -> None:
        delay = self._redial_delays.get(node, MIN_REDIAL_SECONDS)
        self._redial_delays[node] = min(REDIAL_GROWTH * delay, MAX_REDIAL_SECONDS)
        self._loop.call_later(delay, partial(self._redial, node))

    def _redial(self, node: str) -> None:
        peer = self.settings.peers.get(node)
        if peer is not None:
            self._dial(node, peer)

    def _check_remote_lag(self) -> None:
        """Raise an event for each replica at another site that has become outdated, and one when none is any more."""
        for node in self._spools:
            status, now = self._replica_status(node, self._primary.in_sync_set.record), time.time()
            if status.current or now - (status.until or self._started_at) < OUTDATED_SECONDS:
                if self._outdated == {node}:
                    self._agent.send(Event("ProblemResolved", "CopyOutdated", node))
                self._outdated.discard(node)
            elif node not in self._outdated:
                self._outdated.add(node)
                lag = (
                    msg(
                        "directory_replica.behind",
                        "the replica on {node} is {duration} behind",
                        node=node,
                        duration=format_seconds(round(now - status.until)),
                    )
                    if status.until
                    else msg("directory_replica.never_consistent", t"the replica on {node} has no consistent state yet")
                )
                detail = concat(": ", status.why) if status.why else ""
                self._agent.send(Event("CopyOutdated", lag + detail, node))

    def _reconnect_and_adjust_rates(self) -> None:
        """Reconnect every closed connection, whichever side closed it, and adjust the rate limits."""
        for node, link in list(self._links.items()):
            if not link.open:
                del self._links[node]
                self._lossy_connections[node] = self._lossy_connections.get(node, 0) + link.was_losing_packets
                self._schedule_redial(node)
            elif link.rate_limiter is not None:
                link.rate_limiter.adjust(time.monotonic())

    # ------------------------------------------------------------ scheduling
    def _tick(self) -> None:
        now = time.monotonic()
        if self._disks.has_advanced(now):
            self._primary.on_disk_progress(now)
        self._primary.tick(now)
        self._store_replicated_id()
        self._reconnect_and_adjust_rates()
        self._check_remote_lag()
        if self.role == Role.WRITING:
            self._verifications.tick(self.settings, now)
        self._run_background_step()
        self._loop.call_later(TICK_SECONDS, self._tick)

    def _run_background_step(self) -> None:
        """Advance each resync a little per event loop iteration, so that the application's requests wait only briefly.

        While the application is writing, it gets more of the time than the resyncs.
        """
        if self._work_scheduled:
            return
        started, changes = time.monotonic(), self._primary.change_count
        if changes != self._last_change[0]:
            self._last_change = changes, started
        idle = started - self._last_change[1] > TICK_SECONDS
        if self._primary.run_background_step(under_load=not idle):
            self._work_scheduled = True
            if idle:
                while time.monotonic() - started < IDLE_STEPS_SECONDS and self._primary.run_background_step():
                    pass
                self._loop.call_soon(self._run_scheduled_background_step)
            else:
                self._loop.call_later(
                    APP_TIME_FACTOR * (time.monotonic() - started), self._run_scheduled_background_step
                )

    def _run_scheduled_background_step(self) -> None:
        self._work_scheduled = False
        self._run_background_step()

    # ------------------------------------------------------------ status for the agent
    def _on_replica_event(self, event: ReplicaEvent) -> None:
        if event.verdict == SAME:
            self._verifications.on_verified()
        self._agent.send(Event("DirectoryCopies", event.text, replica=event.replica, verdict=event.verdict))
        self._on_state_changed()

    def status(self) -> tuple[CopySet, Mapping[str, PeerStatus]]:
        """Return the in-sync set and the status of each other replica."""
        in_sync_set = self._primary.in_sync_set.record
        return in_sync_set, {
            node: replace(self._replica_status(node, in_sync_set), progress=self._stop_progress[node])
            for node in self.settings.peers
        }

    def intent_log_record_count(self) -> int:
        """Return the number of places in which a replica that is not in sync may differ.

        The number is rounded to one significant digit, because users only need to see its growth.
        """
        if self._primary.in_sync_set.record.members.keys() >= self.settings.peers.keys():
            return 0
        return int(float(f"{self._opened.log.record_count():.0e}"))

    def _replica_status(self, node: str, in_sync_set: CopySet) -> PeerStatus:
        status, sender = self._replica_sync_status(node, in_sync_set), self._primary.async_sender(node)
        if sender is None:
            return status
        peer, until = self._primary.peers.get(node), round(sender.replicated_until / 1e9)
        if peer is None or peer.state != PeerState.ASYNC:
            return replace(status, in_step=False, far=True, until=until)
        return PeerStatus(
            False,
            status.since,
            sender.last_error,
            sender.bytes_left,
            far=True,
            until=until,
            current=sender.is_remote_up_to_date(),
        )

    def _replica_sync_status(self, node: str, in_sync_set: CopySet) -> PeerStatus:
        """Return the status of a replica with respect to the in-sync set, including the progress of its resync."""
        is_member, reason = (
            node in in_sync_set.members,
            self._primary.replica_drop_reason(node)
            or self._connection_errors.get(node, msg("directory_replica.not_connected", "not connected yet")),
        )
        since = self._membership_since.get(node)
        if since is None or since[0] != is_member:
            since = self._membership_since[node] = is_member, round(time.time(), 1)
        peer = self._primary.peers.get(node)
        if is_member and (peer is None or peer.state < PeerState.RESYNCING or self._primary.is_departing(node)):
            return PeerStatus(True, since[1], reason)
        if is_member:
            return PeerStatus(True, since[1], verification=self._verifications.status(node))
        if peer is None or peer.join is None:
            self._progress.pop(node, None)
            return PeerStatus(False, since[1], reason)
        now, resync = time.monotonic(), peer.join
        progress = self._progress.get(node)
        if progress is None:
            progress = self._progress[node] = ResyncProgress(now)
            if not peer.common_checkpoint:  # everything is compared
                self._measure_size(progress.set_total)
        if peer.common_checkpoint:
            progress.total = TreeSize(resync.counters.bytes_found, resync.counters.files_found + len(resync.plan.work))
        progress.skipped = resync.counters.bytes_skipped
        progress.update(resync.counters.bytes_done, resync.counters.files_done, now)
        remaining, activity = (
            progress.remaining(),
            resync.last_error if resync.last_error.startswith(DISK_ERROR_PREFIX) else RESYNCING,
        )
        rate, stalled = round(progress.rate), round(progress.seconds_stalled(now))
        return PeerStatus(
            False, since[1], activity, remaining.size, remaining.files, rate, stalled, True, progress.seconds_left()
        )

    def _measure_size(self, on_measured: Callable[[TreeSize], None]) -> None:
        roots = [disk.tree.root.file for disk in self._opened.disks.values()]
        self._loop.run_in_thread(lambda: estimate_tree_size([f"/proc/self/fd/{root}/." for root in roots]), on_measured)


def _replication_limits(settings: Settings) -> ReplicationLimits:
    return ReplicationLimits(
        loss_timeout=settings.loss_timeout,
        slow_timeout=settings.slow_timeout,
        max_rate=settings.join_limit,
        batch_interval=settings.round_every,
    )


def _unmount(paths: list[str]) -> str:
    """Unmount the paths, and return an error message or an empty string.

    This runs in a thread, because the kernel may still send requests.
    """
    for path in paths:
        try:
            if path in mount.mount_points(path):  # an earlier attempt may have unmounted it
                mount.unmount(path)
        except OSError as e:
            if e.errno == errno.EBUSY:
                return msg(
                    "directory_worker.unmount_busy", t"{path} is in use; stop the programs that have files open there"
                )
            return f"{path}: {e.strerror}"
    return ""
