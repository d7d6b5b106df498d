"""Assign a group to a node in the tests of replica records."""

from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2


def assign(concurrent, cluster, node, epoch):
    obj = pb.Object(group=cluster.machine.group("web"))
    obj.group.status.assignment.CopyFrom(pb.Assignment(node=node, epoch=epoch))
    concurrent.write(store_pb2.Mutation(put_status=obj))
