"""What one look at the status saw, part by part, so that each watcher is told only what is new for him.

All streams share one record: it numbers the looks, and knows of each part since which look it is as it is. A stream
remembers the number of the last look that it told, and the names that it told of.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Generic, NamedTuple, TypeVar

from google.protobuf.message import Message

from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb

MessageT = TypeVar("MessageT", bound=Message)


class VersionedPart(NamedTuple, Generic[MessageT]):
    """A node, its figures, or a group."""

    since: int
    view: MessageT


class StatusSnapshot:
    """The newest look."""

    def __init__(self) -> None:
        self.number = 0
        self.status = api.StatusResponse()
        self.nodes: Mapping[str, VersionedPart[api.NodeView]] = {}
        self.metrics: Mapping[str, VersionedPart[mpb.NodeFigures]] = {}
        self.groups: Mapping[str, VersionedPart[api.GroupView]] = {}

    def update(self, status: api.StatusResponse) -> None:
        """Note a look, unless it is noted already."""
        if status is self.status:
            return
        self.status = status
        self.number += 1
        self.nodes = self._version_parts(self.nodes, ((node.name, _without_volatile(node)) for node in status.nodes))
        metrics = ((node.name, node.figures) for node in status.nodes if node.HasField("figures"))
        self.metrics = self._version_parts(self.metrics, metrics)
        self.groups = self._version_parts(self.groups, ((group.name, group) for group in status.groups))

    def _version_parts(
        self, before: Mapping[str, VersionedPart[MessageT]], current: Iterable[tuple[str, MessageT]]
    ) -> dict[str, VersionedPart[MessageT]]:
        parts = {}
        for name, view in current:
            part = before.get(name)
            if part is None or part.view != view:
                copied = type(view)()
                copied.CopyFrom(view)  # a part of the answer would keep all of it in memory
                part = VersionedPart(self.number, copied)
            parts[name] = part
        return parts


def _without_volatile(node: api.NodeView) -> api.NodeView:
    """Without what is different at each look."""
    stable = api.NodeView()
    stable.CopyFrom(node)
    stable.ClearField("figures")
    if stable.HasField("lease"):
        stable.lease.ClearField("remaining")
    if stable.HasField("guard"):
        stable.guard.ClearField("lag")
    return stable


class StatusDiffer:
    """What one stream that asked for changes was told."""

    def __init__(self, request: api.StatusRequest) -> None:
        self._requested = requested_groups(request)
        self._with_metrics = request.figures
        self._number = 0
        self._nodes: set[str] = set()
        self._groups = set(self._requested)

    def next_response(self, snapshot: StatusSnapshot) -> api.StatusResponse:
        """What is new in the record's look; the cluster's view is always there."""
        last = self._number
        response = api.StatusResponse(
            cluster=snapshot.status.cluster, resource_version=snapshot.status.resource_version, changes=last > 0
        )
        groups = {name: snapshot.groups[name] for name in self._requested if name in snapshot.groups}
        groups = groups if self._requested else dict(snapshot.groups)
        response.nodes.extend(part.view for part in snapshot.nodes.values() if part.since > last)
        response.groups.extend(part.view for part in groups.values() if part.since > last)
        response.gone_nodes.extend(sorted(self._nodes - snapshot.nodes.keys()))
        response.gone_groups.extend(sorted(self._groups - groups.keys()))
        if self._with_metrics:
            for name, part in snapshot.metrics.items():
                if part.since > last:
                    response.figures[name].CopyFrom(part.view)
        self._number, self._nodes, self._groups = snapshot.number, set(snapshot.nodes), set(groups)
        return response


def requested_groups(request: api.StatusRequest) -> list[str]:
    """The groups that a request names; none: all."""
    return sorted({*request.groups, *([request.group] if request.group else [])})


def select_groups(status: api.StatusResponse, names: list[str]) -> api.StatusResponse:
    """The same answer, or one with these groups alone."""
    if not names:
        return status
    selected = api.StatusResponse(
        cluster=status.cluster, nodes=status.nodes, resource_version=status.resource_version
    )  # fmt: skip
    selected.groups.extend(group for group in status.groups if group.name in names)
    return selected
