"""Move a node's groups to other nodes before it shuts down, with a single drain operation that has a time limit.

If that fails, the groups are stopped where they are.
"""

import asyncio
import math
import os
from collections.abc import Collection
from contextlib import closing, suppress
from typing import TYPE_CHECKING

from hasys.api.schema.data_holders import recorded_directory_holders
from hasys.api.schema.group_stop_time import group_stop_timeout
from hasys.api.schema.kinds import unwrap_resource
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.config import NodeCommand, NodeConfig
from hasys.config.arbiter import NFS, SMB
from hasys.config.state import shutdown_record
from hasys.guard import arbiter_worker
from hasys.guard import client as guard
from hasys.linux.procfs import boot_id
from hasys.linux.sd_notify import Notifier
from hasys.model.coded_messages import concat, msg, restore_codes
from hasys.model.errors import HasysError, TimedOut, Unavailable, Unknown
from hasys.model.placement_records import Phase
from hasys.util import commands, systemd
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client


DRAIN_REASON = "shutdown"
"""A drain with this reason ends automatically when the node is back."""

_CONNECT_TIMEOUT_SECONDS = 5.0
"""Time limit for finding a server that knows which groups run on this node."""
_TIMEOUT_MARGIN_SECONDS = 10.0
"""Added to the longest stop timeout to allow for the start on the other node and for a lost datagram."""
_LONG_SHUTDOWN_SECONDS = 24 * 3600.0
"""The time that a shutdown gets once a stop has outlasted its usual limit."""
PEER_LOCK_SECONDS = 10.0
"""The longest wait for the peer to lock the groups that it has received. A group that fails there may get no lock."""
PEER_START_SECONDS = 30.0
"""The longest wait for the peer to start those groups. Their data starts first, so a slow program need not be done."""
_MOVING_PHASES = (Phase.STOPPING, Phase.FAILING_OVER, Phase.STARTING)
_GUARD_TIMEOUT_SECONDS = 1.0
_POLL_SECONDS = 1.0
"""Interval between two checks whether the cluster still has a majority."""


def hand_over(config: NodeConfig, on_progress: ProgressCallback) -> None:
    """Drain this node within the longest stop timeout of its groups, then run its common stop command.

    The results are passed to ``on_progress``. A failure is not raised, so that the shutdown continues.
    """
    try:
        result = asyncio.run(_drain_or_wait_for_fence(config, on_progress))
        on_progress(msg("hand_over.result", "hand-over: {message}", message=result))
    except HasysError as error:
        on_progress(msg("hand_over.failed", t"hand-over failed, stopping anyway: {error}"))
        asyncio.run(_stop_remaining_groups(config, on_progress))
        if isinstance(error, Unavailable | Unknown):
            shutdown_record.write(config.data_dir, boot_id())
        with suppress(HasysError):
            asyncio.run(_demote_if_fenced(config, on_progress))
    if config.common_stop is not None:
        on_progress(
            msg(
                "hand_over.common_stop_result",
                "common stop: {message}",
                message=_run_common_stop_command(config.common_stop),
            )
        )
    if config.arbiter is not None and config.arbiter.kind in (NFS, SMB):
        with suppress(commands.CommandError):  # A systemd that does not respond must not fail the finished hand-over.
            if systemd.is_shutting_down():
                arbiter_worker.release_share(config.run_dir, arbiter_worker.request_timeout(config))


async def _stop_remaining_groups(config: NodeConfig, on_progress: ProgressCallback) -> bool:
    """Stop the groups that run or are frozen here, and return whether that worked."""
    from hasys.node.supervision.shutdown_stop import stop_groups

    try:
        async with guard.connect(config.guard_socket) as client:
            groups = [group["group"] for group in (await client.status())["groups"] if group["planned"]]
        if not groups:
            return True
    except TimedOut:
        groups = []  # The machine is busy, which must not cost the programs their stop. The agent waits for the guard.
    except HasysError:
        return False  # The agent acts on no group without its guard.
    try:
        with closing(Notifier(os.environ.get("NOTIFY_SOCKET", ""))) as notifier:
            await stop_groups(config, _keep_systemd_waiting(notifier, systemd.DEFAULT_HAND_OVER_SECONDS, on_progress))
        if names := ", ".join(groups):
            on_progress(msg("hand_over.stopped", t"hand-over: no longer running: {names}"))
    except HasysError as error:
        on_progress(msg("hand_over.stop_failed", t"hand-over: the groups did not stop in order: {error}"))
        return False
    return True


async def _demote_if_fenced(config: NodeConfig, on_progress: ProgressCallback) -> None:
    from hasys.node.supervision.shutdown_demotion import demote_commands, find_commands

    if (resources := find_commands(config)) and not await _read_remaining_leases(config):
        await demote_commands(config, resources, on_progress)


