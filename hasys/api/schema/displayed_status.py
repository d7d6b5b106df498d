"""Derive the role of a member and the state of a resource that users see from the stored values.

The leader applies these rules to the cluster status. Clients apply them to stored objects and to the member list.
"""

from __future__ import annotations

from hasys.model.coded_messages import iter_coded_messages
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


def effective_role(member: pb.NodeSpec | api.MemberView) -> str:
    """Return a member's current role. A voter whose site is no longer the primary site has no vote, so it observes."""
    role = member.role if isinstance(member.role, str) else pb.NodeSpec.Role.Name(member.role)
    return "Observer" if member.copies and role == "Voter" else role


def displayed_state_and_node(state: str, node: str, message: str) -> tuple[str, str]:
    """Return the state and node to show for a resource, given what its agent or the leader reported.

    An agent reports a resource that is restricted to other nodes as Running, so that the group can start without it.
    An older leader passes that report on, so clients apply this function to the cluster status as well.
    """
    is_restricted = any(text.code == "resource.only_on_nodes" for text in iter_coded_messages(message))
    return ("Stopped", "") if is_restricted and state in ("Running", "Stopped") else (state, node)
