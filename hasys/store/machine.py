"""The replicated state: every object, changed by committed commands alone.

Deterministic: the same commands in the same order give the same state and answers on every member. A command is one
transaction: all of its mutations, or none. Stored objects are shared with readers and never mutated: each change puts a
new message in place of the old one.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import NamedTuple

from google.protobuf.message import DecodeError

from hasys.api.schema.kinds import Ref, copy_object, group_of, ref_of, unwrap
from hasys.store.indexes import ObjectIndex
from hasys.store.transaction import FINISHED_STATES, CommandRefused, Transaction
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.v1.api_pb2 import WatchResponse

MAX_EVENTS = 5_000
"""The newest events stay; older ones go without a trace in watches."""
MAX_FINISHED_OPERATIONS = 1_000
"""The newest finished operations stay."""
SNAPSHOT_PART_OBJECTS = 500
"""Objects of one piece of a snapshot."""
MAX_CACHED_OUTCOMES = 4_096
"""Answers kept for repeated command ids: more than can be in flight."""


class ObjectChange(NamedTuple):
    """One committed change, as watchers see it."""

    type: WatchResponse.Type.ValueType
    ref: Ref
    object: pb.Object
    """The new object; for DELETED the last one, with the resource version of its deletion."""


CachedOutcome = tuple[str, bytes]
"""Id of a command and the answer to it, encoded."""
ChangeListener = Callable[[int, Sequence[ObjectChange]], None]
"""Is told log index and changes after a command changed something. No changes: a snapshot replaced everything."""


class ClusterStateMachine:
    """Implements ``hasys.store.port.StateMachine``, and the reads of server and controllers."""

    def __init__(self) -> None:
        self._index = 0
        self._store = ObjectIndex()
        self._event_serial = 0
        self._min_epoch = 0
        self._finished: OrderedDict[Ref, None] = OrderedDict()
        self._outcomes: OrderedDict[str, bytes] = OrderedDict()
        self._listeners: list[ChangeListener] = []

    # ------------------------------------------------------------ reads
    def cached_outcome(self, command_id: str) -> bytes | None:
        """The outcome of the command of that id, if it is among the last ones that were applied."""
        return self._outcomes.get(command_id) if command_id else None

    @property
    def revision(self) -> int:
        """Index of the last applied command."""
        return self._index

    def get(self, ref: Ref) -> pb.Object | None:
        """The object of that identity. Do not change it."""
        return self._store.objects.get(ref)

    def list(self, kind: str = "", group: str = "", limit: int = 0) -> list[pb.Object]:
        """Objects of a kind (empty: all) that are about a group (empty: all), sorted by identity; events by age. With
        a limit: only so many, and of events the newest."""
        store = self._store
        if kind in ("", "Event"):
            events: Iterable[pb.Object] = store.by_kind("Event").values()
        else:
            events = ()
        refs = sorted(ref for ref in store.candidate_refs(kind, group) if ref.kind != "Event")
        objects = [store.objects[ref] for ref in refs]
        if group:
            objects = [obj for obj in objects if group_of(obj) == group]
            events = (obj for obj in events if group_of(obj) == group)
        recent = list(events)
        if limit:
            objects = objects[:limit]
            recent = recent[-limit:]
        return objects + recent

    def count(self, kind: str) -> int:
        return len(self._store.by_kind(kind))

    def group(self, name: str) -> pb.Group | None:
        obj = self._store.objects.get(Ref("Group", "", name))
        return obj.group if obj is not None else None

    def node(self, name: str) -> pb.Node | None:
        obj = self._store.objects.get(Ref("Node", "", name))
        return obj.node if obj is not None else None

    def cluster(self) -> pb.Cluster | None:
        """The cluster object; None before the first leader wrote it."""
        for obj in self._store.by_kind("Cluster").values():
            return obj.cluster
        return None

    @property
    def primary_site(self) -> str:
        """The site to whose nodes groups go by themselves."""
        cluster = self.cluster()
        return cluster.status.home if cluster is not None else ""

    @property
    def successor(self) -> str:
        """The member with which all goes on at another site; empty: this history goes on."""
        cluster = self.cluster()
        return cluster.status.heir if cluster is not None else ""

    @property
    def generations_behind(self) -> int:
        """How many histories later the next one has to be, to be beyond what members saw at another site; or 0."""
        cluster = self.cluster()
        return cluster.status.behind if cluster is not None else 0

    @property
    def level(self) -> int:
        """What every member understands, see :mod:`hasys.model.level`."""
        return self._store.level

    def members_of(self, group: str) -> Mapping[Ref, pb.Object]:
        """The resources and monitors of a group now; read it before the next change."""
        return self._store.by_group(group)

    def holders_of_address(self, address: str) -> tuple[Ref, ...]:
        """The virtual IPs that claim an address (any prefix length)."""
        return self._store.by_address(address)

    def subscribe(self, listener: ChangeListener) -> Callable[[], None]:
        """Call the listener on every change; returns what ends the subscription."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    # ------------------------------------------------------------ StateMachine
    def apply(self, index: int, command: bytes) -> bytes:
        """Apply one committed command. Bad input is answered, never raised, and changes nothing."""
        self._index = index
        try:
            parsed = store_pb2.Command.FromString(command)
        except DecodeError:
            return _refusal_outcome("Invalid", "the command cannot be read").SerializeToString()
        cached = self._outcomes.get(parsed.id) if parsed.id else None
        if cached is not None:
            return cached
        outcome = self._apply(index, parsed).SerializeToString()
        if parsed.id:
            self._outcomes[parsed.id] = outcome
            if len(self._outcomes) > MAX_CACHED_OUTCOMES:
                self._outcomes.popitem(last=False)
        return outcome

    def _apply(self, index: int, command: store_pb2.Command) -> store_pb2.Outcome:
        transaction = Transaction(self._store, index, command, self._event_serial, self._min_epoch)
        try:
            transaction.run()
        except CommandRefused as refusal:
            return _refusal_outcome(refusal.code, refusal.message)
        self._event_serial = transaction.event_serial
        self._min_epoch = transaction.min_epoch
        changes = [self._commit(ref, new, index) for ref, new in transaction.staged.items()]
        self._track_finished(transaction.staged)
        changes.extend(self._evict_operations(index))
        self._evict_events()
        effective = [change for change in changes if change is not None]
        if effective:
            self._notify(index, effective)
        return store_pb2.Outcome(done=True, resource_version=index)

    def _commit(self, ref: Ref, new: pb.Object | None, index: int) -> ObjectChange | None:
        old = self._store.objects.get(ref)
        if new is None:
            return self._remove(ref, index) if old is not None else None
        if new is old:
            return None
        self._store.put(ref, new)
        return ObjectChange(WatchResponse.MODIFIED if old is not None else WatchResponse.ADDED, ref, new)

    def _track_finished(self, staged: Mapping[Ref, pb.Object | None]) -> None:
        """Sorted, so that a restored member forgets in the same order."""
        for ref in sorted([ref for ref in staged if ref.kind == "Operation"]):
            if (obj := staged[ref]) is not None and obj.operation.status.state in FINISHED_STATES:
                self._finished.setdefault(ref)

    def _remove(self, ref: Ref, index: int) -> ObjectChange:
        last = copy_object(self._store.remove(ref))
        unwrap(last).metadata.resource_version = index
        self._finished.pop(ref, None)
        return ObjectChange(WatchResponse.DELETED, ref, last)

    def _evict_operations(self, index: int) -> Iterable[ObjectChange]:
        while len(self._finished) > MAX_FINISHED_OPERATIONS:
            yield self._remove(next(iter(self._finished)), index)

    def _evict_events(self) -> None:
        events = self._store.by_kind("Event")
        while len(events) > MAX_EVENTS:
            self._store.remove(next(iter(events)))

    def snapshot(self) -> bytes:
        """The whole state; equal states give equal bytes."""
        return b"".join(self.snapshot_parts())

    def snapshot_parts(self) -> Iterator[bytes]:
        """The same piece by piece, of the state as it is at this call, whatever is applied meanwhile: objects are
        replaced and never changed, so a copy of their table is enough. Each piece takes a few milliseconds."""
        head = store_pb2.Snapshot(index=self._index, event_serial=self._event_serial, epoch_floor=self._min_epoch)
        events = list(self._store.by_kind("Event").values())
        return _encode_parts(head, dict(self._store.objects), events, list(self._outcomes.items()))

    def restore(self, index: int, data: bytes) -> None:
        """Replace everything by a snapshot. Raises ValueError, and changes nothing, when it cannot be read."""
        try:
            snapshot = store_pb2.Snapshot.FromString(data)
        except DecodeError as e:
            raise ValueError(f"snapshot after entry {index} cannot be read: {e}") from None
        store = ObjectIndex()
        finished = []
        for obj in snapshot.objects:
            detached = copy_object(obj)  # a part of the snapshot would keep all of it in memory
            ref = ref_of(detached)
            store.put(ref, detached)
            if ref.kind == "Operation" and detached.operation.status.state in FINISHED_STATES:
                finished.append((detached.operation.metadata.resource_version, ref))
        self._index = snapshot.index  # of its last command: the log may have gone on with entries that are none
        self._store = store
        self._event_serial = snapshot.event_serial
        self._min_epoch = snapshot.epoch_floor
        self._finished = OrderedDict((ref, None) for _, ref in sorted(finished))
        self._outcomes = OrderedDict((cached.id, cached.outcome.SerializeToString()) for cached in snapshot.recent)
        self._notify(self._index, ())

    def _notify(self, index: int, changes: Sequence[ObjectChange]) -> None:
        for listener in tuple(self._listeners):
            listener(index, changes)


def _encode_parts(
    head: store_pb2.Snapshot,
    objects: Mapping[Ref, pb.Object],
    events: Sequence[pb.Object],
    outcomes: Sequence[CachedOutcome],
) -> Iterator[bytes]:
    """Messages that follow each other are one message (protobuf's encoding), so each part is a snapshot of its own."""
    tables: defaultdict[tuple[str, str], list[Ref]] = defaultdict(list)
    refs = iter(objects)
    while batch := list(islice(refs, 10 * SNAPSHOT_PART_OBJECTS)):
        for ref in batch:
            if ref.kind != "Event":  # which come by age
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
    yield head.SerializeToString(deterministic=True)  # of a state without anything


def _refusal_outcome(code: str, message: str) -> store_pb2.Outcome:
    return store_pb2.Outcome(done=False, code=code, message=message)
