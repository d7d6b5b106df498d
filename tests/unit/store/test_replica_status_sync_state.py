"""Test that the status never shows an unusable replica as in sync, and that it explains a stalled resync."""

import pytest

from hasys.store.leader import directory_replica_status
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english
from tests.support.placement.directories import INCARNATIONS, make_group, make_view
from tests.support.store.replica_views import build_views


@pytest.mark.parametrize(("incarnation", "state"), [("next", "Broken"), ("life", "InStep")])
def test_modified_replica_is_not_in_sync_until_set_accepts_its_incarnation(incarnation: str, state: str) -> None:
    replica = pb.DirectoryCopy(life=incarnation, notes=pb.CopyNotes(modified=True))
    n1, _ = build_views(n1=pb.CopyStatus(state="Receiving", message="a file changed", directory=replica))
    assert (n1.state, n1.why) == (state, "a file changed" if state == "Broken" else "")


def test_new_machine_is_not_in_sync_because_the_set_still_lists_its_predecessor() -> None:
    n1, _ = build_views(n1=pb.CopyStatus(state="Receiving", directory=pb.DirectoryCopy(life="next")))
    assert n1.state == "Behind"


def test_replica_under_inspection_is_not_in_sync() -> None:
    n1, _ = build_views(n1=pb.CopyStatus(state="Broken", message="checking"))
    assert (n1.state, n1.why) == ("Broken", "checking")


@pytest.mark.parametrize(
    ("reason", "suffix"), [("No space", " (No space)"), ("it is brought up to date", ""), ("", "")]
)
def test_resync_summary_names_what_blocks_it(reason: str, suffix: str) -> None:
    summary = directory_replica_status.summarize_unhealthy_replicas(
        [api.CopyView(node="n2", state="Joining", why=reason)]
    )
    assert summary == english("replica_status.resyncing", node="n2", size="0 B") + suffix


@pytest.mark.parametrize(
    ("lost", "states", "code"),
    [
        ("n2", ["Writing", "Unknown"], "replica_status.unknown"),
        ("n1", ["InStep", "InStep"], "replica_status.in_sync_with_warning"),
    ],
)
def test_lost_member_of_the_in_sync_set_is_not_shown_as_healthy(lost: str, states: list[str], code: str) -> None:
    group = pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name=name) for name in INCARNATIONS]))
    group.status.directories.CopyFrom(pb.CopySet(writer="n1", members=INCARNATIONS))
    directory = pb.ReplicatedDirectory(status=pb.ResourceStatus(copies={"n1": pb.CopyStatus(state="Writing")}))
    replicas = list(directory_replica_status.replica_views(group, directory, make_view(make_group(), unreachable=lost)))
    assert [replica.state for replica in replicas] == states
    summary = directory_replica_status.summarize_unhealthy_replicas(replicas)
    assert summary == english(code, node=lost, reason=english("replica_status.node_lost"))
