"""Derive the role of a member and the state of a resource that users see from the stored values.

The leader applies these rules to the cluster status. Clients apply them to stored objects and to the member list.
"""

from hasys.api.schema.kinds import Resource
from hasys.api.schema.virtual_ip_interfaces import is_restricted_to_others
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


def effective_role(member: pb.NodeSpec | api.MemberView) -> str:
    """Return a member's current role. A voter whose site is no longer the primary site has no vote, so it observes."""
    role = member.role if isinstance(member.role, str) else pb.NodeSpec.Role.Name(member.role)
    return "Observer" if member.copies and role == "Voter" else role


def resource_state_and_node(resource: Resource) -> tuple[str, str]:
    """Return the state and node to show for a stored resource.

    An agent reports a resource that is restricted to other nodes as Running, so that the group can start without it.
    """
    state, node = resource.status.state, resource.status.node
    is_placeholder = is_restricted_to_others(resource, node) and state in ("Running", "Stopped")
    return ("Stopped", "") if is_placeholder else (state, node)
