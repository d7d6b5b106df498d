"""List the repairs that the menu offers. For a service that is down, ``hasys recover`` decides. There is no I/O."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto

from hasys.api.schema.service_state import has_blocked_writes, is_failing_over, is_start_imminent
from hasys.model.coded_messages import msg
from hasys.model.placement_records import Phase
from hasys.v1 import api_pb2 as api


class NodeAction(Enum):
    """An action of the menu that is not a hasys command, or that needs further input."""

    REPLACE_PEER = auto()


@dataclass(frozen=True, slots=True)
class Repair:
    """A problem and the action that is offered for it."""

    label: str
    action: tuple[str, ...] | NodeAction
    """The arguments of a hasys command, or an action of the menu."""
    warning: str = ""
    """The data that the action can lose. If set, the operator must type ``subject`` to confirm."""
    subject: str = ""
    """The group or node that the action is about."""


@dataclass(frozen=True, slots=True)
class Situation:
    """The state of the cluster and of the node on which the menu runs."""

    status: api.StatusResponse | None = None
    """The cluster's status, or None if no member responds."""
    error: str = ""
    """Why there is no status."""
    node: str = ""
    """The member on this machine, or "" if there is none."""
    peers: tuple[str, ...] = ()
    """The other members, according to node.yaml."""
    stopped_roles: tuple[str, ...] = ()
    """The hasys processes that should run on this node and do not."""
    quarantined: int = 0
    """The number of entries in this node's quarantine."""
    overridden: Collection[str] = ()
    """The groups that run on this node under a quorum override."""


def find_repairs(situation: Situation) -> list[Repair]:
    """Return the repairs that apply now, beginning with those that cannot lose data."""
    status, repairs = situation.status, list[Repair]()
    if situation.stopped_roles:
        label = msg(
            "menu.repair_start_node",
            "hasys is not running on {node} ({names}): start it",
            node=situation.node,
            names=", ".join(situation.stopped_roles),
        )
        repairs.append(Repair(label, ("recover",)))
    if status is not None and status.cluster.quorum:
        repairs += _repairs_with_majority(status)
    elif status is not None and situation.node and not situation.stopped_roles:
        repairs += _repairs_without_majority(situation, status)
    if situation.quarantined:
        label = msg(
            "menu.repair_quarantine",
            t"{situation.node} has quarantined data: list it (to restore or delete it, see 'hasys help split-brain')",
        )
        repairs.append(Repair(label, ("data", "quarantine", "list")))
    return sorted(repairs, key=lambda repair: bool(repair.warning))


def _repairs_with_majority(status: api.StatusResponse) -> Iterator[Repair]:
    states = {node.name: node.state for node in status.nodes}
    for group in status.groups:
        yield from _group_repairs(group)
        if group.phase in (Phase.RUNNING, Phase.DEGRADED):
            yield from _replica_repairs(group, states)
    for node, state in states.items():
        if state == "Drained":
            label = msg("menu.repair_undrain", t"{node} is drained: let it run groups again")
            yield Repair(label, ("maintenance", "off", "--evacuate", node))


def _recovery(group: api.GroupView) -> Repair:
    label = msg(
        "menu.repair_recover", "{group} is {phase}: find the cause and recover it", group=group.name, phase=group.phase
    )
    return Repair(label, ("recover", group.name))


def _group_repairs(group: api.GroupView) -> Iterator[Repair]:
    name = group.name
    if group.phase != Phase.RUNNING:
        yield _recovery(group)
    if group.paused:
        label = msg("menu.repair_resume", "{group} is paused: re-enable automatic failover", group=name)
        yield Repair(label, ("maintenance", "off", "--failover-only", name))


def _replica_repairs(group: api.GroupView, states: Mapping[str, str]) -> Iterator[Repair]:
    for resource in group.resources:
        replicas = {copy.node: copy.state for copy in resource.copies}
        replicas |= {replica.node: replica.state for replica in resource.database.replicas}
        for node, state in replicas.items():
            if state not in ("Broken", "Behind") or node == group.active or states.get(node, "Lost") == "Lost":
                continue
            yield Repair(
                msg(
                    "menu.repair_rebuild",
                    "the replica of {name} on {node} is {state}: rebuild it from {source}",
                    name=f"{group.name}/{resource.name}",
                    node=node,
                    state=state,
                    source=group.active,
                ),
                ("data", "rebuild", group.name, node, "--resource", resource.name, "--yes"),
                msg(
                    "menu.rebuild_warning",
                    "The data on {source} replaces the replica on {node}, whose old data goes to the quarantine. "
                    "{node} cannot take over until the rebuild ends.",
                    source=group.active,
                    node=node,
                ),
                node,
            )


def _repairs_without_majority(situation: Situation, status: api.StatusResponse) -> Iterator[Repair]:
    if any(map(is_start_imminent, status.groups)):
        return
    for group in status.groups:
        if has_blocked_writes(group) or not (group.held_by or is_failing_over(group)):
            yield _recovery(group)
    for peer in situation.peers if status.cluster.policy else ():
        label = msg("menu.repair_replace", "{node} does not respond: replace it if it is permanently lost", node=peer)
        warning = msg(
            "menu.replace_warning",
            "{node} can never rejoin afterward, and data that only {node} has is not used again.",
            node=peer,
        )
        yield Repair(label, NodeAction.REPLACE_PEER, warning, peer)


def is_held_locally(situation: Situation, group: api.GroupView) -> bool:
    """Return whether this node runs or starts a group although there is no majority."""
    is_permitted = group.active == situation.node and group.phase not in (Phase.STOPPED, Phase.BLOCKED)
    return is_permitted or group.held_by == situation.node
