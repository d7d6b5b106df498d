"""A builder of groups for the tests of the health endpoint."""

from hasys.v1 import objects_pb2 as pb


def make_group(name: str, node: str, epoch: int = 3, phase: str = "Running") -> pb.Group:
    group = pb.Group(metadata=pb.Metadata(name=name))
    group.status.assignment.node, group.status.assignment.epoch, group.status.phase = node, epoch, phase
    return group
