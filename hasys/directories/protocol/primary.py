"""The primary: the one replica of a group that the application writes to.

Every change is made locally first and then sent to the other replicas. It is acknowledged once every *required* replica
has it. The required replicas are the members of the in-sync set according to the store's latest response, and any
replica that is being added, from the final checkpoint of its resync on. In write-back mode, only an fsync waits for
those replicas, and other changes are answered early.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from math import inf

from hasys.directories.protocol import intent_cache
from hasys.directories.protocol.async_sender import AsyncSender, SenderContext
from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.protocol.changes import Attributes, AttributesChanged, Change, ObjectId, Written
from hasys.directories.protocol.connected_replica_state import Peer, PeerState, ReplicationLimits
from hasys.directories.protocol.counter_exchange import CounterExchange
from hasys.directories.protocol.environment_interfaces import Callback, InSyncStore, LocalReplica, PeerConnection, Spool
from hasys.directories.protocol.in_sync_set import InSyncSet
from hasys.directories.protocol.intent_announcer import IntentAnnouncer
from hasys.directories.protocol.messages import Applied, Flush, Flushed, IntentRecords, PutObject, ToPrimary
from hasys.directories.protocol.pending_writes import MAX_BUSY_DISK_WAIT_SECONDS, PendingWrites
from hasys.directories.protocol.removal_lookahead import RemovalLookahead
from hasys.directories.protocol.replica_set import ReplicaEvent, ReplicaSet
from hasys.directories.protocol.storage_interfaces import BLOCK_BYTES, Touched, TouchedDirectory, TouchedRange
from hasys.model.coded_messages import msg
from hasys.model.in_sync_set import Add, Begin, CopySet

_STOPS_ALONE = msg("directory_replica.stops_alone", "the primary is stopping without a lease")


class Primary:
    """Replicates the changes of the local file system to the other replicas.

    For the file system, this class implements :class:`hasys.directories.protocol.storage_interfaces.Replicator`.

    The worker keeps trying to connect to every other node of the group, and passes each connection to
    :meth:`on_connected`. It calls :meth:`tick` several times a second, and :meth:`run_background_step` for as long
    as there is work.

    The native fast path accesses ``checkpoints``, ``durable``, :meth:`before_write`, :meth:`flushed`, :meth:`forget`,
    :meth:`new_id` and :meth:`resend_range` by name.
    """

    def __init__(
        self,
        replica: LocalReplica,
        store: InSyncStore,
        nodes: Iterable[str],
        random_bytes: Callable[[int], bytes],
        on_ended: Callable[[str], None],
        on_event: Callable[[ReplicaEvent], None] = lambda event: None,
        limits: ReplicationLimits | None = None,
        clock: Callable[[], int] = lambda: 0,
    ) -> None:
        """Create a primary that has not started yet.

        ``nodes`` are all nodes of the group. ``on_ended`` is called with the reason when this node must stop serving.
        ``on_event`` receives messages for the administrator. ``clock`` returns nanoseconds since the epoch.
        """
        self.replica = replica
        self.limits = limits or ReplicationLimits()
        self.stop_reason = ""
        """The reason why nothing is acknowledged any more, or an empty string."""
        self._random_bytes = random_bytes
        self._clock = clock
        self._on_ended = on_ended
        self.stream = ChangeStream(replica.objects)
        self.pending = PendingWrites()
        self.in_sync_set = InSyncSet(replica, store, self._on_in_sync_set_changed, self.on_failed, clock)
        self._announcer = IntentAnnouncer(replica, self.stream, self.pending, random_bytes, clock)
        self._counters = CounterExchange(replica.log, self.stream, clock)
        self._replicas = ReplicaSet(
            replica,
            frozenset(nodes),
            self.in_sync_set,
            self.stream,
            self.pending,
            self.limits,
            random_bytes,
            on_event,
            self.on_failed,
            self._is_app_waiting,
            self._resume_waiting_requests,
            self._announcer.settle,
        )
        self.checkpoints = self._replicas.checkpoints
        self.verifications = self._replicas.verifications
        self._held: list[tuple[Sequence[Touched], Callback]] = []
        """Changes that are held back because they would force a resync of a replica that may still reconnect as
        identical.
        """
        self._last_append = 0
        """The number of the last append to the write-intent log."""
        self.durable = 0
        """The number of the last append that is on disk."""
        self._log_progress = (0, 0.0)
        """The value of ``durable``, and the last time at which it changed or no change waited for the log."""
        self._disk_progress_at = -inf
        self._awaiting_log: deque[tuple[int, Sequence[Touched], Callback]] = deque()
        """The changes whose log records are being written, each with the number of its append."""
        self.logs_ahead = False
        """Whether directories are logged ahead of a recursive removal. Only write-back mode gains much from that."""
        self.lookahead = RemovalLookahead(replica.objects)
        self._replicated_id = b""
        self._id_sample = (0, b"")
        """A sequence number and the newest object ID at that time."""
        self._on_prepared: Callback | None = None
        self._on_stopped: Callback | None = None
        self._handover_node = ""
        self._handover_requested = False
        """Whether the store has been asked to add the handover node to the in-sync set."""

    # ---- interface for the worker

    @property
    def peers(self) -> dict[str, Peer]:
        """The connected replicas, by node."""
        return self._replicas.peers

    def begin(
        self,
        record: CopySet,
        epoch: int,
        on_started: Callback,
        overridden: bool = False,
        keeps: bool = False,
        won: bool = False,
    ) -> None:
        """Become the primary, after the guard has permitted the start.

        Once ``on_started`` is called, the worker mounts the directories and may call :meth:`on_connected`. For the
        remaining arguments, see :class:`Begin`.
        """
        begin = Begin(self.replica.incarnation, self._random_bytes(8).hex(), overridden, keeps, won)
        self.in_sync_set.begin(record, epoch, begin, partial(self._on_started, on_started))

    def _on_started(self, on_started: Callback) -> None:
        self._replicas.begin()
        self._on_in_sync_set_changed()
        on_started()

    def on_connected(self, node: str, link: PeerConnection) -> None:
        """Add a connection to the receiver on a node. It replaces any earlier one."""
        if self.in_sync_set.stops_alone:  # A resync would leave a member of the in-sync set inconsistent.
            link.close(_STOPS_ALONE)
        else:
            self._replicas.on_connected(node, link)

    def on_disconnected(self, node: str, link: PeerConnection) -> None:
        """Remove a connection that has ended."""
        self._replicas.on_disconnected(node, link)

    def configure(self, nodes: Sequence[str], limits: ReplicationLimits) -> None:
        """Update the nodes of the group and the limits."""
        self.limits = limits
        self.checkpoints.nodes = frozenset(nodes)
        self._replicas.limits = limits

    def configure_async_replicas(self, spools: Mapping[str, Spool]) -> None:
        """Set the nodes that are at another site. They are replicated asynchronously, each through its own spool."""
        replicas = self._replicas
        for node in replicas.async_senders.keys() ^ spools.keys():
            if node in replicas.peers:  # it reconnects in its new mode
                replicas.disconnect(
                    replicas.peers[node],
                    msg("directory_replica.site_changed", "the site of the replica or of the primary has changed"),
                )
            if node in replicas.async_senders:
                sender = replicas.async_senders.pop(node)
                self.stream.watchers = tuple(watcher for watcher in self.stream.watchers if watcher is not sender)
                sender.forget_remote_state()
        for node in spools.keys() - replicas.async_senders.keys():
            context = SenderContext(
                self.replica,
                spools[node],
                replicas.start_batch_checkpoint,
                replicas.is_durable,
                replicas.repeat_checkpoint,
                lambda: self.in_sync_set.record.generation,
                self._random_bytes,
                self._clock,
                replicas.local_records_since,
            )
            replicas.async_senders[node] = AsyncSender(context)

    def async_sender(self, node: str) -> AsyncSender | None:
        """Return the sender for a replica at another site, or None for any other node."""
        return self._replicas.async_senders.get(node)

    def replica_drop_reason(self, node: str) -> str:
        """Return why a node's replica was dropped, or an empty string if it was not."""
        return self._replicas.replica_drop_reason(node)

    def mark_node_dead(self, node: str) -> None:
        """Stop waiting for a node that the agent knows to be dead."""
        self._replicas.mark_node_dead(node)

    def set_departing_nodes(self, nodes: Iterable[str]) -> None:
        """Set the nodes that are shutting down. No write waits for them to become unreachable."""
        self._replicas.departures.update(nodes)
        self._replicas.reconcile_in_sync_set()

    def is_departing(self, node: str) -> bool:
        """Return whether a node is shutting down, so that the worker should not connect to it."""
        return node in self._replicas.departures

    def on_message(self, node: str, link: PeerConnection, number: int, message: ToPrimary) -> None:
        """Handle a frame from a receiver."""
        if type(message) is Applied or type(message) is Flushed:
            return self.confirmed(node, link, number, type(message) is Flushed)
        peer = self._replicas.peers.get(node)
        if peer is not None and peer.link is link:
            peer.seen_since_tick = True
            self._replicas.on_message(peer, number, message)
        return None

    def confirmed(self, node: str, link: PeerConnection, number: int, synced: bool) -> None:
        """Record that a replica has everything up to this number.

        ``synced`` means that the number is a completed fsync.
        """
        peer = self._replicas.peers.get(node)
        if peer is None or peer.link is not link:
            return
        peer.seen_since_tick = True
        if synced:
            self.pending.flushed(peer, number)
        if number > peer.done:
            peer.done = number
            self.pending.answer()

    def on_failed(self, reason: str) -> None:
        """Stop acknowledging anything, because the replica has failed or this node is no longer the primary."""
        if not self.stop_reason:
            self.stop_reason, self.pending.blocked, self.in_sync_set.start_generation = reason, True, 0
            self._replicas.close(reason)
            self._on_ended(reason)

    def prepare_stop(self, on_prepared: Callback) -> None:
        """Flush the connected replicas while the application still runs, so that :meth:`stop` has little to write."""
        if self.stop_reason or not self.checkpoints.dirty:
            on_prepared()
        else:
            self._on_prepared = on_prepared
            self._replicas.checkpoint()

    def stop(self, on_stopped: Callback, handover_node: str = "") -> None:
        """Shut down gracefully, after the application has stopped and the directories are unmounted.

        ``on_stopped`` is called once all in-sync replicas are identical on disk. That includes ``handover_node``, the
        node at another site to which the group moves.
        """
        if not self.in_sync_set.start_generation:
            return on_stopped()
        self._on_stopped = on_stopped
        if (sender := self.async_sender(handover_node)) is not None:
            self._handover_node, sender.urgent = handover_node, True
        self._replicas.checkpoint()
        return self._replicas.reconcile_in_sync_set()

    def describe_stop_wait(self) -> str:
        """Return what a stop is waiting for, or an empty string if nothing waits."""
        if not self._is_app_waiting():
            return ""
        if missing := self._replicas.missing - {self._handover_node}:
            return msg(
                "directory_stop.replica_missing",
                "waiting until {names} reconnects or the cluster agrees to continue without it",
                names=", ".join(sorted(missing)),
            )
        latest, needed = self.checkpoints.latest.name, [peer.node for peer in self.pending.needed]
        if not self.pending and not self.checkpoints.is_durable_on(self.replica.node, latest):
            return msg("directory_stop.local_disk", t"waiting for the disk of {self.replica.node}")
        behind = [node for node in needed if self.pending or not self.checkpoints.is_durable_on(node, latest)]
        names = ", ".join(sorted(behind)) or self._handover_node
        return names and msg("directory_stop.replica_disk", t"waiting for {names} to confirm the last changes")

    def on_disk_progress(self, now: float) -> None:
        """Record that the local disk is busy and completes requests, which restarts the disk timeout."""
        self._disk_progress_at = now

    def tick(self, now: float) -> None:
        """Check timeouts, start a checkpoint if one is due, and request any necessary change to the in-sync set."""
        if self.stop_reason or not self.in_sync_set.start_generation:
            self._replicas.now = now  # nodes that are missing at the start count as missing since then
            self.pending.tick(now)
            self._log_progress = self.durable, now
            return None
        self._replicas.tick(now)
        self._announcer.tick(now)
        self._counters.tick(now, list(self.peers.values()), self.in_sync_set.record.generation)
        self.pending.tick(now)
        if self._should_fail_over_for_disk_stall(now):
            return self.on_failed(
                msg(
                    "directory_replica.disk_timeout",
                    "the disk has not responded for {seconds:g} s",
                    seconds=self.limits.disk_timeout,
                )
            )
        is_waiting = bool(self.pending or self._awaiting_log)
        if self.checkpoints.start_next_interval_if_due(now, self.stream.number, self.limits, is_waiting):
            self._replicas.checkpoint()
        elif (self._on_prepared or self._on_stopped) and self._replicas.is_checkpoint_missed():
            self._replicas.repeat_checkpoint()
        self.in_sync_set.report_standalone_changes()
        return self._resume_waiting_requests() if self._handover_node else self._replicas.reconcile_in_sync_set()

    def _should_fail_over_for_disk_stall(self, now: float) -> bool:
        """Return whether the local disk has stalled and another in-sync replica could take over."""
        if self._log_progress[0] != self.durable or not self._awaiting_log:
            self._log_progress = self.durable, now
        waited = max(now - self._log_progress[1], self.pending.longest_local_fsync(now))
        without_progress = min(waited, now - self._disk_progress_at)
        timed_out = without_progress >= self.limits.disk_timeout or waited >= MAX_BUSY_DISK_WAIT_SECONDS
        return timed_out and any(peer.state == PeerState.IN_SYNC for peer in self.pending.needed)

    def set_step_scheduler(self, schedule: Callback) -> None:
        """Set the function that schedules a call of :meth:`run_background_step` after a thread has finished a read."""
        self._replicas.schedule_step = schedule

    def run_background_step(self, under_load: bool = False) -> bool:
        """Do one step of each resync, verification and batch. Steps are smaller with ``under_load``.

        Returns False if nothing can be done until a message arrives or the next tick.
        """
        return self._replicas.run_background_step(under_load)

    @property
    def change_count(self) -> int:
        """The number of changes so far."""
        return self.stream.number

    def newest_replicated_id(self) -> ObjectId:
        """Return an ID such that no object up to it was answered early and is still missing on a required replica.

        Under load, the result is the newest ID at the time of an earlier call.
        """
        oldest, (number, id) = self.pending.oldest_early_number(), self._id_sample
        if oldest > number:
            self._id_sample = self.stream.number, self._replicas.id_generator.max_id()
            self._replicated_id = self._id_sample[1] if oldest > self.stream.number else id
        return self._replicated_id

    def start_verification(self) -> None:
        """Compare all objects with the other replicas in the background. Differences are reported and then resynced."""
        self.verifications.request(self.in_sync_set.needed())

    # ---- interface for the file system

    def new_id(self) -> ObjectId:
        """Return the ID for an object that is about to be created."""
        return self._replicas.id_generator.next()

    def before_change(self, touched: Sequence[Touched], proceed: Callback) -> None:
        """Call ``proceed`` once the write-intent log durably lists the directories and ranges about to change."""
        append_number = self.checkpoints.cover.required_durable_append_number(touched)
        if 0 <= append_number <= self.durable:
            proceed()
        elif append_number > 0:
            self._awaiting_log.append((append_number, touched, proceed))
        elif self._replicas.missing and not self.checkpoints.dirty:
            self._held.append((touched, proceed))
            self._replicas.reconcile_in_sync_set()
        elif not self._announcer.announce(
            touched, self.checkpoints.cover, partial(self.before_change, touched, proceed)
        ):
            self._log_intent(touched, proceed)

    def before_write(self, id: ObjectId, offset: int, size: int, proceed: Callback) -> None:
        """Call :meth:`before_change` for a write of the native fast path."""
        self.before_change((TouchedRange(id, offset, size),), proceed)

    def _log_intent(self, touched: Sequence[Touched], proceed: Callback) -> None:
        """Write the missing records to the log on all replicas, and hold the change until they are on the local
        disk.
        """
        self._last_append += 1
        self._awaiting_log.append((self._last_append, touched, proceed))
        added = self.checkpoints.cover.add_unlogged_intents(touched, self._last_append)
        self.checkpoints.dirty = True
        records = intent_cache.build_records(self.replica.objects, added)
        if self.logs_ahead and len(touched) == 1 and type(touched[0]) is TouchedDirectory:
            records += tuple(self.lookahead.add_records(self.checkpoints.cover, records[0], self._last_append))
        self.stream.send(IntentRecords(records))
        self.replica.log.add(records, partial(self._on_log_append_durable, self._last_append))

    def _on_log_append_durable(self, append_number: int) -> None:
        """Resume the changes that have waited for this append or an earlier one."""
        self.durable = max(self.durable, append_number)
        waiting = self._awaiting_log
        ready = [item for item in waiting if item[0] <= self.durable]
        self._awaiting_log = deque(item for item in waiting if item[0] > self.durable)
        for _, touched, proceed in ready:
            self.before_change(touched, proceed)  # a new segment may have been opened in the meantime

    def after_change(self, changes: Sequence[Change], reply: Callback) -> None:
        """Send the changes, and call ``reply`` once every required replica has them."""
        if not changes:
            return reply()  # nothing to replicate
        for change in changes:
            self.stream.send_change(change)
        return self.pending.add(self.stream.number, reply)

    def after_change_early(self, changes: Sequence[Change], reply: Callback) -> None:
        """Send the changes, and call ``reply`` at once unless the required replicas are too far behind."""
        if not changes:
            return reply()
        size = 0
        for change in changes:
            self.stream.send_change(change)
            if type(change) is Written:
                size += len(change.data)
        return self.pending.add_early(self.stream.number, size, reply)

    def resend_range(self, id: ObjectId, offset: int, length: int, reply: Callback) -> None:
        """Resend the attributes and a range of a file after a change has failed partway, and then call ``reply``."""
        objects, location = self.replica.objects, self.replica.objects.location(id)
        if location is None:
            return reply()
        state = objects.get_state(id)
        self.stream.locate(id)
        mtime, end = state.attributes.mtime or 0, min(offset + length, state.attributes.size or 0)
        for watcher in self.stream.watchers:
            watcher.record_write(id, offset, length)
        for block_start in range(offset, end, BLOCK_BYTES):
            self.stream.send(
                Written(id, block_start, objects.read(id, block_start, min(BLOCK_BYTES, end - block_start)), mtime)
            )
        # The size follows the data. Otherwise a failover in between would show zeros that the file never had.
        self.stream.send(PutObject(location.parent, location.name, state))
        return self.after_change((AttributesChanged(id, Attributes(mtime=mtime)),), reply)

    def flush(self, id: ObjectId, data_only: bool, reply: Callable[[str], None]) -> None:
        """Fsync an object locally and on every required replica, and then call ``reply``."""
        self.stream.number += 1
        number, named = self.stream.number, self.stream.locate(id)
        self.pending.flush(number, reply if named else partial(self._reply_after_backlog, reply), local_only=not named)
        if named:
            for peer in self.pending.needed:
                self.stream.send_to_receiver(peer, Flush(id, data_only))
        self.replica.objects.fsync(id, data_only, partial(self.flushed, number))

    def _reply_after_backlog(self, reply: Callable[[str], None], error: str) -> None:
        """Reply to the fsync of an object without a name. No replica performs it, but it covers the earlier changes."""
        self.pending.after_backlog(partial(reply, error))

    def flushed(self, number: int, error: str) -> None:
        """Handle the completion of a local fsync. ``error`` is empty on success."""
        if not error:
            self.pending.on_local_flush(number)
        elif any(peer.state == PeerState.IN_SYNC for peer in self.pending.needed):
            self.on_failed(error)  # the group fails over to another in-sync replica
        else:
            self.pending.fail_flush(number, error)

    def forget(self, id: ObjectId) -> None:
        """Tell the receivers that the kernel has forgotten an object."""
        self.stream.forget(id)

    # ---- required replicas

    def _is_app_waiting(self) -> bool:
        return bool(self.pending or self._held or self._on_stopped)

    def _on_in_sync_set_changed(self) -> None:
        for peer in list(self.peers.values()) if self.in_sync_set.stops_alone else ():
            self._replicas.disconnect(peer, _STOPS_ALONE)
        if not self.stop_reason:
            self._replicas.on_in_sync_set_changed()

    def _resume_waiting_requests(self) -> None:
        """Release held changes, send the replies that are due and continue a shutdown, after the replicas have
        changed.
        """
        if self.stop_reason:
            self.pending.blocked = True
            return None
        if (
            self._on_stopped is not None
            and self._handover_requested
            and self._handover_node in self.in_sync_set.record.members
        ):
            # After a reboot, this node restarts the group only if its metadata shows that it sent the final batch.
            is_saved = self.in_sync_set.stored_generation >= self.in_sync_set.record.generation
            return self._on_stopped() if is_saved else None
        if not self._replicas.missing and self._held:
            held, self._held = self._held, []
            for touched, proceed in held:
                self.before_change(touched, proceed)
        self.pending.answer()
        self.pending.complete_flushes()
        nodes = {self.replica.node, *(peer.node for peer in self.pending.needed)}
        latest = self.checkpoints.latest.name
        if self._on_prepared is not None and all(self.checkpoints.is_durable_on(node, latest) for node in nodes):
            on_prepared, self._on_prepared = self._on_prepared, None
            on_prepared()
        if (
            self._on_stopped is not None
            and not self.pending.blocked
            and self.checkpoints.is_fully_checkpointed_on(nodes)
        ):
            if self._handover_node:
                return self._add_handover_target_to_in_sync(self._handover_node)
            on_stopped, self._on_stopped = self._on_stopped, None
            self.in_sync_set.complete_stop(on_stopped)
        return self._replicas.reconcile_in_sync_set()

    def _add_handover_target_to_in_sync(self, node: str) -> None:
        """Add the replica at another site to the in-sync set once it is current, so that the group can start there.

        If that replica is not connected, the shutdown continues without it.
        """
        sender, peer = self.async_sender(node), self._replicas.peers.get(node)
        if sender is None or peer is None or peer.state != PeerState.ASYNC:
            self._handover_node = ""
            self._resume_waiting_requests()
        elif sender.is_remote_up_to_date() and not self.in_sync_set.request_pending:
            self._handover_requested = True
            self.in_sync_set.request(Add(node, peer.incarnation))
