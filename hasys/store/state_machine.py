"""The replicated state machine, which holds every object and is changed only by committed commands.

It is deterministic: the same commands in the same order produce the same state and responses on every member. A command
is one transaction, so either all of its mutations are applied or none. Stored objects are shared with readers and are
never mutated; each change replaces the old message with a new one.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import NamedTuple

from google.protobuf.message import DecodeError

from hasys.api.schema.kinds import Ref, copy_object, group_of, ref_of, unwrap
from hasys.model.cluster_level import BASE_LEVEL
from hasys.model.coded_messages import encode_codes, msg
from hasys.store.indexed_objects import ObjectIndex
from hasys.store.transaction import FINISHED_STATES, CommandRefused, Transaction
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.v1.api_pb2 import WatchResponse

MAX_EVENTS = 5_000
"""Number of events that are retained. Older events are dropped without notifying watches."""
MAX_FINISHED_OPERATIONS = 1_000
"""Number of finished operations that are retained."""
LARGE_REPLY_CHARS, LARGE_REPLY_OPERATIONS = 4 * 1024, 64
"""A reply above this size is retained only until this many further operations have finished."""
SNAPSHOT_PART_OBJECTS = 500
"""Number of objects in one part of a snapshot."""
MAX_CACHED_OUTCOMES = 4_096
"""Number of outcomes that are kept to deduplicate resent commands. It exceeds the number that can be in flight."""


class ObjectChange(NamedTuple):
    """One committed change, as watchers see it."""

    type: WatchResponse.Type.ValueType
    ref: Ref
    object: pb.Object
    """The new object. For DELETED, the last version of the object, with the resource version of its deletion."""


CachedOutcome = tuple[str, bytes]
"""The ID of a command and its encoded outcome."""
ChangeListener = Callable[[int, Sequence[ObjectChange]], None]
"""Called with the log index and the changes of a command. An empty list means that a snapshot replaced the state."""


class ClusterStateMachine:
    """Implements ``hasys.store.interfaces.StateMachine``, and serves reads for the API server and the controllers."""

    def __init__(self, *, pack_events: bool = False) -> None:
        """``pack_events`` saves memory, and makes listing the events slower. It does not affect the state."""
        self._index = 0
        self._pack_events = pack_events
        self._store = ObjectIndex(pack_events=pack_events)
        self._event_serial = 0
        self._min_epoch = 0
        self._finished: OrderedDict[Ref, None] = OrderedDict()
        self._outcomes: OrderedDict[str, bytes] = OrderedDict()
        self._listeners: list[ChangeListener] = []

    # ------------------------------------------------------------ reads
    def cached_outcome(self, command_id: str) -> bytes | None:
        """Return the encoded outcome of a recently applied command, or None if the ID is not known."""
        return self._outcomes.get(command_id) if command_id else None

    @property
    def revision(self) -> int:
        """The index of the last applied command."""
        return self._index

    def get(self, ref: Ref) -> pb.Object | None:
        """Return the object, or None if it does not exist. The caller must not modify it."""
        return self._store.get(ref)

    def list(self, kind: str = "", group: str = "", limit: int = 0) -> list[pb.Object]:
        """Return the objects of a kind that concern a group. An empty ``kind`` or ``group`` matches all.

        Objects are sorted by reference, followed by the events from oldest to newest. ``limit`` applies separately to
        both, and selects the newest events.
        """
        store = self._store
        events: Iterable[pb.Object] = store.events if kind in ("", "Event") else ()
        refs = sorted(store.candidate_refs_for_listing(kind, group))
        objects = [store.objects[ref] for ref in refs]
        if group:
            objects = [obj for obj in objects if group_of(obj) == group]
            events = (obj for obj in events if group_of(obj) == group)
        recent = list(events)
        if limit:
            objects = objects[:limit]
            recent = recent[-limit:]
        return objects + recent

    def iterate_newest_events(self, group: str) -> Iterator[pb.Object]:
        """Iterate from a group's newest event to its oldest. No command may be applied meanwhile."""
        return self._store.events.iterate_newest(group)

    def count(self, kind: str) -> int:
        return len(self._store.events if kind == "Event" else self._store.by_kind(kind))

    @property
    def total_bytes(self) -> int:
        """The encoded size of all objects, including events and operations."""
        return self._store.total_bytes

    @property
    def object_count(self) -> int:
        """The number of objects, not counting events."""
        return len(self._store.objects)

    def group(self, name: str) -> pb.Group | None:
        obj = self._store.objects.get(Ref("Group", "", name))
        return obj.group if obj is not None else None

    def node(self, name: str) -> pb.Node | None:
        obj = self._store.objects.get(Ref("Node", "", name))
        return obj.node if obj is not None else None

    def cluster(self) -> pb.Cluster | None:
        """Return the Cluster object, or None until the first leader has written it."""
        for obj in self._store.by_kind("Cluster").values():
            return obj.cluster
        return None

    @property
    def primary_site(self) -> str:
        """The site on whose nodes groups are placed automatically."""
        cluster = self.cluster()
        return cluster.status.home if cluster is not None else ""

    @property
    def next_generation_starter(self) -> str:
        """The member at another site that starts the next cluster generation, or "" while this generation continues."""
        cluster = self.cluster()
        return cluster.status.heir if cluster is not None else ""

    @property
    def generations_behind(self) -> int:
        """How far the cluster generation number must advance to exceed all that were seen at other sites, or 0."""
        cluster = self.cluster()
        return cluster.status.behind if cluster is not None else 0

    @property
    def cluster_level(self) -> int:
        """The cluster level that every member supports; see :mod:`hasys.model.cluster_level`."""
        return max(self._store.level, BASE_LEVEL)

    def members_of(self, group: str) -> Mapping[Ref, pb.Object]:
        """Return the resources and monitors of a group. The mapping is valid only until the next change."""
        return self._store.by_group(group)

    def holders_of_address(self, address: str) -> tuple[Ref, ...]:
        """Return the virtual IPs that claim an address, with any prefix length."""
        return self._store.virtual_ips_by_address(address)

    def subscribe(self, listener: ChangeListener) -> Callable[[], None]:
        """Call the listener on every change. Return a function that cancels the subscription."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    # ------------------------------------------------------------ StateMachine
    def apply(self, index: int, command: bytes) -> bytes:
        """Apply one committed command and return its encoded outcome.

        Invalid input changes nothing and never raises.
        """
        self._index = index
        try:
            parsed = store_pb2.Command.FromString(command)
        except DecodeError:
            return _refusal_outcome(
                "Invalid", msg("transaction.undecodable", "cannot decode the command")
            ).SerializeToString()
        cached = self._outcomes.get(parsed.id) if parsed.id else None
        if cached is not None:
            return cached
        outcome = self._apply_command(index, parsed).SerializeToString()
        if parsed.id:
            self._outcomes[parsed.id] = outcome
            if len(self._outcomes) > MAX_CACHED_OUTCOMES:
                self._outcomes.popitem(last=False)
        return outcome

    def _apply_command(self, index: int, command: store_pb2.Command) -> store_pb2.Outcome:
        transaction = Transaction(self._store, index, command, self._event_serial, self._min_epoch)
        try:
            transaction.run()
        except CommandRefused as refusal:
            return _refusal_outcome(refusal.code, refusal.message)
        self._event_serial = transaction.event_serial
        self._min_epoch = transaction.min_epoch
        changes = [self._commit_staged_object(ref, new, index) for ref, new in transaction.staged.items()]
        self._track_finished_operations(transaction.staged)
        changes.extend(self._evict_operations(index))
        self._evict_events()
        effective = [change for change in changes if change is not None]
        if effective:
            self._notify_listeners(index, effective)
        return store_pb2.Outcome(done=True, resource_version=index)

    def _commit_staged_object(self, ref: Ref, new: pb.Object | None, index: int) -> ObjectChange | None:
        """Store or remove one staged object. Return the change, or None if nothing changed."""
        old = self._store.get(ref)
        if new is None:
            return self._remove_object(ref, index) if old is not None else None
        if new is old:
            return None
        self._store.put(ref, new)
        return ObjectChange(WatchResponse.MODIFIED if old is not None else WatchResponse.ADDED, ref, new)

    def _track_finished_operations(self, staged: Mapping[Ref, pb.Object | None]) -> None:
        """Track newly finished operations, in sorted order so that a restored member evicts them in the same order."""
        for ref in sorted([ref for ref in staged if ref.kind == "Operation"]):
            if (obj := staged[ref]) is not None and obj.operation.status.state in FINISHED_STATES:
                self._finished.setdefault(ref)
                self._drop_old_reply()

    def _drop_old_reply(self) -> None:
        """Keep large replies from filling the store. The operation's version, which orders the evictions, stays."""
        ref = next(islice(reversed(self._finished), LARGE_REPLY_OPERATIONS, None), None)
        if ref and (old := self._store.get(ref)) and len(old.operation.status.run.reply) > LARGE_REPLY_CHARS:
            new = copy_object(old)
            new.operation.status.run.reply = "{}"  # A late reader must not take the output for the reply.
            self._store.put(ref, copy_object(new))  # Only a fresh copy releases the memory of the old text.

    def _remove_object(self, ref: Ref, index: int) -> ObjectChange:
        last = copy_object(self._store.remove(ref))
        unwrap(last).metadata.resource_version = index
        self._finished.pop(ref, None)
        return ObjectChange(WatchResponse.DELETED, ref, last)

    def _evict_operations(self, index: int) -> Iterable[ObjectChange]:
        while len(self._finished) > MAX_FINISHED_OPERATIONS:
            yield self._remove_object(next(iter(self._finished)), index)

    def _evict_events(self) -> None:
        events = self._store.events
        while len(events) > MAX_EVENTS:
            self._store.remove(Ref("Event", "", events.oldest_name()))

    def snapshot(self) -> bytes:
        """Return the encoded state. Equal states produce equal bytes."""
        return b"".join(self.snapshot_parts())

    def snapshot_parts(self) -> Iterator[bytes]:
        """Return the encoded state as of this call, in parts that each take a few milliseconds to produce.

        Commands may be applied while the parts are consumed. Objects are replaced rather than mutated, so a shallow
        copy of the object table is sufficient.
        """
        head = store_pb2.Snapshot(index=self._index, event_serial=self._event_serial, epoch_floor=self._min_epoch)
        events = iter(self._store.events)
        return _encode_snapshot_parts(head, dict(self._store.objects), events, list(self._outcomes.items()))

    def restore(self, index: int, data: bytes) -> None:
        """Replace the state with a snapshot. Raises ``ValueError``, with nothing changed, if it cannot be decoded."""
        try:
            snapshot = store_pb2.Snapshot.FromString(data)
        except DecodeError as e:
            raise ValueError(
                msg(
                    "transaction.snapshot_undecodable",
                    "cannot decode the snapshot at entry {index}: {output}",
                    index=index,
                    output=e,
                )
            ) from None
        store = ObjectIndex(pack_events=self._pack_events)
        finished = []
        for obj in snapshot.objects:
            detached = copy_object(obj)  # a submessage would keep the whole snapshot in memory
            ref = ref_of(detached)
            store.put(ref, detached)
            if ref.kind == "Operation" and detached.operation.status.state in FINISHED_STATES:
                finished.append((detached.operation.metadata.resource_version, ref))
        self._index = snapshot.index  # of the last command; later log entries may not be commands
        self._store = store
        self._event_serial = snapshot.event_serial
        self._min_epoch = snapshot.epoch_floor
        self._finished = OrderedDict((ref, None) for _, ref in sorted(finished))
        self._outcomes = OrderedDict((cached.id, cached.outcome.SerializeToString()) for cached in snapshot.recent)
        self._notify_listeners(self._index, ())

    def _notify_listeners(self, index: int, changes: Sequence[ObjectChange]) -> None:
        for listener in tuple(self._listeners):
            listener(index, changes)


