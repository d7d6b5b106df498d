"""Share a group's standalone flag in the guard among the replicated resources of that group."""

from collections import defaultdict
from collections.abc import Awaitable, Callable

import anyio

from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.replicas.interfaces import can_own_record
from hasys.v1 import objects_pb2 as pb

DIRECTORIES = ""
"""The name under which the replicated directories of a group use the flag. They have one in-sync set together."""
POLL_SECONDS = 0.02
"""The interval at which a resource asks whether the flag has taken effect. Writes are blocked in the meantime."""


class StandaloneFlag:
    """The flag that keeps the other node from taking a group over. It is cleared once no resource needs it."""

    def __init__(self, cache: ObjectCache, set_in_guard: Callable[[str, bool], Awaitable[bool]]) -> None:
        self._cache, self._set_in_guard = cache, set_in_guard
        self._cleared: defaultdict[str, set[str]] = defaultdict(set)
        """For each group, the resources whose other replica is known to be in sync."""
        self._cleared_in_session: dict[str, int] = {}
        """The guard session in which :meth:`reconcile` last cleared each group's flag, unless it was set since."""
        self._lock = anyio.Lock()

    async def set(self, resource: str, group: str, standalone: bool) -> bool:
        """Set whether a resource continues without the other replica. ``resource`` is a name, or :data:`DIRECTORIES`.

        Return whether the change has taken effect. See :class:`hasys.guard.protocol.SetStandalone`.
        """
        async with self._lock:
            if standalone:
                self._cleared[group].discard(resource)
                self._cleared_in_session.pop(group, None)
                return await self._set_in_guard(group, True)
            self._cleared[group].add(resource)
            return self._is_needed(group) or await self._set_in_guard(group, False)

    async def reconcile(self, group: str, guard_session: int) -> None:
        """Clear the flag of a group that is serving here, if no resource needs it. Raise ``HasysError`` to retry.

        The resource that set the flag may have been deleted, or a restarted guard may have loaded an outdated flag.
        """
        async with self._lock:
            if not self._is_needed(group) and self._cleared_in_session.get(group) != guard_session:
                await self._set_in_guard(group, False)
                self._cleared_in_session[group] = guard_session

    def _is_needed(self, group: str) -> bool:
        replicated = {
            DIRECTORIES if isinstance(item, pb.ReplicatedDirectory) else name
            for name, item in self._cache.resources(group).items()
            if isinstance(item, pb.PostgreSQL | pb.ReplicatedDirectory) or can_own_record(self._cache, item)
        }
        return not replicated <= self._cleared[group]