def _run_common_stop_command(stop_command: NodeCommand) -> str:
    """Run the node's shutdown hook (``commonStop`` in node.yaml) and return a description of the result."""
    try:
        result = commands.run(
            stop_command.command, timeout=stop_command.timeout, check=False, capture=False, environment=os.environ
        )
    except commands.CommandTimeout:
        return msg("hand_over.common_stop_timeout", "timed out after {seconds:g} s", seconds=stop_command.timeout)
    except OSError as e:
        return f"{stop_command.command[0]}: {e.strerror}"
    return msg("hand_over.common_stop_exit", t"exit status {result.status}")


async def _drain_or_wait_for_fence(config: NodeConfig, on_progress: ProgressCallback) -> str:
    """Drain the node. Without a majority, keep trying until the leases have ended.

    In a two-node cluster, a lease does not end with the majority.
    """
    attempts = Attempts(math.inf, _POLL_SECONDS)
    async for _ in attempts:
        try:
            return await _drain_node(config, on_progress)
        except (Unavailable, Unknown) as error:
            if config.policy or isinstance(error, TimedOut):
                raise
            leases: list[float] = []
            with suppress(HasysError):
                leases = await _read_remaining_leases(config)
            if not leases:
                raise
            if attempts.timeout == math.inf:
                attempts.end_in(max(leases) + _TIMEOUT_MARGIN_SECONDS)
            last_error = error
    raise last_error


async def _drain_node(config: NodeConfig, on_progress: ProgressCallback) -> str:
    """Drain the node and return a description of the result."""
    async with _create_client(config) as cluster:
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_SECONDS):
                groups, stop_timeout = await _held_groups_and_stop_timeout(cluster, config.name)
        except TimeoutError:
            raise Unavailable(msg("hand_over.no_quorum", "the cluster has no quorum")) from None
        needed = stop_timeout + _TIMEOUT_MARGIN_SECONDS + (config.common_stop.timeout if config.common_stop else 0.0)
        _extend_shutdown_timeout(needed, on_progress)
        spec = pb.OperationSpec(type=pb.OperationSpec.Drain, node=config.name, reason=DRAIN_REASON)
        timeout = commands.IdleTimeout(stop_timeout + _TIMEOUT_MARGIN_SECONDS)
        with closing(Notifier(os.environ.get("NOTIFY_SOCKET", ""))) as notifier:
            on_stop_progress = _keep_systemd_waiting(notifier, needed, on_progress)
            operation = await _drain_or_abort_on_quorum_loss(cluster, config, spec, timeout, on_stop_progress)
        if config.arbiter is not None and groups:
            await _wait_for_peer_locks(cluster, config, groups)
        if config.policy and groups:
            await _wait_for_peer_start(cluster, config, groups)
        result = restore_codes(operation.status.message, operation.status.codes) or operation.status.state
        return (
            concat(", ".join(groups), ": ", result)
            if groups
            else msg("hand_over.no_groups", "no group is running on this node")
        )


async def _wait_for_peer_locks(cluster: Client, config: NodeConfig, groups: Collection[str]) -> None:
    """Keep the majority until the peer has the arbiter's locks. Until then, only grants let it run the groups."""
    with suppress(HasysError, TimeoutError):
        async with asyncio.timeout(PEER_LOCK_SECONDS), guard.connect(config.guard_socket) as client:
            stored = (obj.group for obj in (await cluster.list("Group")).objects if obj.group.metadata.name in groups)
            moved = {group.metadata.name for group in stored if group.status.assignment.node not in ("", config.name)}
            async for _ in Attempts(math.inf):
                if moved.issubset((await client.status()).get("arbiter", {}).get("peer_locks", moved)):
                    return


async def _wait_for_peer_start(cluster: Client, config: NodeConfig, groups: Collection[str]) -> None:
    """Keep the majority of a pair while the peer starts replicated data. Only the store can make it the primary."""

    def is_starting(group: pb.Group) -> bool:
        status = group.status
        has_moved = group.metadata.name in groups and status.assignment.node not in ("", config.name)
        has_replicas = recorded_directory_holders(group).is_recorded or bool(status.copies)
        return has_moved and has_replicas and status.phase in _MOVING_PHASES

    with suppress(HasysError, TimeoutError):
        async with asyncio.timeout(PEER_START_SECONDS):
            async for _ in Attempts(math.inf):
                if not any(is_starting(obj.group) for obj in (await cluster.list("Group")).objects):
                    return


