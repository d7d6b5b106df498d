"""Cluster views of a farm."""

from hasys.model.cluster_view import Candidate, ClusterView, Group, Node, Resource
from hasys.model.placement_records import Assignment, GroupRecord, Phase, ResourceState
from hasys.model.timing import PROFILES
from hasys.placement.bucket_distribution import distribute_buckets
from tests.support.placement.builders import make_node

NOW = 100.0
NODES = ("n1", "n2", "n3")
EVEN_SHARES = distribute_buckets({}, dict.fromkeys(NODES, 1))


def make_instance(name: str, state: ResourceState = ResourceState.RUNNING) -> Group:
    app = Resource("Application", "nginx", name, 1, state)
    record = GroupRecord(Assignment(name, 1), Phase.RUNNING)
    return Group(f"web@{name}", (Candidate(name),), owner="web", resources=(app,), record=record)


def make_view(shares: dict[str, int], *failed: str, **weights: int) -> ClusterView:
    """Return a farm of three nodes with the given shares. The application has failed on the ``failed`` nodes."""
    record = GroupRecord(Assignment("n1", 1), Phase.RUNNING, seed=7, shares=shares)
    farm = Group("web", tuple(Candidate(n, weight=weights.get(n, 1)) for n in NODES), farm=True, record=record)
    instances = [make_instance(n, ResourceState.FAILED if n in failed else ResourceState.RUNNING) for n in NODES]
    nodes = {n: _make_node(n, shares.get(n, 0), is_serving=n not in failed) for n in NODES}
    return ClusterView(PROFILES["default"], 0.0, 0.0, NOW, nodes=nodes, groups={g.name: g for g in (farm, *instances)})


def _make_node(name: str, opened: int, *, is_serving: bool) -> Node:
    return make_node(name, NOW, serving=frozenset({f"web@{name}"} if is_serving else ()), open={f"web@{name}": opened})
