"""An index from virtual IP addresses to the groups that have them."""

from collections.abc import Mapping

from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.resources.spec_defaults import address_of
from hasys.v1 import objects_pb2 as pb


class AddressIndex:
    """Indexes the virtual IPs of all groups. The index is rebuilt only after a spec has changed."""

    def __init__(self, cache: ObjectCache) -> None:
        self._cache = cache
        self._spec_version = -1
        """The spec version of the cache from which the index was built."""
        self._groups: dict[str, set[str]] = {}

    def groups_by_address(self) -> Mapping[str, set[str]]:
        """Return the names of the groups that have each address."""
        if self._spec_version != self._cache.spec_version:
            self._spec_version, self._groups = self._cache.spec_version, {}
            for name in self._cache.groups:
                for resource in self._cache.resources(name).values():
                    if isinstance(resource, pb.VirtualIP):
                        self._groups.setdefault(address_of(resource.spec), set()).add(name)
        return self._groups
