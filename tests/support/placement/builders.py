"""Build nodes and groups as the leader sees them."""

from dataclasses import fields, replace
from typing import Any

from hasys.model.cluster_view import Group, Node, NodeObservation


def make_node(name: str, at: float, **changes: object) -> Node:
    """Return a healthy node that was last seen at the time ``at``."""
    observation = NodeObservation(last_heard=at, confirmed=at, armed=True, agent_alive=True, boot_id="b", last_boot="b")
    return with_changes(Node(name, seen=observation), **changes)


def with_changes[T: (Node, Group)](subject: T, **changes: Any) -> T:
    """Return a copy with the given fields replaced.

    Each field is looked up on the object itself, then on its observation (``seen``), then on its record.
    """
    for name, value in changes.items():
        if name in {f.name for f in fields(subject)}:
            subject = replace(subject, **{name: value})
        elif name in {f.name for f in fields(subject.seen)}:
            subject = replace(subject, seen=replace(subject.seen, **{name: value}))
        else:
            subject = replace(subject, record=replace(subject.record, **{name: value}))
    return subject