def _encode_snapshot_parts(
    head: store_pb2.Snapshot,
    objects: Mapping[Ref, pb.Object],
    events: Iterable[pb.Object],
    outcomes: Sequence[CachedOutcome],
) -> Iterator[bytes]:
    """Yield the snapshot as a sequence of ``Snapshot`` messages, which protobuf parses as one when concatenated."""
    tables: defaultdict[tuple[str, str], list[Ref]] = defaultdict(list)
    refs = iter(objects)
    while batch := list(islice(refs, 10 * SNAPSHOT_PART_OBJECTS)):
        for ref in batch:
            tables[ref.kind, ref.group].append(ref)
        if len(batch) == 10 * SNAPSHOT_PART_OBJECTS:
            yield b""
    ordered = (ref for table in sorted(tables) for ref in sorted(tables[table]))
    state = chain((objects[ref] for ref in ordered), events)
    while part := list(islice(state, SNAPSHOT_PART_OBJECTS)):
        head.objects.extend(part)
        yield head.SerializeToString(deterministic=True)
        head = store_pb2.Snapshot()
    remaining = iter(outcomes)
    while chunk := list(islice(remaining, SNAPSHOT_PART_OBJECTS)):
        for command_id, outcome in chunk:
            head.recent.add(id=command_id).outcome.ParseFromString(outcome)
        yield head.SerializeToString(deterministic=True)
        head = store_pb2.Snapshot()
    yield head.SerializeToString(deterministic=True)  # carries the header if the state is empty


def _refusal_outcome(code: str, message: str) -> store_pb2.Outcome:
    return store_pb2.Outcome(done=False, code=code, message=message, codes=encode_codes(message))
