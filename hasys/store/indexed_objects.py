"""The stored objects, with the indexes that reads and invariant checks need. No validation happens here."""

from collections import OrderedDict
from collections.abc import Iterator

from hasys.api.schema.kinds import MEMBER_KINDS, Ref, group_of
from hasys.api.schema.max_supported_cluster_level import highest_common_level
from hasys.model.addresses import strip_prefix_length
from hasys.v1 import objects_pb2 as pb

_MEMBER_KINDS = frozenset(MEMBER_KINDS)


class EventList:
    """The stored events by name, from oldest to newest.

    A parsed event takes about six times as much memory as an encoded one. With ``packed``, events are therefore stored
    encoded, and every read parses them again.
    """

    def __init__(self, *, packed: bool = False) -> None:
        self._packed = packed
        # Each new event evicts the oldest, and a dict would scan all deleted slots to find it.
        self._events: OrderedDict[str, pb.Object | bytes] = OrderedDict()
        self._names_by_group: dict[str, list[str]] = {}

    def __len__(self) -> int:
        return len(self._events)

    def __iter__(self) -> Iterator[pb.Object]:
        """Iterate over the events as of this call. Later changes do not affect the iterator."""
        return map(_unpack, list(self._events.values()))

    def iterate_newest(self, group: str) -> Iterator[pb.Object]:
        """Iterate over a group's events from the newest to the oldest. The list must not change meanwhile."""
        return (_unpack(self._events[name]) for name in reversed(self._names_by_group.get(group, ())))

    def get(self, name: str) -> pb.Object | None:
        stored = self._events.get(name)
        return None if stored is None else _unpack(stored)

    def oldest_name(self) -> str:
        return next(iter(self._events))

    def put(self, name: str, event: pb.Object) -> None:
        """Add an event, or replace one with another about the same group."""
        if name not in self._events and (group := group_of(event)):
            self._names_by_group.setdefault(group, []).append(name)
        self._events[name] = event.SerializeToString() if self._packed else event

    def pop(self, name: str) -> pb.Object:
        event = _unpack(self._events.pop(name))
        if (names := self._names_by_group.get(group := group_of(event), [])) and name in names:
            names.remove(name)
            if not names:
                del self._names_by_group[group]
        return event


def _unpack(stored: pb.Object | bytes) -> pb.Object:
    return pb.Object.FromString(stored) if isinstance(stored, bytes) else stored


class ObjectIndex:
    """The stored objects, indexed by reference, kind, group and claimed address. Insertion order is preserved."""

    def __init__(self, *, pack_events: bool = False) -> None:
        self.objects: dict[Ref, pb.Object] = {}
        """All objects except the events."""
        self.events = EventList(packed=pack_events)
        self.total_bytes = 0
        """The encoded size of all objects, including events and operations."""
        self.level = highest_common_level(())
        """The level that the Cluster object stores, or this member's own level until that object exists."""
        self._by_kind: dict[str, dict[Ref, pb.Object]] = {}
        self._sizes: dict[Ref, int] = {}
        """The encoded size of each object, cached because asking a message for its size encodes it."""
        self._by_group: dict[str, dict[Ref, pb.Object]] = {}
        self._by_address: dict[str, dict[Ref, None]] = {}

    def _update_cluster_level(self) -> None:
        self.level = highest_common_level(obj.cluster.status.level for obj in self.by_kind("Cluster").values())

    def get(self, ref: Ref) -> pb.Object | None:
        if ref.kind == "Event":
            return None if ref.group else self.events.get(ref.name)
        return self.objects.get(ref)

    def by_kind(self, kind: str) -> dict[Ref, pb.Object]:
        return self._by_kind.get(kind, {})

    def by_group(self, name: str) -> dict[Ref, pb.Object]:
        return self._by_group.get(name, {})

    def candidate_refs_for_listing(self, kind: str, group: str) -> list[Ref]:
        """Return the references that a listing for this kind and group must examine."""
        if kind in _MEMBER_KINDS and group:
            return [ref for ref in self.by_group(group) if ref.kind == kind]
        return list(self.by_kind(kind) if kind else self.objects)

    def virtual_ips_by_address(self, address: str) -> tuple[Ref, ...]:
        """Return the virtual IPs that claim this address."""
        return tuple(self._by_address.get(strip_prefix_length(address), ()))

    def put(self, ref: Ref, obj: pb.Object) -> None:
        if ref.kind == "Event":
            old = self.events.get(ref.name)
            self.total_bytes += obj.ByteSize() - (0 if old is None else old.ByteSize())
            self.events.put(ref.name, obj)
            return
        if ref.kind == "VirtualIP" and ref not in self.objects:
            self._by_address.setdefault(strip_prefix_length(obj.virtual_ip.spec.address), {})[ref] = None
        size = obj.ByteSize()
        self.total_bytes += size - self._sizes.get(ref, 0)
        self.objects[ref], self._sizes[ref] = obj, size
        self._by_kind.setdefault(ref.kind, {})[ref] = obj
        if ref.kind in _MEMBER_KINDS:
            self._by_group.setdefault(ref.group, {})[ref] = obj
        elif ref.kind == "Cluster":
            self._update_cluster_level()

    def remove(self, ref: Ref) -> pb.Object:
        """Remove an object and return it. Raises ``KeyError`` if it does not exist."""
        if ref.kind == "Event":
            old = self.events.pop(ref.name)
            self.total_bytes -= old.ByteSize()
            return old
        old = self.objects.pop(ref)
        self.total_bytes -= self._sizes.pop(ref)
        del self._by_kind[ref.kind][ref]
        if ref.kind in _MEMBER_KINDS:
            members = self._by_group[ref.group]
            del members[ref]
            if not members:
                del self._by_group[ref.group]
        if ref.kind == "Cluster":
            self._update_cluster_level()
        if ref.kind == "VirtualIP":
            address = strip_prefix_length(old.virtual_ip.spec.address)
            claims = self._by_address[address]
            del claims[ref]
            if not claims:
                del self._by_address[address]
        return old
