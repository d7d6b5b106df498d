"""Track which parts of the status changed, so that each watcher receives only what is new to it.

All streams share one :class:`StatusSnapshot`. It numbers the successive statuses and records the number at which each
part last changed. Each stream remembers the number of the last status that it sent, and the names that it has sent.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from google.protobuf.message import Message

from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb


class VersionedPart[MessageT: Message](NamedTuple):
    """One part of the cluster status, with the sequence number of the status in which it last changed.

    A part is a node, a node's metrics or a group.
    """

    since: int
    view: MessageT


class StatusSnapshot:
    """The latest status, split into versioned parts."""

    def __init__(self) -> None:
        self.number = 0
        self.status = api.StatusResponse()
        self.nodes: Mapping[str, VersionedPart[api.NodeView]] = {}
        self.metrics: Mapping[str, VersionedPart[mpb.NodeFigures]] = {}
        self.groups: Mapping[str, VersionedPart[api.GroupView]] = {}

    def update(self, status: api.StatusResponse) -> None:
        """Record a new status, unless it is the one that is already recorded."""
        if status is self.status:
            return
        self.status = status
        self.number += 1
        self.nodes = self._assign_part_versions(
            self.nodes, ((node.name, _without_volatile_fields(node)) for node in status.nodes)
        )
        metrics = ((node.name, node.figures) for node in status.nodes if node.HasField("figures"))
        self.metrics = self._assign_part_versions(self.metrics, metrics)
        self.groups = self._assign_part_versions(self.groups, ((group.name, group) for group in status.groups))

    def _assign_part_versions[MessageT: Message](
        self, before: Mapping[str, VersionedPart[MessageT]], current: Iterable[tuple[str, MessageT]]
    ) -> dict[str, VersionedPart[MessageT]]:
        parts = {}
        for name, view in current:
            part = before.get(name)
            if part is None or part.view != view:
                copied = type(view)()
                copied.CopyFrom(view)  # a reference would keep the whole response in memory
                part = VersionedPart(self.number, copied)
            parts[name] = part
        return parts


def _without_volatile_fields(node: api.NodeView) -> api.NodeView:
    """Return a copy of the node without the fields that differ in every status."""
    stable = api.NodeView()
    stable.CopyFrom(node)
    stable.ClearField("figures")
    if stable.HasField("lease"):
        stable.lease.ClearField("remaining")
    if stable.HasField("guard"):
        stable.guard.ClearField("lag")
    return stable


class StatusDiffer:
    """The record of what has been sent on one status stream whose client requested only changes."""

    def __init__(self, request: api.StatusRequest) -> None:
        self._requested = requested_groups(request)
        self._with_metrics = request.figures
        self._number = 0
        self._nodes: set[str] = set()
        self._groups = set(self._requested)

    def next_response(self, snapshot: StatusSnapshot) -> api.StatusResponse:
        """Return what changed since the previous response. The cluster view is always included."""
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
    """Return the groups that the request names. An empty list means all groups."""
    return sorted({*request.groups, *([request.group] if request.group else [])})


def select_groups(status: api.StatusResponse, names: list[str]) -> api.StatusResponse:
    """Return the status limited to the named groups, or unchanged if ``names`` is empty."""
    if not names:
        return status
    selected = api.StatusResponse(
        cluster=status.cluster, nodes=status.nodes, resource_version=status.resource_version
    )  # fmt: skip
    selected.groups.extend(group for group in status.groups if group.name in names)
    return selected
