"""When a lost node is switched off from outside, and what follows from it. How is the agent's business.

A lease ends by itself, so nobody has to be switched off for an address. A node whose guard is dead may still run
programs and keep disks mounted: that is what this level is for. It is asked for once per loss; what fails is left to an
operator, for switching machines off and on in a loop mends nothing.
"""

from __future__ import annotations

from dataclasses import replace

from hasys.model.records import FencingRecord
from hasys.model.view import Node, Operation
from hasys.placement.conditions import is_in_contact, lost_at
from hasys.placement.draft import DecisionBuilder

MAX_ATTEMPTS = 3
"""How often the agent is run before it has failed (hasys.resources.fence_agent)."""
REPORT_GRACE_SECONDS = 30.0
"""Seconds beyond its attempts until the node that runs it must have said how it ended."""


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Ask for it when the node was lost for long enough and may hold something; forget a failure once it is heard."""
    node = builder.nodes[name]
    fencing = node.fencing
    if fencing is None:
        return
    if is_in_contact(node, builder.view):
        if fencing.record.failed:
            builder.end_fence(name)
        return
    if fencing.record != FencingRecord() or not _needs_fence(builder, node):
        return
    due = lost_at(node, builder.view) + fencing.delay
    executor = next(
        (
            candidate
            for candidate in fencing.nodes or sorted(builder.nodes)
            if candidate != name and _can_execute(builder, candidate)
        ),
        "",
    )
    if builder.check_deadline(due) and executor:
        cause = f"{executor} with {fencing.agent}: {builder.condition(name).reason}"
        builder.request_fence(name, executor, cause)
        builder.add_node_event(name, "FenceStarted", cause=cause)


def begin(builder: DecisionBuilder, op: Operation) -> str:
    """The agent that is named begins when it sees this."""
    if _is_back(builder, op):
        builder.end_fence(op.node)
        return f"{op.node} is heard again"
    builder.start_operation(op)
    return ""


def check_progress(builder: DecisionBuilder, op: Operation) -> None:
    """Has it been switched off?"""
    if op.outcome and op.succeeded:
        builder.end_fence(op.node)
        if not _is_back(builder, op):  # else it was rebooted, and what is heard is the next boot
            confirm_off(builder, op.node)
            builder.add_node_event(op.node, "NodeFenced", cause=f"{op.executor}: {op.outcome}")
        builder.finish_operation(op, True, f"{op.executor}: {op.outcome}")
    elif op.outcome:
        builder.end_fence(op.node, op.outcome)
        builder.add_node_event(op.node, "FenceFailed", cause=f"{op.executor}: {op.outcome}")
        builder.finish_operation(op, False, f"{op.executor}: {op.outcome}")
    else:
        deadline = builder.wait_start(op.since) + MAX_ATTEMPTS * 2 * op.timeout + REPORT_GRACE_SECONDS
        if builder.check_deadline(deadline) or not _can_execute(builder, op.executor):
            builder.end_fence(op.node)
            builder.finish_operation(op, False, f"{op.executor} has not said how it ended")


def confirm_off(builder: DecisionBuilder, name: str) -> None:
    """The node is off: what this boot of it held is free."""
    node = builder.nodes[name]
    builder.set_node(name, replace(node.record, fence_confirmed=True, fence_boot_id=node.seen.last_boot))


def _needs_fence(builder: DecisionBuilder, node: Node) -> bool:
    """Lost, not known to be off, and perhaps with something of a group."""
    if not builder.condition(node.name).is_lost or node.record.fence_confirmed or node.record.shutdown_boot_id:
        return False
    return any(
        node.name in group.seen.may_hold or node.name in (group.assignment.node, group.assignment.previous_node)
        for group in builder.groups.values()
    )


def _can_execute(builder: DecisionBuilder, name: str) -> bool:
    node = builder.nodes.get(name)
    return node is not None and node.runs_groups and node.seen.agent_alive and is_in_contact(node, builder.view)


def _is_back(builder: DecisionBuilder, op: Operation) -> bool:
    node = builder.nodes.get(op.node)
    return node is None or is_in_contact(node, builder.view)
