"""Builders of the objects that tests apply through the API."""

from hasys.v1 import objects_pb2 as pb


def group(name: str, *nodes: str) -> pb.Object:
    obj = pb.Object()
    obj.group.metadata.name = name
    for node in nodes or ("n1", "n2"):
        obj.group.spec.nodes.add(name=node, priority=10)
    return obj


def vip(name: str, group_name: str, address: str = "10.77.0.100/24") -> pb.Object:
    obj = pb.Object()
    obj.virtual_ip.metadata.name = name
    obj.virtual_ip.metadata.group = group_name
    obj.virtual_ip.spec.address = address
    obj.virtual_ip.spec.interface.name = "eth0"
    return obj
