"""Add the groups that run on this node to a status that was built without a majority.

Without a leader, the stored state cannot show whether a group still serves. It can do so under a two-node policy and
after ``hasys failover --force``, and only the node's guard and agent know whether it does.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from google.protobuf.message import DecodeError

from hasys.config import NodeConfig
from hasys.guard import json_fields, protocol
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.farm_names import farm_of, is_instance
from hasys.model.placement_records import Phase
from hasys.store.state_machine import ClusterStateMachine
from hasys.util import group_state_files
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger("hasys.store")

CACHE_SECONDS = 0.2
"""The guard is queried at most this often, however many clients request the status."""
GUARD_TIMEOUT = 0.5


@dataclass(frozen=True, slots=True)
class ServingGroup:
    """A group that serves on this node."""

    forced: bool
    since: float | None
    """The ``time.monotonic`` at which it began to serve. It is not known for a farm."""


class LocalGroupStatusReader:
    """The status service's access to the guard of this node."""

    def __init__(self, config: NodeConfig, machine: ClusterStateMachine) -> None:
        self._config, self._machine = config, machine
        self._lock = asyncio.Lock()
        self._queried_at = -math.inf
        self._held: Mapping[str, ServingGroup] | None = None

    async def add_to_status(self, status: api.StatusResponse, only: str = "") -> None:
        """Fill in the groups that serve on this node. ``cluster.member`` stays empty if the guard does not respond.

        ``only`` is the name of a group if the status is limited to that group.
        """
        held = await self._fetch_serving_groups()
        if held is None:
            return
        status.cluster.member = self._config.name
        # A store that has restarted without a majority knows only the groups in its last snapshot.
        for name in sorted(held.keys() - {group.name for group in status.groups}) if not only else ():
            reason = msg(
                "api.no_majority_nothing_recorded",
                "{node} cannot reach a majority; nodes keep the groups they hold; last recorded: nothing",
                node=self._config.name,
            )
            status.groups.add(name=name, phase=Phase.BLOCKED.value, reason=reason, codes=encode_codes(reason))
        for group in status.groups:
            if (held_group := held.get(group.name)) is not None:
                group.held_by, group.forced = self._config.name, held_group.forced
                add_local_backups(self._config.run_dir, group)
                if held_group.since is not None:
                    group.held_for.FromMilliseconds(round((time.monotonic() - held_group.since) * 1000))

    def _has_balancer(self, farm: str) -> bool:
        members = self._machine.members_of(farm).values()
        return any(member.virtual_ip.spec.way_in == pb.Balancer for member in members)

    async def _fetch_serving_groups(self) -> Mapping[str, ServingGroup] | None:
        if not self._config.me.runs_groups:
            return {}
        async with self._lock:
            clock = asyncio.get_running_loop().time
            if clock() - self._queried_at >= CACHE_SECONDS:
                try:
                    guard_status = await _query_guard_status(self._config.guard_socket)
                    serving = group_state_files.read(self._config.run_dir, group_state_files.GroupState.SERVING)
                    self._held = serving_groups(guard_status, serving, self._has_balancer)
                except (OSError, ValueError, KeyError, json_fields.BadMessage) as error:
                    log.debug("cannot query the guard for the status: %r", error)
                    self._held = None
                self._queried_at = clock()
            return self._held


def add_local_backups(run_dir: Path, group: api.GroupView) -> None:
    """Replace the stored state of a group's backups with the newer one that the agent could not report."""
    try:
        local = api.GroupBackupView.FromString(group_state_files.backup_file(run_dir, group.name).read_bytes())
    except (OSError, DecodeError):
        return
    group.backup.spec.CopyFrom(local.spec)
    group.backup.status.CopyFrom(local.status)
    group.backup.overdue = local.status.overdue
    group.backup.recent_changes[:] = local.recent_changes
    group.backup.unrecorded.extend(local.unrecorded)


async def _query_guard_status(socket: Path) -> dict[str, Any]:
    """Send one request to the guard. The agent's client is not used, because it would load anyio into the store."""
    async with asyncio.timeout(GUARD_TIMEOUT):
        reader, writer = await asyncio.open_unix_connection(socket, limit=protocol.MAX_REPLY_BYTES)
        try:
            writer.write(json_fields.encode({"id": 1, **protocol.request_to_json(protocol.Status())}))
            return json_fields.parse_object(await reader.readline(), protocol.MAX_REPLY_BYTES)
        finally:
            writer.close()


def serving_groups(
    guard_status: Mapping[str, Any], serving_since: Mapping[str, float], has_balancer: Callable[[str], bool]
) -> dict[str, ServingGroup]:
    """Return the groups that this node's guard permits to run and that its agent has recorded as serving.

    A farm counts only if its instance on this node serves and clients can reach it: by a relay on this node, or by an
    external load balancer.
    """
    forced = {farm_of(entry["group"]) for entry in guard_status.get("oaths", ()) if not entry.get("byPolicy")}
    permitted = [entry for entry in guard_status["groups"] if entry["permitted"]]
    ordinary = {entry["group"] for entry in permitted if not is_instance(entry["group"])}
    farms = {farm_of(entry["group"]) for entry in guard_status["groups"] if is_instance(entry["group"])}
    serving = {farm_of(entry["group"]) for entry in permitted if entry.get("serving")}
    reachable = {farm for farm in serving if farm in ordinary or has_balancer(farm)}
    held = {
        name: ServingGroup(name in forced, serving_since[name]) for name in (ordinary - farms) & serving_since.keys()
    }
    return held | {name: ServingGroup(name in forced, None) for name in reachable}
