"""Makes a whole status again of a stream that tells only what changed."""

from __future__ import annotations

from hasys.v1 import api_pb2 as api


class StatusMerger:
    """Remembers what its consumer would know. Servers that know no changes send everything, which is taken as it is."""

    def __init__(self) -> None:
        self._nodes: dict[str, api.NodeView] = {}
        self._groups: dict[str, api.GroupView] = {}

    def merge(self, response: api.StatusResponse) -> api.StatusResponse:
        """Everything as of this answer, by name."""
        if not response.changes:
            self._nodes.clear()
            self._groups.clear()
        for name in response.gone_nodes:
            self._nodes.pop(name, None)
        for name in response.gone_groups:
            self._groups.pop(name, None)
        for node in response.nodes:
            self._store_node(node)
        for name, metrics in response.figures.items():
            if name in self._nodes:
                self._nodes[name].figures.CopyFrom(metrics)
        for group in response.groups:
            stored = self._groups[group.name] = api.GroupView()
            stored.CopyFrom(group)  # a part of the answer would keep all of it in memory
        return api.StatusResponse(
            cluster=response.cluster,
            nodes=[self._nodes[name] for name in sorted(self._nodes)],
            groups=[self._groups[name] for name in sorted(self._groups)],
            resource_version=response.resource_version,
        )

    def _store_node(self, node: api.NodeView) -> None:
        stored = api.NodeView()
        stored.CopyFrom(node)
        previous = self._nodes.get(node.name)
        if (
            previous is not None
            and previous.HasField("figures")
            and not node.HasField("figures")
            and node.state != "Lost"
        ):
            stored.figures.CopyFrom(previous.figures)
        self._nodes[node.name] = stored
