"""Decide whether a group serves on this node. The module does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from hasys.model.farm_names import instance_name
from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class GroupPermitStatus:
    """The guard's status of one group."""

    epoch: int
    permitted: bool
    """Whether the group may run on this node now."""


def unhealthy_reason(
    name: str, node: str, groups: Mapping[str, pb.Group], permits: Mapping[str, GroupPermitStatus]
) -> str:
    """Return why clients should go to another node, or "" if the group serves on this one.

    Anyone can request the text, so it contains no other names and no status messages.
    """
    group = groups.get(name)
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
        return ""  # held by a quorum override that the store does not know yet
    if assignment.node != node or permit.epoch < assignment.epoch:
        return "the group is not running on this node"
    if local.status.phase not in ("Running", "Degraded"):
        return f"the group is {local.status.phase or 'Stopped'}"
    if is_farm and not int(group.status.farm.shares.get(node, "") or "0", 16):
        return "this node receives no new clients"
    return ""
