"""Nodes and cluster views for the tests of the placement policy."""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Node
from hasys.model.timing import PROFILES
from tests.support.placement import builders

TIMING = PROFILES["default"]
NOW = 100.0


def make_node(name: str, **changes: object) -> Node:
    return builders.make_node(name, NOW, **changes)


def make_view(*nodes: Node, **changes: object) -> ClusterView:
    view = ClusterView(TIMING, leader_since=0.0, silent_since=0.0, now=NOW, nodes={n.name: n for n in nodes})
    return replace(view, **changes)  # type: ignore[arg-type]
