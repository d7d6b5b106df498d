"""The node that a failover left is rebooted, for groups that ask for it: once, fenced, and with nothing else on it."""

from __future__ import annotations

from dataclasses import replace

from hasys.model.records import Assignment, Reboot
from hasys.placement.conditions import is_in_contact
from hasys.placement.draft import DecisionBuilder


def request(builder: DecisionBuilder, name: str, previous: Assignment) -> None:
    """The group has failed over from the node of this assignment."""
    node = builder.nodes.get(previous.node)
    if builder.groups[name].reboots and node is not None and node.seen.last_boot:
        cause = builder.groups[name].assignment.cause
        reboot = Reboot(node.seen.last_boot, name, previous.epoch, cause)
        builder.set_node(previous.node, replace(node.record, reboot=reboot))


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Ask the node to reboot when its release of the group is confirmed, or does not come because something cannot let
    go, which a reboot ends; a node that has other groups keeps running."""
    node = builder.nodes[name]
    pending = node.record.reboot
    if pending is None or not is_in_contact(node, builder.view):
        return
    if node.seen.boot_id != pending.boot_id:
        builder.set_node(name, replace(node.record, reboot=None))
        return
    if pending.due or not (
        node.seen.released.get(pending.group, 0) >= pending.epoch or _is_release_overdue(builder, name, pending.group)
    ):
        return
    others = sorted(
        group.name
        for group in builder.groups.values()
        if group.assignment.node == name or (name in group.seen.may_hold and group.name != pending.group)
    )
    if others:
        builder.set_node(name, replace(node.record, reboot=None))
        builder.add_node_event(name, "NodeNotRebooted", cause=f"it has {', '.join(others)}")
    else:
        builder.set_node(name, replace(node.record, reboot=replace(pending, due=True)))
        builder.add_node_event(name, "NodeRebooting", cause=f"{pending.group} failed over: {pending.cause}")


def _is_release_overdue(builder: DecisionBuilder, node: str, name: str) -> bool:
    """It has had its stop time, and still says that something of the group is there."""
    group = builder.groups.get(name)
    if group is None or name not in builder.nodes[node].seen.in_use:
        return False
    return builder.check_deadline(builder.wait_start(group.seen.epoch_since) + group.stop_timeout)
