"""Builders for the status responses of a cluster with one group, ``web``."""

from hasys.v1 import api_pb2 as api


def with_majority(
    *, term: int = 1, epoch: int = 1, phase: str = "Running", node: str = "n1", policy: str = "", leased: bool = True,
    lease: int = 1,
) -> api.StatusResponse:  # fmt: skip
    """Return the leader's status."""
    status = api.StatusResponse(cluster=api.ClusterView(leader="w", term=term, quorum=True, policy=policy))
    status.cluster.failover_bound.FromSeconds(lease)
    status.nodes.add(name=node, state="Ready", lease=api.LeaseView(valid=leased))
    active = node if phase == "Running" else ""
    status.groups.add(name="web", phase=phase, epoch=epoch, active=active, nodes={node: "Active"})
    return status


def without_majority(
    member: str, *, held: bool = False, forced: bool = False, policy: str = "", held_for: float | None = None
) -> api.StatusResponse:
    """Return the status of a member that cannot reach any other member."""
    status = api.StatusResponse(cluster=api.ClusterView(member=member, policy=policy))
    for name in ("n1", "n2", "w"):
        status.nodes.add(name=name, state="NotReady" if name == member else "Lost")
    status.groups.add(name="web", phase="Blocked", epoch=1, held_by=member if held else "", forced=forced)
    if held_for is not None:
        status.groups[0].held_for.FromMilliseconds(round(held_for * 1000))
    return status
