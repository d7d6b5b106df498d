"""The primary's management of the other replicas.

This module decides which replicas receive changes, which of them must acknowledge each write, and when a replica leaves
or enters the in-sync set.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from hasys.directories.protocol import messages, provisional_records, unlogged_changes, verification_report
from hasys.directories.protocol.async_sender import UNKNOWN_CHECKPOINT, AsyncSender
from hasys.directories.protocol.change_map import KnownChanges, RemoteHistory
from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.protocol.checkpoints import CheckpointManager
from hasys.directories.protocol.connected_replica_state import Peer, PeerState, ReplicationLimits
from hasys.directories.protocol.departures import DEPARTURE_REASON, Departures
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord, LocalReplica, PeerConnection
from hasys.directories.protocol.in_sync_set import InSyncSet
from hasys.directories.protocol.object_ids import IdGenerator
from hasys.directories.protocol.pending_writes import PendingWrites
from hasys.directories.protocol.resync_bases import ResyncBases
from hasys.directories.protocol.resync_queue import LISTING_SIZE, LISTING_SIZE_UNDER_LOAD
from hasys.directories.protocol.resync_sender import ResyncOptions, ResyncSender
from hasys.directories.protocol.storage_interfaces import AccessError
from hasys.directories.protocol.verification import Verifier
from hasys.directories.protocol.verification_set import VerificationSet
from hasys.model.coded_messages import msg
from hasys.model.in_sync_set import Add, Drop, Settle
from hasys.model.message_codes import DIFFERENT, SAME

SLOW_DISK_REASON = msg("directory_replica.slow_disk", "the replica's disk is too slow; resync starts after a backoff")


class ReplicaEvent(NamedTuple):
    """A message for the administrator, possibly with a verdict on the replica of one node."""

    text: str
    replica: str = ""
    verdict: str = ""


MAX_BACKOFF_FACTOR = 32
"""The longest resync delay, as a multiple of the initial one."""


class ResyncBackoff:
    """The resync delays that one primary applies, by node. All times are in seconds.

    Every resync ends with a phase in which writes wait for the replica. A replica that was dropped because its disk
    stalled the application therefore has to wait before its next resync, and the delay doubles each time that it is
    dropped again soon.
    """

    def __init__(self, initial: float) -> None:
        self._initial = initial
        self._delays: dict[str, tuple[float, float]] = {}
        """The end and the length of each node's latest delay."""

    def record_drop(self, node: str, now: float) -> None:
        """Start the next delay for a node that was too slow."""
        until, previous = self._delays.get(node, (0.0, 0.0))
        is_repeat = now < until + MAX_BACKOFF_FACTOR * self._initial
        delay = min(2 * previous, MAX_BACKOFF_FACTOR * self._initial) if previous and is_repeat else self._initial
        self._delays[node] = now + delay, delay

    def is_delayed(self, node: str, now: float) -> bool:
        """Return whether the node still has to wait before its resync."""
        return node in self._delays and now < self._delays[node][0]


