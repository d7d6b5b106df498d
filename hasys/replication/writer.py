"""The one copy of a group that the application writes to, and how it keeps the others the same.

Every change is made here first, then sent; it is confirmed when each *needed* node has it. Needed are the members of
the set as the store last answered it, and a copy that is being added, from the last checkpoint of its join on.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from hasys.model.copyset import Add, Begin, CopySet
from hasys.replication import listing
from hasys.replication.agreement import InSyncSet
from hasys.replication.changes import Attributes, AttributesChanged, Change, ObjectId, Written
from hasys.replication.checkpoints import CheckpointManager
from hasys.replication.company import ReplicaSet
from hasys.replication.ids import IdGenerator
from hasys.replication.messages import Applied, Flush, Flushed, IntentRecords, PutObject, ToPrimary
from hasys.replication.outside import Callback, InSyncStore, Link, LocalReplica, Spool
from hasys.replication.peer import Peer, PeerState, ReplicationLimits
from hasys.replication.pending import PendingWrites
from hasys.replication.port import BLOCK_BYTES, Touched
from hasys.replication.rounds import AsyncSender, SenderContext
from hasys.replication.stream import ChangeStream


class Primary:
    """Is :class:`hasys.replication.port.Replicator` for the file system, and one end of each link for the worker.

    The worker keeps trying to connect to every other node of the group, and hands each link in with :meth:`connected`.
    It calls :meth:`tick` some times a second, and :meth:`work` as long as that has something to do.
    """

    def __init__(
        self,
        replica: LocalReplica,
        store: InSyncStore,
        nodes: Iterable[str],
        random_bytes: Callable[[int], bytes],
        on_ended: Callable[[str], None],
        on_event: Callable[[str], None] = lambda text: None,
        limits: ReplicationLimits | None = None,
        clock: Callable[[], int] = lambda: 0,
    ) -> None:
        """``nodes``: all of the group; ``random_bytes``: random bytes; ``on_ended``: this node must serve no more, and why;
        ``on_event``: something that an operator wants to know; ``clock``: nanoseconds since 1970."""
        self.replica = replica
        self.limits = limits or ReplicationLimits()
        self.stop_reason = ""
        """Why nothing is confirmed any more."""
        self._random_bytes = random_bytes
        self._clock = clock
        self._on_ended = on_ended
        self.stream = ChangeStream(replica.objects)
        self.pending = PendingWrites()
        self.in_sync_set = InSyncSet(replica, store, self._on_set_changed, self.on_failed)
        self._replicas = ReplicaSet(
            replica,
            self.in_sync_set,
            self.stream,
            self.pending,
            self.limits,
            on_event,
            self._is_app_waiting,
            self._advance,
        )
        self.checkpoints = self._replicas.checkpoints = CheckpointManager(
            replica, frozenset(nodes), random_bytes, self.stream.send, self.on_failed, self._replicas.update_required
        )
        self.checkpoints.retained_segments = self._replicas.retained_segments
        self._id_generator = self._replicas.id_generator = IdGenerator(0, bytes(4))
        self._held: list[tuple[Sequence[Touched], Callback]] = []
        """Changes that would make a copy different that may still come back equal."""
        self._batch = 0
        self.durable = 0
        self._log_progress = (0, 0.0)
        """What was durable when that changed last, or when nothing waited."""
        self._awaiting_log: deque[tuple[int, Sequence[Touched], Callback]] = deque()
        """Changes whose entries are on their way to the disk."""
        self._on_stopped: Callback | None = None
        self._handover_node = ""
        self._handover_requested = False
        """The store is asked to let that copy in."""

    # ---- for the worker ----

    @property
    def peers(self) -> dict[str, Peer]:
        """The receivers that are connected."""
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
        """The guard permits the start. ``on_started``: this node writes; mount, and call :meth:`on_connected` from now on.
        The rest: see :class:`Begin`."""
        begin = Begin(self.replica.incarnation, self._random_bytes(8).hex(), overridden, keeps, won)
        self.in_sync_set.begin(record, epoch, begin, partial(self._on_started, on_started))

    def _on_started(self, on_started: Callback) -> None:
        self._id_generator = self._replicas.id_generator = IdGenerator(
            self.in_sync_set.start_generation, self._random_bytes(4)
        )
        self.checkpoints.begin()
        self._on_set_changed()
        on_started()

    def on_connected(self, node: str, link: Link) -> None:
        """A new link to the receiver there, in place of an earlier one."""
        self._replicas.on_connected(node, link)

    def on_disconnected(self, node: str, link: Link) -> None:
        """Nothing comes from there any more, and nothing arrives."""
        self._replicas.on_disconnected(node, link)

    def configure(self, nodes: Sequence[str], limits: ReplicationLimits) -> None:
        """The group's nodes and the settings may be others now."""
        self.limits = limits
        self.checkpoints.nodes = frozenset(nodes)
        self._replicas.limits = limits

    def configure_remote(self, spools: Mapping[str, Spool]) -> None:
        """These copies are at another site: they get rounds, packed there, and nothing waits for them."""
        replicas = self._replicas
        for node in replicas.async_senders.keys() ^ spools.keys():
            if node in replicas.peers:  # it connects again, in its new part
                replicas.disconnect(replicas.peers[node], "its site, or that of the writer, is another one now")
            if node in replicas.async_senders:
                sender = replicas.async_senders.pop(node)
                self.stream.watchers = tuple(watcher for watcher in self.stream.watchers if watcher is not sender)
                sender.reset()
        for node in spools.keys() - replicas.async_senders.keys():
            context = SenderContext(
                self.replica,
                spools[node],
                replicas.checkpoint_for_batch,
                replicas.is_durable,
                replicas.repeat_checkpoint,
                lambda: self.in_sync_set.record.generation,
                self._random_bytes,
                self._clock,
            )
            replicas.async_senders[node] = AsyncSender(context)

    def async_sender(self, node: str) -> AsyncSender | None:
        """Of a copy at another site."""
        return self._replicas.async_senders.get(node)

    def drop_reason(self, node: str) -> str:
        """Why a node that is there does not take part; "" when nothing is wrong with it."""
        return self._replicas.drop_reason(node)

    def mark_dead(self, node: str) -> None:
        """The agent knows that the node is dead: it is not waited for."""
        self._replicas.mark_dead(node)

    def on_message(self, node: str, link: Link, number: int, message: ToPrimary) -> None:
        """A frame from a receiver."""
        if type(message) is Applied or type(message) is Flushed:
            return self.confirmed(node, link, number, type(message) is Flushed)
        peer = self._replicas.peers.get(node)
        if peer is not None and peer.link is link:
            peer.heard = True
            self._replicas.heard(peer, number, message)
        return None

    def confirmed(self, node: str, link: Link, number: int, synced: bool) -> None:
        """The copy there has everything up to this change. ``synced``: it is an fsync, and done."""
        peer = self._replicas.peers.get(node)
        if peer is None or peer.link is not link:
            return
        peer.heard = True
        if synced:
            self.pending.flushed(peer, number)
        if number > peer.done:
            peer.done = number
            self.pending.answer()

    def on_failed(self, reason: str) -> None:
        """This copy, or this node's time, is over: nothing is confirmed any more."""
        if not self.stop_reason:
            self.stop_reason, self.pending.blocked, self.in_sync_set.start_generation = reason, True, 0
            self._replicas.close(reason)
            self._on_ended(reason)

    def stop(self, on_stopped: Callback, handover_node: str = "") -> None:
        """The application has ended, nothing is mounted. ``on_stopped``: all copies are equal, on their disks; also the one
        at another site to which the group goes."""
        if not self.in_sync_set.start_generation:
            return on_stopped()
        self._on_stopped = on_stopped
        if (sender := self.async_sender(handover_node)) is not None:
            self._handover_node, sender.urgent = handover_node, True
        self._replicas.checkpoint()
        return self._replicas.reconcile_membership()

    def tick(self, now: float) -> None:
        """Time goes on."""
        if self.stop_reason or not self.in_sync_set.start_generation:
            self._replicas.now = now  # who is missing at the begin is missing since then
            self.pending.tick(now)
            self._log_progress = self.durable, now
            return None
        self._replicas.tick(now)
        self.pending.tick(now)
        if self._is_stuck(now):
            return self.on_failed(f"the disk has not answered for {self.limits.stuck:g} s")
        if self.checkpoints.is_due(now, self.stream.number, self.limits):
            self._replicas.checkpoint()
        self.in_sync_set.report_local_changes()
        return self._advance() if self._handover_node else self._replicas.reconcile_membership()

    def _is_stuck(self, now: float) -> bool:
        """This node's disk stands still, and another copy could be served."""
        if self._log_progress[0] != self.durable or not self._awaiting_log:
            self._log_progress = self.durable, now
        timed_out = now - self._log_progress[1] >= self.limits.stuck or self.pending.is_stuck(now, self.limits)
        return timed_out and any(peer.state == PeerState.IN_SYNC for peer in self.pending.needed)

    def work(self, under_load: bool = False) -> bool:
        """Do one piece of each join, a small one if ``under_load``; False: there is nothing to do before something arrives,
        or the next tick."""
        return self._replicas.work(under_load)

    @property
    def change_count(self) -> int:
        """How many there were so far."""
        return self.stream.number

    def verify(self) -> None:
        """Compare everything with the other copies, by the way. What differs is told, and mended by a join."""
        self._replicas.verify()

    # ---- for the file system ----

    def new_id(self) -> ObjectId:
        """See :class:`.port.Others`."""
        return self._id_generator.next()

    def before_change(self, touched: Sequence[Touched], proceed: Callback) -> None:
        """See :class:`.port.Others`."""
        batch = self.checkpoints.cover.required_batch(touched)
        if 0 <= batch <= self.durable:
            proceed()
        elif batch > 0:
            self._awaiting_log.append((batch, touched, proceed))
        elif self._replicas.missing and not self.checkpoints.dirty:
            self._held.append((touched, proceed))
            self._replicas.reconcile_membership()
        else:
            self._log_intent(touched, proceed)

    def _log_intent(self, touched: Sequence[Touched], proceed: Callback) -> None:
        self._batch += 1
        self._awaiting_log.append((self._batch, touched, proceed))
        added = self.checkpoints.cover.add_missing(touched, self._batch)
        self.checkpoints.dirty = True
        records = listing.build_records(self.replica.objects, added)
        self.stream.send(IntentRecords(records))
        self.replica.log.add(records, partial(self._on_logged, self._batch))

    def _on_logged(self, batch: int) -> None:
        self.durable = max(self.durable, batch)
        waiting = self._awaiting_log
        ready = [item for item in waiting if item[0] <= self.durable]
        self._awaiting_log = deque(item for item in waiting if item[0] > self.durable)
        for _, touched, proceed in ready:
            self.before_change(touched, proceed)  # a new list may have been opened since

    def after_change(self, changes: Sequence[Change], reply: Callback) -> None:
        """See :class:`.port.Others`."""
        if not changes:
            return reply()  # no copy has to do anything
        for change in changes:
            self.stream.send_change(change)
        return self.pending.add(self.stream.number, reply)

    def unsure(self, id: ObjectId, offset: int, length: int, reply: Callback) -> None:
        """See :class:`.port.Others`."""
        objects, location = self.replica.objects, self.replica.objects.location(id)
        if location is None:
            return reply()
        state = objects.get_state(id)
        self.stream.locate(id)
        self.stream.send(PutObject(location.parent, location.name, state))
        mtime, end = state.attributes.mtime or 0, min(offset + length, state.attributes.size or 0)
        for watcher in self.stream.watchers:
            watcher.wrote(id, offset, length)
        for block_start in range(offset, end, BLOCK_BYTES):
            self.stream.send(
                Written(id, block_start, objects.read(id, block_start, min(BLOCK_BYTES, end - block_start)), mtime)
            )
        return self.after_change((AttributesChanged(id, Attributes(mtime=mtime)),), reply)

    def flush(self, id: ObjectId, data_only: bool, reply: Callable[[str], None]) -> None:
        """See :class:`.port.Others`."""
        self.stream.number += 1
        number, named = self.stream.number, self.stream.locate(id)
        self.pending.flush(number, reply, local_only=not named)
        if named:
            for peer in self.pending.needed:
                self.stream.send_to(peer, Flush(id, data_only))
        self.replica.objects.fsync(id, data_only, partial(self.flushed, number))

    def flushed(self, number: int, error: str) -> None:
        """A file is on this disk, or what failed."""
        if not error:
            self.pending.on_local_flush(number)
        elif any(peer.state == PeerState.IN_SYNC for peer in self.pending.needed):
            self.on_failed(error)  # another copy is whole: the group goes there
        else:
            self.pending.fail_flush(number, error)

    def forget(self, id: ObjectId) -> None:
        """See :class:`.port.Others`."""
        self.stream.forget(id)

    # ---- who is needed ----

    def _is_app_waiting(self) -> bool:
        return bool(self.pending or self._held or self._on_stopped)

    def _on_set_changed(self) -> None:
        if not self.stop_reason:
            self._replicas.on_set_changed()

    def _advance(self) -> None:
        """The others have changed: some change may go on, be confirmed, or wait for another set."""
        if self.stop_reason:
            self.pending.blocked = True
            return None
        if (
            self._on_stopped is not None
            and self._handover_requested
            and self._handover_node in self.in_sync_set.record.members
        ):
            return self._on_stopped()
        if not self._replicas.missing and self._held:
            held, self._held = self._held, []
            for touched, proceed in held:
                self.before_change(touched, proceed)
        self.pending.answer()
        self.pending.complete_flushes()
        nodes = {self.replica.node, *(peer.node for peer in self.pending.needed)}
        if self._on_stopped is not None and not self.pending.blocked and self.checkpoints.is_clean_on(nodes):
            if self._handover_node:
                return self._hand_over(self._handover_node)
            on_stopped, self._on_stopped = self._on_stopped, None
            on_stopped()
        return self._replicas.reconcile_membership()

    def _hand_over(self, node: str) -> None:
        """The copy at the other site is as this one is, and may be served. If it is not reached nobody waits for it."""
        sender, peer = self.async_sender(node), self._replicas.peers.get(node)
        if sender is None or peer is None or peer.state != PeerState.ASYNC:
            self._handover_node = ""
            self._advance()
        elif sender.is_current() and not self.in_sync_set.request_pending:
            self._handover_requested = True
            self.in_sync_set.request(Add(node, peer.incarnation))
