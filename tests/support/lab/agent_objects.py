"""Builders of the objects that the tests of the agent process apply."""

from hasys.v1 import objects_pb2 as pb
from tests.support.lab.agent_harness import NODE


def make_group(name: str = "web", node: str = NODE, epoch: int = 1, **assignment_fields: object) -> pb.Group:
    return pb.Group(
        metadata=pb.Metadata(name=name),
        spec=pb.GroupSpec(nodes=[pb.GroupNode(name=NODE), pb.GroupNode(name="n2")]),
        status=pb.GroupStatus(assignment=pb.Assignment(node=node, epoch=epoch, **assignment_fields)),  # type: ignore[arg-type]
    )


def make_vip(name: str = "ip", address: str = "10.9.0.100/24", group: str = "web") -> pb.VirtualIP:
    spec = pb.VirtualIPSpec(address=address, interface=pb.Interface(name="eth0"))
    return pb.VirtualIP(metadata=pb.Metadata(name=name, group=group), spec=spec)


def make_app(name: str = "app", after: str = "ip", group: str = "web") -> pb.Application:
    spec = pb.ApplicationSpec(run=pb.Run(command=["sleep", "600"]), after=[after] if after else [])
    spec.restart.start_time.FromMilliseconds(100)
    return pb.Application(metadata=pb.Metadata(name=name, group=group), spec=spec)
