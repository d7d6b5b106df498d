"""Start, end and report quorum overrides through the guards on this machine, without the store.

This module does not judge whether an override is safe. The caller must obtain the operator's confirmation first.
"""

import asyncio
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hasys.api.client.impersonation import REQUESTER_VARIABLE
from hasys.api.schema.adoption_records import adoption_phase
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.guard.client import GuardClient, GuardUnavailable, connect
from hasys.guard.protocol import EndOverride
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.farm_names import farm_of, instance_name
from hasys.node.recovery import database_override
from hasys.node.recovery.local_client import LIST_TIMEOUT_SECONDS
from hasys.observation.reader import observe
from hasys.observation.status import add_observation
from hasys.reconciler.cluster import persistent_object_cache
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.progress import ProgressCallback, ignore_progress, with_timeout

POLL_SECONDS = 0.1
"""Interval between two polls of the guard's status."""


@dataclass(frozen=True, slots=True)
class OverrideRequest:
    """An operator's request to start or end a quorum override for one group on one node."""

    group: str
    node: str
    active: bool
    """True starts the override and runs the group on the node; False ends the override."""
    reason: str
    confirmed: bool
    timeout: float
    """Time to wait for the result, in seconds."""
    accept_loss: bool = False
    """Whether to start a database from a replica that is known to lack commits."""

    @property
    def description(self) -> str:
        """The requested action, as error messages name it."""
        return (
            msg("local_override.start_action", t"starting the quorum override for {self.group} on {self.node}")
            if self.active
            else msg("local_override.end_action", t"ending the quorum override for {self.group} on {self.node}")
        )


def guard_socket_path(cluster: str, node: str) -> Path:
    """Return the path of the socket on which a node's guard listens.

    If node.yaml sets a custom run directory, the user must name that directory in ``HASYS_RUN``.
    """
    return Path(os.environ.get("HASYS_RUN", f"/run/hasys/{cluster}-{node}")) / "guard.sock"


async def load_guard_config(socket_path: Path) -> NodeConfig | None:
    """Return the node configuration that the guard uses, or None if the guard does not answer.

    The failure is not reported here, because the next step of the command reports it.
    """
    try:
        async with connect(socket_path) as guard:
            return load(Path((await guard.status())["config"]))
    except HasysError:
        return None


async def fetch_overridden_groups(socket_path: Path) -> set[str]:
    """Return the groups and farms for which the guard has a quorum override, or none if it does not answer."""
    try:
        async with connect(socket_path, timeout=1.0) as guard:
            return {farm_of(group) for group in _overridden_groups(await guard.status())}
    except HasysError:
        return set()


async def add_local_observation(status: api.StatusResponse, only: str = "") -> None:
    """Add what the nodes on this machine observe to a status without a majority, unless their store has done that.

    ``only`` is the name of a group if the status is limited to that group.
    """
    observer = status.cluster.member if status.cluster.observed else ""
    for node in [node.name for node in status.nodes if node.name != observer]:
        run_dir = guard_socket_path(status.cluster.name, node).parent
        add_observation(status, await observe(node, run_dir, LIST_TIMEOUT_SECONDS), only)


async def send_override_request(
    request: OverrideRequest, socket_path: Path, on_progress: ProgressCallback = ignore_progress
) -> str:
    """Connect to the guard, start or end the override, and return the message for the user."""
    try:
        async with connect(socket_path) as guard:
            guard_status = await guard.status()
            if request.active:
                return await _start_override(request, guard, load(Path(guard_status["config"])), on_progress)
            return await _end_override(request, guard)
    except GuardUnavailable as error:
        raise Refused(concat(request.description, ": ", error)) from None


async def _start_override(
    request: OverrideRequest, guard: GuardClient, config: NodeConfig, on_progress: ProgressCallback = ignore_progress
) -> str:
    """Start the override with a new epoch, wait until the group is permitted, and return the message for the user."""
    group = _load_cached_group(request, config)
    if (phase := adoption_phase(group)) is not None and not phase.is_managed:
        raise Refused(
            msg(
                "local_override.handover",
                "{group} is in the phase {phase} of a handover between {product} and hasys, in which hasys starts "
                "nothing; bring the missing nodes back, or see 'hasys help migration'",
                group=request.group,
                phase=phase.value,
                product=group.status.adoption.product,
            )
        )
    epoch = max(group.status.assignment.epoch, group.status.assignment.previous_epoch) + 1
    permitted_groups = {g["group"] for g in (await guard.status())["groups"] if g["permitted"]}
    is_farm = group.spec.mode == pb.GroupSpec.Farm
    if not is_farm:
        database_override.check_can_be_promoted(config, request.group)
    if not is_farm and not request.accept_loss:
        database_override.check_in_sync(config, request.group)
    is_held = not is_farm and request.group in permitted_groups
    if is_held and database_override.end_wait_for_handover(config, request.group):
        return msg(
            "local_override.handover_skipped",
            t"{request.node} starts {request.group} without waiting for the other node",
        )
    if is_farm and (farm_instance := instance_name(request.group, request.node)) not in permitted_groups:
        await guard.start_override(farm_instance, epoch, _format_override_cause(request))
    epoch = await guard.start_override(request.group, epoch, _format_override_cause(request))
    if is_held:
        return msg("local_override.continues_alone", t"{request.node} continues {request.group} without the other node")
    if request.group in permitted_groups:  # A farm: the other nodes no longer serve it.
        return msg(
            "local_override.farm_started",
            t"{request.node} serves all clients of {request.group} under a quorum override until quorum returns",
        )
    on_progress(
        msg(
            "local_override.recorded",
            t"quorum override recorded as epoch {epoch}; it takes effect when all earlier leases have expired",
        )
    )
    await _poll_guard_status_until(request, guard, lambda status: _is_permitted(status, request.group))
    return msg(
        "local_override.started",
        "{node} runs {group} under a quorum override (epoch {epoch}) until quorum returns; to end it, run: "
        "hasys resolve {group} --node {node} --role standby",
        node=request.node,
        group=request.group,
        epoch=epoch,
    )


