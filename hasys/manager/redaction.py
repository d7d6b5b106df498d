"""Removes the names of groups that a user may not see from texts about nodes and the cluster.

The manager reads each cluster with full read access, so it must apply the same filter as the cluster's API does.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable

from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.farms import farm_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

HIDDEN = "(hidden)"
_NAME = re.compile(r"(?<![\w-])[a-z0-9](?:[a-z0-9-]*[a-z0-9])?(?![\w-])", re.ASCII)


class Redactor:
    """Redacts texts for one user and one cluster."""

    def __init__(self, groups: Iterable[pb.GroupNews], sees: Callable[[pb.GroupNews], bool]) -> None:
        names: dict[bool, set[str]] = {True: set(), False: set()}
        self._hidden_groups: set[str] = set()
        for group in groups:
            view, visible = group.view, sees(group)
            names[visible] |= {view.name, *(one.name for one in view.resources), *(one.name for one in view.monitors)}
            if not visible:
                self._hidden_groups.add(view.name)
        self._hidden = names[False] - names[True]

    def text(self, text: str) -> str:
        return _NAME.sub(lambda found: HIDDEN if found[0] in self._hidden else found[0], text)

    def event(self, event: objects.Event) -> objects.Event:
        """Return the event, or a redacted copy if it is about a node or the cluster."""
        if not self._hidden or event.regarding.kind not in ("Node", "Cluster"):
            return event
        made = objects.Event()
        made.CopyFrom(event)
        made.message, made.cause = self.text(event.message), self.text(event.cause)
        return made

    def node(self, node: api.NodeView) -> api.NodeView:
        """Return the node, or a copy without the names and monitor figures of hidden groups."""
        if not self._hidden_groups:
            return node
        made = api.NodeView()
        made.CopyFrom(node)
        made.message = self.text(node.message)
        if node.guard.message:
            made.guard.message = self.text(node.guard.message)
        if node.figures.monitors:
            made.figures.ClearField("monitors")
            visible = (one for one in node.figures.monitors if farm_of(one.group) not in self._hidden_groups)
            made.figures.monitors.extend(visible)
        return made
