"""Cluster objects for the tests of the manager's permissions."""

import pytest

from hasys.api.schema import max_supported_cluster_level
from hasys.api.schema.kinds import wrap
from hasys.manager.cluster_state import ClusterState
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


@pytest.fixture
def cluster_state() -> ClusterState:
    """Return a cluster with the groups ``web`` and ``db``, in which ``kim`` operates ``web``."""
    state = ClusterState()
    state.apply_status(api.StatusResponse(groups=[api.GroupView(name="web"), api.GroupView(name="db")]))
    kim = pb.AccessSpec(person="kim", role=pb.Access.Operator, groups=["web"])
    apply_objects(
        state,
        pb.Cluster(metadata=pb.Metadata(name="c"), status=pb.ClusterStatus(level=max_supported_cluster_level.LEVEL)),
        *(pb.Group(metadata=pb.Metadata(name=name)) for name in ("web", "db")),
        pb.Access(metadata=pb.Metadata(name="kim"), spec=kim),
    )  # fmt: skip
    return state


def apply_objects(state: ClusterState, *messages: pb.Cluster | pb.Group | pb.Access | pb.Event) -> None:
    state.apply_object_changes(
        api.Change(type=api.WatchResponse.MODIFIED, object=wrap(message)) for message in messages
    )
