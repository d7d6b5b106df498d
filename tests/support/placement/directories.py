"""Cluster views of a group with a replicated directory."""

from dataclasses import replace

from hasys.model.cluster_view import (
    Candidate,
    ClusterView,
    DirectoryReplica,
    Group,
    GroupObservation,
    Operation,
)
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from hasys.model.placement_records import Assignment, GroupRecord
from hasys.model.timing import PROFILES
from tests.support.placement.builders import make_node
from tests.support.placement.decisions import DecisionSummary, decide

NOW = 100.0
BOOT = "boot"
INCARNATIONS = {"n1": f"{BOOT}.1", "n2": f"{BOOT}.2"}
IN_SYNC_SET = CopySet(INCARNATIONS, "n1", 1, 2, 3, "line")


def make_group(
    in_sync_set: CopySet = IN_SYNC_SET, reports: dict[str, DirectoryReplica] | None = None, **changes: object
) -> Group:
    group = Group(
        "shop",
        (Candidate("n1", 100), Candidate("n2", 50)),
        has_directories=True,
        directory_replicas={
            name: DirectoryReplica(incarnation, ReplicaMetadata(copies=IN_SYNC_SET))
            for name, incarnation in INCARNATIONS.items()
        }
        if reports is None
        else reports,
        record=GroupRecord(Assignment("n1", 1), directories=in_sync_set),
        seen=GroupObservation(epoch_since=30.0),
    )
    return replace(group, **changes)  # type: ignore[arg-type]


def make_view(group: Group, *operations: Operation, unreachable: str = "", since: float = 0.0) -> ClusterView:
    """Return a view in which the node named by ``unreachable`` was last seen at the time ``since``."""
    nodes = {name: make_node(name, since if name == unreachable else NOW, boot_id=BOOT) for name in ("n1", "n2")}
    return ClusterView(
        PROFILES["default"], leader_since=0.0, silent_since=0.0, now=NOW, nodes=nodes, groups={"shop": group},
        operations=operations,
    )  # fmt: skip


def decide_for(group: Group, *operations: Operation, unreachable: str = "", since: float = 0.0) -> DecisionSummary:
    return decide(make_view(group, *operations, unreachable=unreachable, since=since), NOW)
