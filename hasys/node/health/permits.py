"""Ask the guard which groups may serve on this node."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from hasys.guard import client as guard
from hasys.model.errors import HasysError
from hasys.node.health.group_health import GroupPermitStatus

log = logging.getLogger("hasys.health")

GUARD_CACHE_SECONDS = 0.2
"""Time for which the guard's status is reused, so that it is queried at most five times per second under any load."""
GUARD_TIMEOUT_SECONDS = 1.0
"""Time that the guard has to respond before the check fails."""


class PermitCache:
    """The guard's permits, as of a moment ago."""

    def __init__(self, guard_socket: Path) -> None:
        self._guard_socket = guard_socket
        self._permits: dict[str, GroupPermitStatus] | None = None
        self._queried_at = -GUARD_CACHE_SECONDS
        self._query_lock = asyncio.Lock()

    async def get(self) -> dict[str, GroupPermitStatus] | None:
        """Return the permits by group, or None if the guard does not respond."""
        async with self._query_lock:
            now = asyncio.get_running_loop().time()
            if now - self._queried_at >= GUARD_CACHE_SECONDS:
                self._queried_at = now
                try:
                    async with guard.connect(self._guard_socket, timeout=GUARD_TIMEOUT_SECONDS) as client:
                        self._permits = _parse_permits(await client.status())
                except HasysError as e:
                    log.debug("%s", e)
                    self._permits = None
            return self._permits


def _parse_permits(status: dict[str, list[dict[str, object]]]) -> dict[str, GroupPermitStatus]:
    permits = {}
    for entry in status["groups"]:
        if isinstance(planned := entry["planned"], list):
            permits[str(entry["group"])] = GroupPermitStatus(planned[0], bool(entry["permitted"]))
    return permits
