"""Determine whether maintenance mode or a package upgrade suspends the supervision of a group on this node."""

import logging
from collections.abc import Callable

import anyio

from hasys.model.farm_names import farm_of
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.resources.driver import Supervision
from hasys.util.async_commands import run_abandonable
from hasys.util.package_holds import PackageHolds
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 1.0
"""The interval between checks for a change that the group reconcilers must learn of."""
MAX_UPGRADE_SECONDS = 1800.0
"""How long one run of dpkg suspends supervision. It may be waiting at a prompt that nobody will answer."""


def is_in_maintenance(cache: ObjectCache, group: str, node: str) -> bool:
    """Return whether the group, its farm or the node is in maintenance mode."""
    objects = (cache.groups.get(group), cache.groups.get(farm_of(group)), cache.nodes.get(node))
    return any(obj is not None and obj.status.maintenance for obj in objects)


class SupervisionTracker:
    """Tracks the supervision of all groups on this node."""

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        holds: PackageHolds,
        on_change: Callable[[], None],
        end_upgrade: Callable[[], None],
        is_upgrading_database: Callable[[str], bool] = lambda group: False,
    ) -> None:
        """Create the tracker. ``end_upgrade`` cleans up after a dpkg that was killed, and may block."""
        self._end_upgrade = end_upgrade
        self._is_upgrading_database = is_upgrading_database
        self._node = node
        self._cache = cache
        self._holds = holds
        self._on_change = on_change

    def get(self, group: str) -> Supervision:
        """Return the current supervision of a group. Packages stop services through systemd, so only units count."""
        if is_in_maintenance(self._cache, group, self._node):
            return Supervision.MAINTENANCE
        if self._is_upgrading_database(group):
            return Supervision.PACKAGE_UPGRADE
        has_unit = any(isinstance(resource, pb.SystemdUnit) for resource in self._cache.resources(group).values())
        return Supervision.PACKAGE_UPGRADE if has_unit and self._is_upgrading() else Supervision.NORMAL

    async def run(self) -> None:
        """Call ``on_change`` whenever the supervision of a group may have changed, until cancelled."""
        previous = self._snapshot()
        while True:
            await anyio.sleep(POLL_SECONDS)
            if (current := self._snapshot()) != previous:
                previous = current
                self._on_change()
            if self._holds.is_abandoned():
                try:
                    await run_abandonable(self._end_upgrade)
                except OSError as error:
                    log.warning("cannot clean up after an interrupted package upgrade: %s", error)

    def _snapshot(self) -> tuple[bool, bool, set[str]]:
        node = self._cache.nodes.get(self._node)
        groups = {
            name
            for name, group in self._cache.groups.items()
            if group.status.maintenance or (group.status.copies and self._is_upgrading_database(name))
        }
        return self._is_upgrading(), node is not None and bool(node.status.maintenance), groups

    def _is_upgrading(self) -> bool:
        age = self._holds.age()
        return age is not None and age < MAX_UPGRADE_SECONDS
