"""Makes a whole status again of a stream that tells only what changed."""

from __future__ import annotations

from hasys.v1 import api_pb2 as api


class Whole:
    """Remembers what its consumer would know. Servers that know no changes send everything, which is taken as it is."""

    def __init__(self) -> None:
        self._nodes: dict[str, api.NodeView] = {}
        self._groups: dict[str, api.GroupView] = {}

    def merge(self, answer: api.StatusResponse) -> api.StatusResponse:
        """Everything as of this answer, by name."""
        if not answer.changes:
            self._nodes.clear()
            self._groups.clear()
        for name in answer.gone_nodes:
            self._nodes.pop(name, None)
        for name in answer.gone_groups:
            self._groups.pop(name, None)
        for node in answer.nodes:
            self._put(node)
        for name, figures in answer.figures.items():
            if name in self._nodes:
                self._nodes[name].figures.CopyFrom(figures)
        for group in answer.groups:
            kept = self._groups[group.name] = api.GroupView()
            kept.CopyFrom(group)  # a part of the answer would keep all of it in memory
        return api.StatusResponse(
            cluster=answer.cluster,
            nodes=[self._nodes[name] for name in sorted(self._nodes)],
            groups=[self._groups[name] for name in sorted(self._groups)],
            resource_version=answer.resource_version,
        )

    def _put(self, node: api.NodeView) -> None:
        kept = api.NodeView()
        kept.CopyFrom(node)
        last = self._nodes.get(node.name)
        if last is not None and last.HasField("figures") and not node.HasField("figures") and node.state != "Lost":
            kept.figures.CopyFrom(last.figures)
        self._nodes[node.name] = kept
