"""The stored objects, with the indexes that reads and invariant checks need. No validation happens here."""

from __future__ import annotations

from collections import OrderedDict

from hasys.api.schema.kinds import MEMBER_KINDS, Ref
from hasys.api.schema.max_supported_cluster_level import highest_common_level
from hasys.model.addresses import strip_prefix_length
from hasys.v1 import objects_pb2 as pb

_MEMBER_KINDS = frozenset(MEMBER_KINDS)


class ObjectIndex:
    """The stored objects, indexed by reference, kind, group and claimed address. Insertion order is preserved."""

    def __init__(self) -> None:
        self.objects: dict[Ref, pb.Object] = {}
        self.total_bytes = 0
        """The encoded size of all objects, including events and operations."""
        self.level = highest_common_level(())
        """The cluster level from the Cluster object, or this member's own level until that object exists."""
        self._by_kind: dict[str, dict[Ref, pb.Object]] = {"Event": OrderedDict()}
        """The objects by kind.

        Events use an ``OrderedDict``: each new event evicts the oldest, and a dict would scan all deleted slots to find
        it.
        """
        self._sizes: dict[Ref, int] = {}
        """The encoded size of each object, cached because asking a message for its size encodes it."""
        self._by_group: dict[str, dict[Ref, pb.Object]] = {}
        self._by_address: dict[str, dict[Ref, None]] = {}

    def _update_cluster_level(self) -> None:
        self.level = highest_common_level(obj.cluster.status.level for obj in self.by_kind("Cluster").values())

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