def _keep_systemd_waiting(notifier: Notifier, needed: float, on_progress: ProgressCallback) -> ProgressCallback:
    """Return a callback for the progress of a stop, after which systemd must wait another ``needed`` seconds."""
    clock = asyncio.get_running_loop().time
    began, allowed = clock(), max(needed, systemd.DEFAULT_HAND_OVER_SECONDS)

    def extend(line: str) -> None:
        nonlocal allowed
        on_progress(msg("hand_over.result", "hand-over: {message}", message=line))
        notifier.send(f"EXTEND_TIMEOUT_USEC={(needed + systemd.SHUTDOWN_MARGIN_SECONDS) * 1e6:.0f}")
        # As late and as rarely as possible, because the reload makes systemd forget the extensions of all units.
        if clock() - began > allowed:
            allowed = _LONG_SHUTDOWN_SECONDS + clock() - began
            _extend_shutdown_timeout(allowed, on_progress)

    return extend


async def _drain_or_abort_on_quorum_loss(
    cluster: Client, config: NodeConfig, spec: pb.OperationSpec, timeout: float, on_progress: ProgressCallback
) -> pb.Operation:
    """Run the operation that moves this node's groups away before a shutdown, and wait for it to complete.

    Raise ``Unavailable`` once it can no longer complete and has nothing left to stop.

    When all nodes shut down together, the others may leave first and take the majority with them. No leader then
    records the end of the operation.
    """
    drain = asyncio.create_task(run_operation(cluster, spec, timeout, on_progress=on_progress))
    abandon = asyncio.create_task(_wait_until_idle_without_majority(cluster, config, on_progress))
    try:
        await asyncio.wait((drain, abandon), return_when=asyncio.FIRST_COMPLETED)
        if drain.done():
            return drain.result()
        abandon.result()
        raise Unavailable(msg("hand_over.no_quorum", "the cluster has no quorum"))
    finally:
        drain.cancel()
        abandon.cancel()
        await asyncio.gather(drain, abandon, return_exceptions=True)


async def _wait_until_idle_without_majority(cluster: Client, config: NodeConfig, on_progress: ProgressCallback) -> None:
    """Stop the groups when the majority has been gone for a while, and return unless it is back by then."""
    clock = asyncio.get_running_loop().time
    last_majority, has_stopped = clock(), None
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        if await _has_majority(cluster):
            last_majority = clock()
        elif clock() - last_majority >= _CONNECT_TIMEOUT_SECONDS:
            if has_stopped is None:
                has_stopped = await _stop_remaining_groups(config, on_progress)
            if (has_stopped or not await _guard_permits_any_group(config)) and not await _has_majority(cluster):
                return


async def _has_majority(cluster: Client) -> bool:
    try:
        return (await cluster.status(timeout=_POLL_SECONDS)).cluster.quorum
    except HasysError:
        return False


async def _guard_permits_any_group(config: NodeConfig) -> bool:
    """Return whether the guard still lets a group run on this node.

    An agent of an earlier version refuses the local stop, and a stop that it has begun must get its full time.
    """
    try:
        return bool(await _read_remaining_leases(config))
    except HasysError:
        return True


async def _read_remaining_leases(config: NodeConfig) -> list[float]:
    """Return the seconds that remain of the lease of each group that the guard lets run."""
    async with guard.connect(config.guard_socket, timeout=_GUARD_TIMEOUT_SECONDS) as client:
        status = await client.status()
    return [group["remaining_ms"] / 1000 for group in status["groups"] if group["permitted"] or group["remaining_ms"]]


def _extend_shutdown_timeout(needed_seconds: float, on_progress: ProgressCallback) -> None:
    try:
        systemd.extend_shutdown_timeout(needed_seconds)
    except HasysError as error:
        on_progress(
            msg(
                "hand_over.timeout_not_extended", t"hand-over: a system shutdown may interrupt it after 30 min: {error}"
            )
        )


def _create_client(config: NodeConfig) -> Client:
    from hasys.api.client import Client, from_node_config

    return Client(from_node_config(config))


async def _held_groups_and_stop_timeout(cluster: Client, node: str) -> tuple[list[str], float]:
    """Return the groups that this node holds or is releasing, and their longest stop time in seconds."""
    response = await cluster.list("Group")
    groups = [o.group for o in response.objects]
    local = [g for g in groups if node in (g.status.assignment.node, g.status.assignment.previous_node)]
    longest = 0.0
    for group in local:
        resources = filter(None, map(unwrap_resource, (await cluster.list("", group.metadata.name)).objects))
        longest = max(longest, group_stop_timeout(group, resources) + _connection_drain_seconds(group))
    return sorted(g.metadata.name for g in local), longest


def _connection_drain_seconds(group: pb.Group) -> float:
    """Return how long the clients of a farm instance may stay connected to this node, or 0 for any other group."""
    return duration_field_seconds(group.spec.farm, "drain") if group.metadata.owner else 0.0
