"""Decide whether a group serves on this node, from its status and the guard's permits."""

import asyncio
import logging
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from hasys.guard import client as guard
from hasys.model.errors import HasysError
from hasys.model.farm_names import instance_name
from hasys.util import group_state_files
from hasys.util.group_state_files import GroupState
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger("hasys.health")

GUARD_CACHE_SECONDS = 0.2
"""Time for which the guard's status is reused, so that it is queried at most five times per second under any load."""
GUARD_TIMEOUT_SECONDS = 1.0
"""Time that the guard has to respond before the check fails."""
_STARTING_PHASES = ("Starting", "FailingOver")


@dataclass(frozen=True, slots=True)
class GroupPermitStatus:
    """The guard's status of one group."""

    epoch: int
    permitted: bool
    """Whether the group may run on this node now."""
    is_serving: bool = False
    """The agent's own record, which stays current without a leader."""


def unhealthy_reason(
    name: str, node: str, groups: Mapping[str, pb.Group], permits: Mapping[str, GroupPermitStatus]
) -> str:
    """Return why clients should go to another node, or "" if the group serves on this one.

    Anyone can request the text, so it contains no other names and no status messages.
    """
    group = groups.get(name)
    if group is None and "@" not in name:  # No watch has begun, as on a node that has booted without a leader.
        own = permits.get(instance_name(name, node)) or permits.get(name)
        if own is not None and own.permitted and own.is_serving:
            return ""
    if group is None or "@" in name:
        return "the group is unknown on this node"
    is_farm = group.spec.mode == pb.GroupSpec.Farm
    local = groups.get(instance_name(name, node)) if is_farm else group
    permit = permits.get(local.metadata.name) if local is not None else None
    if local is None or (permit is None and local.status.assignment.node != node):
        return "the group is not running on this node"
    if permit is None or not permit.permitted:
        return "this node has no permit for the group"
    assignment = local.status.assignment
    if permit.epoch > assignment.epoch:
        return ""  # held by a takeover or a quorum override that the store does not know yet
    if assignment.node != node or permit.epoch < assignment.epoch:
        return "the group is not running on this node"
    has_started = permit.is_serving and not is_farm and local.status.phase in _STARTING_PHASES  # No leader noted it.
    if local.status.phase not in ("Running", "Degraded") and not has_started:
        return f"the group is {local.status.phase or 'Stopped'}"
    if is_farm and not int(group.status.farm.shares.get(node, "") or "0", 16):
        return "this node receives no new clients"
    return ""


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
                        self._permits = _parse_permits(await client.status(), self._guard_socket.parent)
                except HasysError as e:
                    log.debug("%s", e)
                    self._permits = None
            return self._permits


def _parse_permits(status: dict[str, list[dict[str, object]]], run_dir: Path) -> dict[str, GroupPermitStatus]:
    serving = group_state_files.read(run_dir, GroupState.SERVING)
    permits = {}
    for entry in status["groups"]:
        if isinstance(planned := entry["planned"], list):
            name = str(entry["group"])
            permits[name] = GroupPermitStatus(planned[0], bool(entry["permitted"]), name in serving)
    return permits
