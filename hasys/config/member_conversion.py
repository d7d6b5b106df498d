"""Convert between ``Member`` and the protobuf messages that describe a member."""

from typing import TYPE_CHECKING

from hasys.config import Member
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.v1 import raft_pb2


def member_from_proto(name: str, message: pb.NodeSpec | api.MemberView | raft_pb2.Peer) -> Member:
    """Build a member from a message, whose role may be an enum value or a string."""
    role = message.role if isinstance(message.role, str) else pb.NodeSpec.Role.Name(message.role)
    return Member(
        name,
        role,
        tuple(message.addresses),
        message.api_port,
        message.raft_port,
        message.lease_port,
        message.site,
        message.copies,
    )


def member_to_node_spec(member: Member, *, drained: bool = False) -> pb.NodeSpec:
    return pb.NodeSpec(
        role=pb.NodeSpec.Role.Value(member.role),
        addresses=member.addresses,
        api_port=member.api_port,
        raft_port=member.raft_port,
        lease_port=member.lease_port,
        drained=drained,
        site=member.site,
        copies=member.copies,
    )
