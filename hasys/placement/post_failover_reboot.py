"""Reboot the node from which a group failed over, if the group is configured for that.

The node is rebooted once, after the group has been fenced there, and only if it holds no other group.
"""

from dataclasses import replace

from hasys.model.coded_messages import msg
from hasys.model.placement_records import Assignment, Reboot
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.node_conditions import has_recent_contact


def request(builder: DecisionBuilder, name: str, previous: Assignment) -> None:
    """Record a reboot request for the node of ``previous``, the assignment from which the group has failed over."""
    node = builder.nodes.get(previous.node)
    if builder.groups[name].reboots and node is not None and node.seen.last_boot:
        cause = builder.groups[name].assignment.cause
        reboot = Reboot(node.seen.last_boot, name, previous.epoch, cause)
        builder.set_node_record(previous.node, replace(node.record, reboot=reboot))


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Order a requested reboot once the node has released the group, or has failed to release it in time.

    A reboot also ends whatever blocks the release. A node that has other groups is not rebooted.
    """
    node = builder.nodes[name]
    pending = node.record.reboot
    if pending is None or not has_recent_contact(node, builder.view):
        return
    if node.seen.boot_id != pending.boot_id:
        builder.set_node_record(name, replace(node.record, reboot=None))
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
        builder.set_node_record(name, replace(node.record, reboot=None))
        builder.add_node_event(
            name,
            "NodeNotRebooted",
            cause=msg("placement.reboot_other_groups", "it still holds {names}", names=", ".join(others)),
        )
    else:
        builder.set_node_record(name, replace(node.record, reboot=replace(pending, due=True)))
        builder.add_node_event(
            name,
            "NodeRebooting",
            cause=msg("placement.reboot_after_failover", t"{pending.group} failed over: {pending.cause}"),
        )


def _is_release_overdue(builder: DecisionBuilder, node: str, name: str) -> bool:
    """Return whether the node still reports parts of the group after the stop timeout."""
    group = builder.groups.get(name)
    if group is None or name not in builder.nodes[node].seen.in_use:
        return False
    return builder.check_deadline_or_schedule(builder.wait_start_time(group.seen.epoch_since) + group.stop_timeout)
