"""Ask the guard and the agent of this machine what they know. Only root can reach them.

Their own clients are not used, because those would load anyio into the store.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from google.protobuf.message import DecodeError

from hasys.guard import json_fields, protocol
from hasys.model.farm_names import farm_of, is_instance
from hasys.util import group_state_files
from hasys.util.group_state_files import AGENT_SOCKET, GroupState
from hasys.v1 import store_pb2

log = logging.getLogger(__name__)

GUARD_SOCKET = "guard.sock"
TIMEOUT_SECONDS = 1.0
GuardStatus = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class ServingGroup:
    """A group that serves on this node."""

    forced: bool
    since: float | None
    """The ``time.monotonic`` at which it began to serve. It is not known for a farm."""


@dataclass(frozen=True, slots=True)
class NodeObservation:
    """What one node knew at one moment. ``guard`` and ``agent`` are None if that process does not respond."""

    node: str
    guard: GuardStatus | None = None
    agent: store_pb2.Observation | None = None
    serving_since: Mapping[str, float] = field(default_factory=dict)
    failed: frozenset[str] = frozenset()
    """Like ``serving_since``, this comes from :mod:`hasys.util.group_state_files`, and so outlasts an agent."""


async def observe(node: str, run_dir: Path, timeout: float = TIMEOUT_SECONDS) -> NodeObservation:
    guard, agent = await asyncio.gather(_ask_guard(node, run_dir, timeout), ask_agent(run_dir / AGENT_SOCKET, timeout))
    if guard is None and agent is None:
        return NodeObservation(node)
    failed = frozenset(group_state_files.read(run_dir, GroupState.FAILED))
    return NodeObservation(node, guard, agent, group_state_files.read(run_dir, GroupState.SERVING), failed)


async def _ask_guard(node: str, run_dir: Path, timeout: float) -> GuardStatus | None:
    try:
        async with asyncio.timeout(timeout):
            reader, writer = await asyncio.open_unix_connection(run_dir / GUARD_SOCKET, limit=protocol.MAX_REPLY_BYTES)
            with closing(writer):
                writer.write(json_fields.encode({"id": 1, **protocol.request_to_json(protocol.Status())}))
                reply = json_fields.parse_object(await reader.readline(), protocol.MAX_REPLY_BYTES)
    except (OSError, ValueError, json_fields.BadMessage) as error:
        log.debug("cannot query the guard: %r", error)
        return None
    return reply if str(reply.get("instance", "")).endswith(f"-{node}") else None  # HASYS_RUN may name another node.


async def ask_agent(socket: Path, timeout: float) -> store_pb2.Observation | None:
    """Return what the agent at this socket knows, or None if it does not respond."""
    try:
        async with asyncio.timeout(timeout):
            reply = await exchange_with_agent(socket, b"")
        return store_pb2.Observation.FromString(reply) if reply else None
    except (OSError, DecodeError) as error:
        log.debug("cannot query the agent: %r", error)
        return None


async def exchange_with_agent(socket: Path, request: bytes) -> bytes:
    """Send one request to :mod:`hasys.reconciler.host.local_operations`. May raise ``OSError``."""
    reader, writer = await asyncio.open_unix_connection(socket)
    with closing(writer):
        writer.write(request)
        writer.write_eof()
        return await reader.read()


def serving_groups(
    guard_status: GuardStatus, serving_since: Mapping[str, float], has_balancer: Callable[[str], bool]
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