class ReplicaSet:
    """The replicas that one primary is connected to."""

    def __init__(
        self,
        replica: LocalReplica,
        nodes: frozenset[str],
        in_sync_set: InSyncSet,
        stream: ChangeStream,
        pending: PendingWrites,
        limits: ReplicationLimits,
        random_bytes: Callable[[int], bytes],
        on_event: Callable[[ReplicaEvent], None],
        on_failed: Callable[[str], None],
        is_app_waiting: Callable[[], bool],
        on_required_updated: Callable[[], None],
        settle_log: Callable[[], None],
    ) -> None:
        """Create the set without any connected replica.

        ``nodes`` are all nodes of the group. ``on_failed`` is called if a checkpoint cannot be flushed to the local
        disk. ``is_app_waiting`` returns whether the application has outstanding requests. ``on_required_updated`` is
        called after the required replicas have been recomputed. ``settle_log`` settles the provisional records.
        """
        self.peers: dict[str, Peer] = {}
        self.missing: frozenset[str] = frozenset()
        """The required nodes that currently cannot acknowledge writes."""
        self.checkpoints = CheckpointManager(
            replica, nodes, random_bytes, stream.send, on_failed, self.update_required_replicas, self._retained_segments
        )
        self.id_generator = IdGenerator(0, bytes(4))
        """A placeholder until :meth:`begin`."""
        self.now = 0.0
        self.schedule_step: Callable[[], None] = lambda: None
        self.departures = Departures()
        self.async_senders: dict[str, AsyncSender] = {}
        """The senders for asynchronous replicas, by node. These replicas are not members of the in-sync set."""
        self._replica = replica
        self._in_sync_set = in_sync_set
        self._stream = stream
        self._pending = pending
        self.limits = limits
        self._random_bytes = random_bytes
        self._on_event = on_event
        self._is_app_waiting = is_app_waiting
        self._on_required_updated = on_required_updated
        self._settle_log = settle_log
        self._checkpoint_number = 0
        """The sequence number of the latest checkpoint."""
        self._last_contact: dict[str, float] = {}
        """The time since which each node has been unreachable."""
        self._bases = ResyncBases(replica.log, self.local_records_since, self.start_batch_checkpoint)
        self._backoff = ResyncBackoff(limits.initial_backoff)
        self._unfinished_resyncs: dict[str, KnownChanges] = {}
        self._drop_reasons: dict[str, str] = {}
        """The reason why each replica was dropped, until it receives changes again."""
        self._mismatches: dict[str, dict[IntentRecord, None]] = {}
        """The mismatches that verifications have found, by node. Only a resync clears them; a checkpoint does not."""
        self.verifications = VerificationSet(self.peers, self._create_verifier, self._on_verification_result)

    def begin(self) -> None:
        """Start the object IDs and the checkpoints, once this node has become the primary."""
        self.id_generator = IdGenerator(self._in_sync_set.start_generation, self._random_bytes(4))
        self.checkpoints.begin()
        self._stream.change_map.begin(self._replica.log)

    # ---- connections

    def on_connected(self, node: str, link: PeerConnection) -> None:
        """Start the handshake on a new connection, which replaces any earlier one to that node."""
        if node in self.peers:
            self.on_disconnected(node, self.peers[node].link)
        self._last_contact.setdefault(node, self.now)
        peer = self.peers[node] = Peer(node, link, self.now, async_sender=self.async_senders.get(node))
        checkpoints = tuple(reversed(self._replica.log.durable_checkpoints()))
        self._stream.send_to_receiver(
            peer, messages.Hello(self._replica.metadata_store.metadata.identity, self._in_sync_set.record, checkpoints)
        )

    def on_disconnected(self, node: str, link: PeerConnection) -> None:
        """Clean up after a connection has ended."""
        peer = self.peers.get(node)
        if peer is not None and peer.link is link:
            del self.peers[node]
            if peer.join is not None:
                peer.join.close()
            self.verifications.end_verifier(peer)
            if peer.async_sender is not None:
                peer.async_sender.on_disconnected()
            if peer.state >= PeerState.RESYNCING:  # a mere connection does not show that the replica works
                self._last_contact[node] = peer.last_seen
            self.update_required_replicas()

    def mark_node_dead(self, node: str) -> None:
        """Stop waiting for a node that is known to be dead."""
        self._last_contact[node] = -self.limits.loss_timeout
        self.reconcile_in_sync_set()

    def close(self, reason: str) -> None:
        """Close all connections, because this node is no longer the primary."""
        for peer in self.peers.values():
            peer.link.close(reason)
        self.peers.clear()
        self._stream.receivers = self._pending.needed = self._pending.followed = ()

    def tick(self, now: float) -> None:
        """Close the connections to replicas that are unresponsive or too slow, and do the periodic work of the others.

        :meth:`reconcile_in_sync_set` decides separately whether such a replica leaves the in-sync set.
        """
        elapsed, self.now = now - self.now, now
        self.verifications.tick(now)
        self._stream.change_map.prune(self._replica.log.durable_checkpoints())
        self.departures.advance_time(elapsed)
        self._disconnect_departing_replicas()
        for peer in list(self.peers.values()):
            if peer.seen_since_tick:
                peer.last_seen, peer.seen_since_tick = now, False
            elif now - peer.last_seen >= peer.unreachable_timeout(self.limits):
                self.disconnect(peer, msg("directory_replica.timed_out", "the replica stopped responding"))
                continue
            peer.stalls.sample_oldest_request(
                self._pending.oldest_request_waiting_for(peer) if peer.followed else None, elapsed
            )
            stalls_often = peer.stalls.seconds >= 2 * self.limits.slow_timeout
            if peer.followed and (stalls_often or self._pending.is_replica_slow(peer, now, self.limits)):
                self._backoff.record_drop(peer.node, now)
                self._drop_out_of_sync_replica(peer, SLOW_DISK_REASON)
                # it has already been waited for long enough
                self._last_contact[peer.node] = now - self.limits.loss_timeout
                continue
            if peer.state == PeerState.WAITING:
                self._start_replication_to(peer)
            elif peer.state == PeerState.ASYNC and peer.async_sender is not None:
                peer.async_sender.tick(now, self.limits)
            peer.refill_send_budget(elapsed, self.limits)
            if now - peer.last_ping >= self.limits.loss_timeout / 4:
                peer.last_ping = now
                self._stream.send_to_receiver(peer, messages.Ping())

    def replica_drop_reason(self, node: str) -> str:
        """Return why this primary dropped the node's replica, or an empty string if it did not."""
        return DEPARTURE_REASON if node in self.departures else self._drop_reasons.get(node, "")

    def _disconnect_departing_replicas(self) -> None:
        """Disconnect the nodes that are shutting down and have left the in-sync set, so that they do not rejoin it."""
        for peer in list(self.peers.values()):
            if peer.node in self.departures and peer.node not in self._in_sync_set.needed():
                self.disconnect(peer, DEPARTURE_REASON)

    def disconnect(self, peer: Peer, reason: str) -> None:
        """Close the connection to a replica."""
        peer.link.close(reason)
        self.on_disconnected(peer.node, peer.link)

    def _drop_out_of_sync_replica(self, peer: Peer, reason: str) -> None:
        """Report that a replica is out of sync, and disconnect it."""
        self._drop_reasons[peer.node] = reason
        self.verifications.on_dropped(peer.node)
        text = msg("directory_replica.out_of_sync", t"the replica on {peer.node} is out of sync: {reason}")
        self._on_event(ReplicaEvent(text, peer.node, DIFFERENT))
        self.disconnect(peer, reason)

    # ---- messages from receivers

    def on_message(self, peer: Peer, number: int, message: messages.ToPrimary) -> None:
        """Handle any message from a receiver except ``Applied`` and ``Flushed``."""
        match message:
            case messages.IntentRecords(records):
                peer.records += records
            case messages.HelloReply():
                peer.flags = number
                self._on_hello_reply(peer, message)
            case messages.StaleGeneration(min_generation):
                self.disconnect(
                    peer, msg("directory_replica.followed_newer_primary", "the replica has followed a newer primary")
                )
                if self._in_sync_set.record.generation < min_generation:
                    self._in_sync_set.request(Settle(above=min_generation))
            case messages.SetStored(generation):
                peer.stored_generation = max(peer.stored_generation, generation)
                self.update_required_replicas()
            case messages.CounterStored(count):
                peer.stored_count = count
            case messages.CheckpointDurable(name):
                if peer.async_sender is not None:
                    peer.async_sender.on_checkpoint_durable(name)
                self._bases.names.pop(peer.node, None)
                self.checkpoints.on_durable(peer.node, name)
                if peer.state == PeerState.FINALIZING and name == peer.final_checkpoint:
                    peer.state = PeerState.READY
                    self._mismatches.pop(peer.node, None)
                    self._unfinished_resyncs.pop(peer.node, None)
                    self._send_retained_segment_names(peer)
                    self.reconcile_in_sync_set()
            case messages.ApplyFailed():
                self._on_apply_failed(peer, message)
            case messages.CompareReply() if peer.state == PeerState.ASYNC and peer.async_sender is not None:
                peer.async_sender.on_compare_reply(message)
            case _ if isinstance(message, messages.ResyncReply) and peer.join is not None:
                peer.join.on_reply(message)
            case _ if isinstance(message, messages.ResyncReply) and peer.verifier is not None:
                peer.verifier.on_reply(message)
            case messages.BatchProgress() if peer.async_sender is not None:
                peer.async_sender.on_received_count(message)
            case messages.ReplicaFailed(reason):
                self._drop_out_of_sync_replica(peer, reason)

    def _on_apply_failed(self, peer: Peer, message: messages.ApplyFailed) -> None:
        """Schedule more resync work after a replica could not apply a message, or drop a replica that is required."""
        peer.failure_count += 1
        if peer.state == PeerState.ASYNC and peer.async_sender is not None and not message.records:
            return peer.async_sender.on_batch_rejected(message.reason)
        resyncing = (
            peer.state in (PeerState.RESYNCING, PeerState.FINALIZING) and peer.node not in self._in_sync_set.needed()
        )
        if resyncing and peer.join is not None:
            peer.state, peer.required_from = PeerState.RESYNCING, 0
            peer.join.on_apply_failed(message.records, message.reason)
            self.update_required_replicas()
        else:
            self._drop_out_of_sync_replica(peer, message.reason)
        return None

    # ---- admission and resync

    def _on_hello_reply(self, peer: Peer, reply: messages.HelloReply) -> None:
        """Determine from the handshake whether the replica is identical to the local one, and admit it."""
        peer.incarnation, peer.timeline, peer.common_checkpoint, peer.inconsistent = (
            reply.incarnation,
            reply.timeline,
            reply.common_checkpoint,
            reply.inconsistent,
        )
        if peer.flags & messages.ReplyFlag.KEEPS_COUNTERS and (counter := self._replica.log.counters.get(peer.node)):
            self._stream.send_to_receiver(peer, messages.CheckCounter(counter))
        common, records = self._differences(peer)
        peer.identical = common is not None and not records and not reply.inconsistent
        peer.state = PeerState.WAITING
        self._start_replication_to(peer)

    def _differences(self, peer: Peer) -> tuple[Checkpoint | None, list[IntentRecord]]:
        """Return the newest common checkpoint and the records of everything that may differ, including known
        mismatches.
        """
        self._settle_log()
        common, records = peer.records_since_common_checkpoint(self._replica)
        return common, [*records, *self._mismatches.get(peer.node, ())] if common else []

    def local_records_since(self, name: bytes) -> list[IntentRecord]:
        """Return the records of the local log since the named checkpoint, with the provisional ones resolved."""
        self._settle_log()
        return provisional_records.resolve({self._replica.node: self._replica.log.records_since(name)})

    def _start_replication_to(self, peer: Peer) -> None:
        """Start to send changes to a replica, if possible.

        An identical replica that is still a member resumes as a member. A replica that differs needs a resync, which
        can start only after it has left the in-sync set.
        """
        record = self._in_sync_set.record
        if self._backoff.is_delayed(peer.node, self.now):
            return self.reconcile_in_sync_set()
        if peer.async_sender is not None and not peer.inconsistent and not peer.records:
            common, records = self._differences(peer)
            # A batch would not preserve the versions that it replaces.
            if (common is not None or peer.timeline == record.line) and unlogged_changes.NOTICE not in records:
                return self._resume_async_batches(peer, common or UNKNOWN_CHECKPOINT)
        if peer.identical and peer.async_sender is None and record.members.get(peer.node) == peer.incarnation:
            peer.state, peer.required_from, peer.done = PeerState.IN_SYNC, self._stream.number + 1, self._stream.number
        elif (peer.identical and peer.async_sender is None) or peer.node not in self._in_sync_set.needed():
            common, records = self._differences(peer)
            start = messages.StartResync(common is None, peer.timeline != record.line)
            for message in self._bases.start_messages(peer, start):
                self._stream.send_to_receiver(peer, message)
            send, located = partial(self._stream.send_to_receiver, peer), self._stream.located
            foreign = (common is None and not peer.timeline) or unlogged_changes.NOTICE in records
            options = self._resync_options(peer, common, records)
            peer.join = ResyncSender(
                self._replica.objects, send, located, common, records, self.id_generator.max_id(), foreign, options
            )
            peer.state, peer.records = PeerState.RESYNCING, []
        else:
            return self.reconcile_in_sync_set()
        self._last_contact.pop(peer.node, None)
        self._drop_reasons.pop(peer.node, None)
        self._stream.located.clear()  # the new receiver knows no locations yet
        peer.sent_generation = record.generation
        self._stream.send_to_receiver(peer, messages.SetChanged(record))
        return self.update_required_replicas()

    def _resync_options(self, peer: Peer, common: Checkpoint | None, records: list[IntentRecord]) -> ResyncOptions:
        """Offer the change map to a resync, unless the replica has shown differences or errors of unknown cause."""
        options = ResyncOptions(bool(peer.flags & messages.ReplyFlag.EXTENDED_RESYNC), self.schedule_step)
        interrupted = self._unfinished_resyncs.pop(peer.node, None)
        has_failed = self._drop_reasons.get(peer.node, SLOW_DISK_REASON) != SLOW_DISK_REASON
        if common is None:
            return replace(options, is_journaled=bool(peer.flags & messages.ReplyFlag.KEEPS_JOURNAL))
        if not options.is_extended or has_failed or self._mismatches or peer.async_sender:
            return options
        remote = RemoteHistory(
            peer.records, bool(peer.flags & messages.ReplyFlag.SAME_PRIMARY), peer.inconsistent, interrupted
        )
        changes = self._stream.change_map.changes_since(
            common, records, self._replica.log.records_since(common.name), remote
        )
        if changes is not None:
            self._unfinished_resyncs[peer.node] = changes
        return replace(options, changes=changes)

    def _resume_async_batches(self, peer: Peer, common: Checkpoint) -> None:
        """Resume batches to an asynchronous replica that has a consistent state."""
        assert peer.async_sender is not None
        peer.state, record = PeerState.ASYNC, self._in_sync_set.record
        peer.sent_generation = record.generation
        self._stream.send_to_receiver(peer, messages.SetChanged(record))
        self._stream.add_watcher(peer.async_sender)
        peer.async_sender.on_connected(peer, common)
        self._drop_reasons.pop(peer.node, None)
        return self.reconcile_in_sync_set()

    def _finish_async_resync(self, peer: Peer, sender: AsyncSender) -> None:
        """Switch an asynchronous replica from resync to batches once it has acknowledged everything that was sent."""
        if not peer.required_from:
            self._stream.number += 1
            peer.required_from = self._stream.number
            return self._stream.send_to_receiver(peer, messages.SetChanged(self._in_sync_set.record))
        if peer.done >= peer.required_from:
            assert peer.join is not None
            peer.join.close()
            peer.join, peer.state, peer.required_from = None, PeerState.ASYNC, 0
            self._stream.located.clear()
            self._stream.add_watcher(sender)
            sender.on_resynced(peer, self.id_generator.max_id())
            self.update_required_replicas()
        return None

    def run_background_step(self, under_load: bool) -> bool:
        """Do one step of each resync, verification and batch.

        Returns False if nothing can be done until a message arrives or the next tick.
        """
        busy = self.verifications.step(under_load)
        for peer in list(self.peers.values()):
            try:
                busy = self._step_replica(peer, under_load) or busy
            except AccessError as error:  # The next connection starts again from the write-intent log.
                self._backoff.record_drop(peer.node, self.now)
                self._drop_out_of_sync_replica(peer, f"{error} (on {self._replica.node})")
        return busy

    def _step_replica(self, peer: Peer, under_load: bool) -> bool:
        """Do one step of a replica's batch or resync, and return whether it has made progress."""
        if peer.state == PeerState.ASYNC and peer.async_sender is not None:
            return bool(peer.async_sender.step(self.limits))
        if peer.join is None or peer.state != PeerState.RESYNCING or not peer.can_send_resync_data(self.limits):
            return False
        peer.join.listing_size = LISTING_SIZE_UNDER_LOAD if under_load else LISTING_SIZE
        followed, sent = peer.followed, peer.join.step()
        if sent is None and peer.async_sender is not None:
            self._finish_async_resync(peer, peer.async_sender)
        elif sent is None:
            self._finish_resync(peer)
        else:
            peer.byte_budget -= sent
        if peer.followed != followed:
            self.update_required_replicas()
        return bool(sent)

    def _finish_resync(self, peer: Peer) -> None:
        """Require a resynced replica to acknowledge every write, and send it the final checkpoint to acknowledge."""
        self._stream.located.clear()
        peer.required_from, peer.state = self._stream.number + 1, PeerState.FINALIZING
        self._send_retained_segments(peer)
        self.update_required_replicas()
        peer.final_checkpoint = self.checkpoint(peer)

    def _create_verifier(self, peer: Peer, start: messages.VerificationPosition) -> Verifier:
        options = ResyncOptions(bool(peer.flags & messages.ReplyFlag.EXTENDED_RESYNC), self.schedule_step)
        return Verifier(self._replica.objects, self._stream, peer, start, options)

    def _on_verification_result(self, peer: Peer, verifier: Verifier) -> None:
        """Report the result of a verification. A replica that differs is dropped once the mismatches are logged."""
        if verifier.read_error:
            text = verification_report.describe_read_error(self._replica.node, *verifier.read_error)
            self._on_event(ReplicaEvent(text, peer.node, DIFFERENT))
        if verifier.mismatches:
            # A replica that runs an earlier release does not record them itself.
            self._mismatches.setdefault(peer.node, {}).update(verifier.mismatches)
            self.checkpoints.dirty = True
            reason = verification_report.describe_mismatches(verifier, self._replica.node, peer.node)
            self._replica.log.add(tuple(verifier.mismatches), partial(self._drop_out_of_sync_replica, peer, reason))
        elif not verifier.read_error:
            self._on_event(ReplicaEvent(verification_report.describe_identical(peer.node), peer.node, SAME))

    def checkpoint(self, resynced: Peer | None = None) -> bytes:
        """Start a checkpoint at the current stream position on all required replicas, and return its name."""

        def broadcast(message: messages.StartCheckpoint) -> None:
            self._stream.change_map.open(message.checkpoint)
            for peer in self._pending.needed:
                self._stream.send_to_receiver(
                    peer, replace(message, resync_failures=peer.failure_count) if peer is resynced else message
                )

        self._settle_log()
        self._stream.number += 1
        self._checkpoint_number = self._stream.number
        # An ID is used up so that the checkpoints have an order even if no object is created between them.
        return self.checkpoints.open(self.id_generator.next(), broadcast)

    def start_batch_checkpoint(self) -> Checkpoint:
        """Start and return the checkpoint of a batch. The asynchronous replica reaches it later than the others."""
        self.checkpoint()
        return self.checkpoints.latest

    def repeat_checkpoint(self) -> None:
        """Start another checkpoint, because an in-sync replica missed the previous one."""
        if not self.checkpoints.is_syncing:
            self.checkpoint()

    def is_checkpoint_missed(self) -> bool:
        """Return whether a required replica will never confirm the latest checkpoint, because it has connected since.

        A replica that reconnects as identical needs no resync, so nothing else sends it a checkpoint.
        """
        latest = self.checkpoints.latest.name
        return any(
            peer.required_from > self._checkpoint_number and not self.checkpoints.is_durable_on(peer.node, latest)
            for peer in self._pending.needed
        )

    def is_durable(self, name: bytes) -> bool:
        """Return whether the named checkpoint is durable on all replicas that are in sync or about to be."""
        nodes = {self._replica.node, *self._in_sync_set.needed(), *(peer.node for peer in self._pending.needed)}
        return not self._pending.blocked and all(self.checkpoints.is_durable_on(node, name) for node in nodes)

    # ---- checkpoints of asynchronous replicas

    def _retained_segments(self) -> frozenset[bytes]:
        """Return the names of the log segments that asynchronous replicas and full resyncs still need.

        Every in-sync replica needs these segments, because any of them can become the next primary and must then resume
        incremental replication.
        """
        return frozenset(self._bases.names.values()).union(
            checkpoint.name
            for sender in self.async_senders.values()
            for checkpoint in sender.possible_remote_checkpoints()
        )

    def _remote_checkpoints(self) -> list[Checkpoint]:
        """Return the checkpoints of asynchronous replicas that are durable in the local log."""
        local_names = {checkpoint.name for checkpoint in self._replica.log.durable_checkpoints()}
        return [
            checkpoint
            for sender in self.async_senders.values()
            for checkpoint in sender.possible_remote_checkpoints()
            if checkpoint.name in local_names
        ]

    def _send_retained_segments(self, peer: Peer) -> None:
        """Send the retained log segments to a replica whose resync is about to finish."""
        for checkpoint in self._remote_checkpoints():
            self._stream.send_to_receiver(peer, messages.OpenSegment(checkpoint))
            for records in messages.chunk_records(self.local_records_since(checkpoint.name)):
                self._stream.send_to_receiver(peer, records)

    def _send_retained_segment_names(self, peer: Peer) -> None:
        """Send the names of the retained segments to a resynced replica, which then marks them as durable."""
        if checkpoints := self._remote_checkpoints():
            self._stream.send_to_receiver(
                peer, messages.SegmentsDurable(tuple(checkpoint.name for checkpoint in checkpoints))
            )

    # ---- in-sync set

    def on_in_sync_set_changed(self) -> None:
        """Send the current in-sync set to the replicas, and update their states to match it."""
        self._disconnect_departing_replicas()
        record = self._in_sync_set.record
        for node in record.members:
            self._last_contact.setdefault(node, self.now)
        for peer in list(self.peers.values()):
            if peer.state >= PeerState.RESYNCING and peer.sent_generation != record.generation:
                peer.sent_generation = record.generation
                self._stream.send_to_receiver(peer, messages.SetChanged(record))
            is_member = record.members.get(peer.node) == peer.incarnation
            if peer.state == PeerState.WAITING:
                self._start_replication_to(peer)
            elif peer.state == PeerState.IN_SYNC and not is_member:
                peer.state = PeerState.READY  # it reconnected while being dropped, and is still identical
            elif peer.state == PeerState.READY and is_member:
                if peer.join is not None:
                    peer.join.close()
                peer.state, peer.join = PeerState.IN_SYNC, None
                self._on_event(ReplicaEvent(msg("directory_replica.in_sync", t"the replica on {peer.node} is in sync")))
        self.update_required_replicas()

    def update_required_replicas(self) -> None:
        """Recompute which replicas must acknowledge each write, and whether writes can be acknowledged at all."""
        record, pending = self._in_sync_set.record, self._pending
        self._stream.receivers = tuple(peer for peer in self.peers.values() if peer.state >= PeerState.RESYNCING)
        pending.needed = tuple(peer for peer in self._stream.receivers if peer.needed)
        pending.followed = tuple(peer for peer in self._stream.receivers if peer.followed)
        self.missing = frozenset(self._in_sync_set.needed() - {peer.node for peer in pending.needed})
        stored_generation = min(
            [self._in_sync_set.stored_generation, *(peer.stored_generation for peer in pending.needed)]
        )
        pending.blocked = bool(self.missing) or stored_generation < record.generation
        self._on_required_updated()

    def reconcile_in_sync_set(self) -> None:
        """Request the next necessary change to the in-sync set, if there is one.

        Dropping lost replicas comes first, then adding a ready one, then settling a request that got no response.
        """
        in_sync_set = self._in_sync_set
        if in_sync_set.request_pending or not in_sync_set.start_generation:
            return None
        lost = tuple(sorted(node for node in in_sync_set.needed() if self._should_drop_from_in_sync_set(node)))
        if lost:
            self._on_event(
                ReplicaEvent(
                    msg(
                        "directory_replica.continuing_without",
                        "continuing without the replica on {names}",
                        names=", ".join(lost),
                    )
                )
            )
            return in_sync_set.request(Drop(lost))
        ready = next((peer for peer in self.peers.values() if peer.state == PeerState.READY), None)
        if ready is not None:
            return in_sync_set.request(Add(ready.node, ready.incarnation))
        if in_sync_set.is_uncertain:
            return in_sync_set.request(Settle())
        return None

    def _should_drop_from_in_sync_set(self, node: str) -> bool:
        peer = self.peers.get(node)
        if peer is not None and peer.state == PeerState.WAITING:
            return True  # it differs and needs a resync; until then the group must not start there
        if node not in self.checkpoints.nodes:
            return True  # it has left the group
        if node in self.async_senders:
            return True  # it is at another site
        if node in self.departures and (self.checkpoints.dirty or (peer is None and self._is_app_waiting())):
            return True  # it is shutting down; the replica of an idle group stays, so that it can start alone later
        if not (self._is_app_waiting() or any(sender.awaits_checkpoint for sender in self.async_senders.values())):
            return False
        if peer is not None and peer.state >= PeerState.RESYNCING:
            return False
        return self.checkpoints.dirty or self.now - self._last_contact.get(node, self.now) >= self.limits.loss_timeout
