"""Which groups have an address."""

from __future__ import annotations

from collections.abc import Mapping

from hasys.reconciler.cache import ObjectCache
from hasys.resources.settings import address_of
from hasys.v1 import objects_pb2 as pb


class AddressIndex:
    """Of all groups, kept while no spec changes."""

    def __init__(self, cache: ObjectCache) -> None:
        self._cache = cache
        self._spec_version = -1
        """Of the cache, for which the groups are known."""
        self._groups: dict[str, set[str]] = {}

    def groups_by_address(self) -> Mapping[str, set[str]]:
        """By address."""
        if self._spec_version != self._cache.spec_version:
            self._spec_version, self._groups = self._cache.spec_version, {}
            for name in self._cache.groups:
                for resource in self._cache.resources(name).values():
                    if isinstance(resource, pb.VirtualIP):
                        self._groups.setdefault(address_of(resource.spec), set()).add(name)
        return self._groups
