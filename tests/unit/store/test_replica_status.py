"""Test the status that users see for the replicas of a replicated directory."""

import time

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.json_output import replica_json
from hasys.api.schema.replica_progress import describe_replica_progress
from hasys.store.leader import directory_replica_status
from hasys.store.leader.group_status import _add_directory_replicas
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message
from tests.support.placement.directories import make_group, make_view
from tests.support.store.replica_views import build_views


def test_resyncing_replica_is_joining_before_remaining_size_is_known() -> None:
    other = pb.OtherCopy(joining=True, why="it is brought up to date")
    primary = pb.CopyStatus(state="Writing", directory=pb.DirectoryCopy(others={"n2": other}, listed=40))
    n1, n2 = build_views(n1=primary, n2=pb.CopyStatus(state="Receiving"))
    assert (n1.state, n2.state, n2.listed) == ("Writing", "Joining", 40)


def test_verification_is_shown_but_is_no_problem() -> None:
    other = pb.OtherCopy(in_step=True, verification={"bytes_done": 1000, "bytes_total": 4000, "paused": True})
    primary = pb.CopyStatus(state="Writing", directory={"others": {"n2": other}})
    record = pb.CopySet(members={"n1": "a", "n2": "b"}, writer="n1")
    group = pb.Group(spec={"nodes": [{"name": "n1"}, {"name": "n2"}]}, status={"directories": record})
    directory = pb.ReplicatedDirectory(status={"copies": {"n1": primary}})
    views = list(directory_replica_status.replica_views(group, directory, None))
    assert has_message(describe_replica_progress(views[1]), "replica_status.verification_paused", node="n2")
    assert replica_json(views[1])["verification"]["bytesDone"] == 1000
    assert directory_replica_status.summarize_unhealthy_replicas(views) == ""


def test_directory_added_to_running_group_shows_not_yet_replicated() -> None:
    views = build_views()
    assert {(view.state, view.why) for view in views} == {("Unknown", directory_replica_status.NOT_YET_REPLICATED)}
    group = pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1")]))
    group.status.directories.members["n1"] = "life"
    resource = api.ResourceView()
    _add_directory_replicas(resource, group, pb.ReplicatedDirectory(), None)
    assert (len(resource.copies), resource.message) == (1, "")


@pytest.mark.parametrize(
    ("state", "has_leader", "is_named"), [("Writing", True, False), ("Idle", True, True), ("Idle", False, False)]
)
def test_message_names_a_lost_replica_only_if_a_leader_has_no_primary(
    state: str, has_leader: bool, is_named: bool
) -> None:
    record = pb.CopySet(members={"n1": "a", "n2": "b"}, writer="n1")
    group = pb.Group(spec={"nodes": [{"name": "n1"}, {"name": "n2"}]}, status={"directories": record})
    directory, resource = pb.ReplicatedDirectory(status={"copies": {"n1": {"state": state}}}), api.ResourceView()
    _add_directory_replicas(resource, group, directory, make_view(make_group()) if has_leader else None, lost=["n2"])
    assert has_message(resource.copies[1].why, "replica_status.node_lost")
    assert has_message(resource.message, "replica_status.node_lost") == is_named


def test_a25_remote_replica_lag_is_age_of_its_last_consistent_state() -> None:
    def summary(seconds: int, **flags: bool) -> str:
        until = Timestamp(seconds=int(time.time()) - seconds)
        others = {"dr1": pb.OtherCopy(far=True, until=until, **flags)}
        primary = pb.CopyStatus(state="Writing", directory=pb.DirectoryCopy(life="a", others=others))
        remote = pb.CopyStatus(state="Receiving", directory=pb.DirectoryCopy(life="b"))
        group = pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1"), pb.GroupNode(name="dr1")]))
        group.status.directories.CopyFrom(pb.CopySet(members={"n1": "a"}, writer="n1", generation=3))
        directory = pb.ReplicatedDirectory(status=pb.ResourceStatus(copies={"n1": primary, "dr1": remote}))
        views = list(directory_replica_status.replica_views(group, directory, None))
        assert {view.node: view.state for view in views} == {"n1": "Writing", "dr1": "Following"}
        return directory_replica_status.summarize_unhealthy_replicas(views)

    assert summary(20) == ""
    assert summary(1260) == "dr1 is 21m behind"
    assert summary(1260, current=True) == "", "nothing has changed since"
