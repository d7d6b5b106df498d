"""The stored objects with the indexes that reads and invariants need. No rules here."""

from __future__ import annotations

import ipaddress
from collections import OrderedDict
from functools import lru_cache

from hasys.api.schema.kinds import MEMBER_KINDS, Ref
from hasys.model.level import common_level
from hasys.v1 import objects_pb2 as pb

_MEMBER_KINDS = frozenset(MEMBER_KINDS)


@lru_cache(maxsize=4096)
def bare_address(text: str) -> str:
    """The address of ``10.0.0.1/24`` in its one canonical spelling. Raises ValueError when it is none."""
    return str(ipaddress.ip_interface(text).ip)


class ObjectIndex:
    """Objects by identity, kind, group and claimed address; insertion order is kept."""

    def __init__(self) -> None:
        self.objects: dict[Ref, pb.Object] = {}
        self.total_bytes = 0
        """Size of all objects together, encoded; events and operations included."""
        self.level = common_level(())
        """What every member understands: as the cluster's object says, before it is there what this one does."""
        self._by_kind: dict[str, dict[Ref, pb.Object]] = {"Event": OrderedDict()}
        """The oldest event goes with each new one: a dict would walk over all the gaps to find it."""
        self._sizes: dict[Ref, int] = {}
        """Asking an object encodes it."""
        self._by_group: dict[str, dict[Ref, pb.Object]] = {}
        self._by_address: dict[str, dict[Ref, None]] = {}

    def _update_level(self) -> None:
        self.level = common_level(obj.cluster.status.level for obj in self.by_kind("Cluster").values())

    def by_kind(self, kind: str) -> dict[Ref, pb.Object]:
        return self._by_kind.get(kind, {})

    def by_group(self, name: str) -> dict[Ref, pb.Object]:
        return self._by_group.get(name, {})

    def candidate_refs(self, kind: str, group: str) -> list[Ref]:
        """Identities that a list of this kind and group has to look at."""
        if kind in _MEMBER_KINDS and group:
            return [ref for ref in self.by_group(group) if ref.kind == kind]
        return list(self.by_kind(kind) if kind else self.objects)

    def by_address(self, address: str) -> tuple[Ref, ...]:
        """The virtual IPs that name this address."""
        return tuple(self._by_address.get(bare_address(address), ()))

    def put(self, ref: Ref, obj: pb.Object) -> None:
        if ref.kind == "VirtualIP" and ref not in self.objects:
            self._by_address.setdefault(bare_address(obj.virtual_ip.spec.address), {})[ref] = None
        size = obj.ByteSize()
        self.total_bytes += size - self._sizes.get(ref, 0)
        self.objects[ref], self._sizes[ref] = obj, size
        self._by_kind.setdefault(ref.kind, {})[ref] = obj
        if ref.kind in _MEMBER_KINDS:
            self._by_group.setdefault(ref.group, {})[ref] = obj
        elif ref.kind == "Cluster":
            self._update_level()

    def remove(self, ref: Ref) -> pb.Object:
        """Take one object out. KeyError when it is absent."""
        old = self.objects.pop(ref)
        self.total_bytes -= self._sizes.pop(ref)
        del self._by_kind[ref.kind][ref]
        if ref.kind in _MEMBER_KINDS:
            members = self._by_group[ref.group]
            del members[ref]
            if not members:
                del self._by_group[ref.group]
        if ref.kind == "Cluster":
            self._update_level()
        if ref.kind == "VirtualIP":
            address = bare_address(old.virtual_ip.spec.address)
            claims = self._by_address[address]
            del claims[ref]
            if not claims:
                del self._by_address[address]
        return old
