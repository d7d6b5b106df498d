"""Remove the names of groups that a user may not see from texts about nodes and the cluster.

The manager reads each cluster with full read access, so it must apply the same filter as the cluster's API does.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable

from hasys.api.schema.prose_fields import get_prose, replace_prose, set_prose
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.farm_names import farm_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

HIDDEN = "(hidden)"
_NAME_PATTERN = re.compile(r"(?<![\w-])[a-z0-9](?:[a-z0-9-]*[a-z0-9])?(?![\w-])", re.ASCII)


class Redactor:
    """Removes the names of the groups that one user may not see from the texts of one cluster."""

    def __init__(self, groups: Iterable[pb.GroupNews], can_see: Callable[[pb.GroupNews], bool]) -> None:
        names: dict[bool, set[str]] = {True: set(), False: set()}
        self._hidden_groups: set[str] = set()
        for group in groups:
            view, visible = group.view, can_see(group)
            names[visible] |= {
                view.name,
                *(member.name for member in view.resources),
                *(member.name for member in view.monitors),
            }
            if not visible:
                self._hidden_groups.add(view.name)
        self._hidden_names = names[False] - names[True]

    def redact_text(self, text: str) -> str:
        """Replace the names of the groups, resources and monitors that the user may not see.

        A changed text loses its translation codes, whose checksum would reveal the names.
        """
        redacted = _NAME_PATTERN.sub(lambda match: HIDDEN if match[0] in self._hidden_names else match[0], text)
        return text if redacted == text else redacted

    def redact_event(self, event: objects.Event) -> objects.Event:
        """Return the event, or a redacted copy if it is about a node or the cluster."""
        if not self._hidden_names or event.regarding.kind not in ("Node", "Cluster"):
            return event
        redacted = objects.Event()
        redacted.CopyFrom(event)
        replace_prose(redacted, self.redact_text)
        return redacted

    def redact_node(self, node: api.NodeView) -> api.NodeView:
        """Return the node, or a copy without the names, monitor metrics and unmet requirements of hidden groups."""
        if not self._hidden_groups:
            return node
        redacted = api.NodeView()
        redacted.CopyFrom(node)
        set_prose(redacted, message=self.redact_text(get_prose(node, "message")))
        if node.guard.message:
            replace_prose(redacted.guard, self.redact_text)
        if node.figures.monitors:
            redacted.figures.ClearField("monitors")
            visible = (
                monitor for monitor in node.figures.monitors if farm_of(monitor.group) not in self._hidden_groups
            )
            redacted.figures.monitors.extend(visible)
        if node.figures.unable:
            errors = get_prose(node.figures, "unable")
            visible_errors = {name: errors[name] for name in errors if farm_of(name) not in self._hidden_groups}
            set_prose(redacted.figures, unable=visible_errors)
        return redacted
