"""Builders of views for the tests of replica status."""

from hasys.store.leader import directory_replica_status
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


def build_views(**statuses: pb.CopyStatus) -> list[api.CopyView]:
    """Return the replica views of a group whose primary is n1 and whose replica on n2 is out of sync."""
    group = pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1"), pb.GroupNode(name="n2")]))
    group.status.directories.CopyFrom(pb.CopySet(writer="n1", members={"n1": "life"}))
    return list(
        directory_replica_status.replica_views(
            group, pb.ReplicatedDirectory(status=pb.ResourceStatus(copies=statuses)), None
        )
    )
