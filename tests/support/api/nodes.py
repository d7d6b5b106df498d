"""A builder of Node objects for the validation tests."""

from hasys.v1 import objects_pb2 as pb


def node(name: str, address: str, role: pb.NodeSpec.Role.ValueType = pb.NodeSpec.Voter) -> pb.Object:
    obj = pb.Object()
    obj.node.metadata.name = name
    obj.node.spec.addresses.append(address)
    obj.node.spec.role = role
    return obj
