"""Reassemble the full cluster status from a stream that carries only changes."""

from hasys.v1 import api_pb2 as api


class StatusMerger:
    """The accumulated state of a status stream.

    Older servers always send the full status, which replaces that state.
    """

    def __init__(self) -> None:
        self._nodes: dict[str, api.NodeView] = {}
        self._groups: dict[str, api.GroupView] = {}

    def merge(self, response: api.StatusResponse) -> api.StatusResponse:
        """Apply a response and return the full status, with nodes and groups sorted by name."""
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
            stored.CopyFrom(group)  # a reference would keep the whole response in memory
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