async def _end_override(request: OverrideRequest, guard: GuardClient) -> str:
    """End the overrides of the group and of its farm instances, and return the message for the user."""
    overridden = [group for group in _overridden_groups(await guard.status()) if farm_of(group) == request.group]
    if not overridden:
        return msg(
            "local_override.not_active",
            "{node} has no quorum override for {group}; without quorum, only an override lets it run the group",
            node=request.node,
            group=request.group,
        )
    for group in overridden:
        await guard.submit(EndOverride(group, _format_override_cause(request)))
    await _poll_guard_status_until(request, guard, lambda status: not _overridden_groups(status) & {*overridden})
    return msg("local_override.ended", t"{request.node} no longer runs {request.group}")


def _load_cached_group(request: OverrideRequest, config: NodeConfig) -> pb.Group:
    """Return the group from the agent's disk cache. Raise ``Refused`` if it is unknown or cannot run on the node."""
    path = persistent_object_cache.cache_path(config)
    cached = persistent_object_cache.read(path)
    for obj, _ in cached.changes if cached else ():
        if obj.WhichOneof("kind") == "group" and obj.group.metadata.name == request.group:
            if all(node.name != request.node for node in obj.group.spec.nodes):
                raise Refused(
                    msg(
                        "local_override.node_not_in_group",
                        t"{request.node} is not a node of {request.group}, according to the last known configuration",
                    )
                )
            return obj.group
    raise Refused(
        msg(
            "local_override.group_not_cached",
            t"{request.node} does not have the configuration of {request.group}: the group is not in {path}",
        )
    )


def _format_override_cause(request: OverrideRequest) -> str:
    """Return the text that the guard records with the override: the user, the node and the reason."""
    user = os.environ.get(REQUESTER_VARIABLE) or os.environ.get("SUDO_USER") or "root"
    suffix = f": {request.reason}" if request.reason else ""
    return "".join(c if c.isprintable() else " " for c in f"by {user} on {request.node}{suffix}")[:512]


def _overridden_groups(status: dict[str, Any]) -> set[str]:
    return {override["group"] for override in status["oaths"]}


def _is_permitted(status: dict[str, Any], group: str) -> bool:
    """Return whether the guard permits the group to run. Raise ``Refused`` if the override has ended meanwhile."""
    if group not in _overridden_groups(status):
        raise Refused(concat(group, ": ", _describe_override_end(status, group)))
    return any(g["group"] == group and g["permitted"] for g in status["groups"])


def _describe_override_end(status: dict[str, Any], group: str) -> str:
    causes = [r["cause"] for r in status["reports"] if r["group"] == group and not r["begun"]]
    return (
        msg("local_override.ended_by_guard", "the guard ended the quorum override: {cause}", cause=causes[-1])
        if causes
        else msg("local_override.quorum_returned", "quorum has returned, so the leader decides again")
    )


async def _poll_guard_status_until(
    request: OverrideRequest, guard: GuardClient, is_done: Callable[[dict[str, Any]], bool]
) -> None:
    """Poll the guard's status until ``is_done`` accepts it. Raise ``TimedOut`` after the request's timeout."""
    last_status: dict[str, Any] = {}

    async def poll() -> None:  # The guard sends no event for this change.
        nonlocal last_status
        while not is_done(last_status := await guard.status()):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)

    def describe_pending() -> str:
        agent_note = (
            ""
            if last_status.get("agent", {}).get("connected")
            else concat("; ", msg("local_override.agent_not_running", "the agent is not running"))
        )
        return msg(
            "local_override.in_progress",
            "{action} is still in progress{note}",
            action=request.description,
            note=agent_note,
        )

    await with_timeout(request.timeout, poll(), describe_pending)
