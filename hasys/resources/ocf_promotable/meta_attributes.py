"""The ``OCF_RESKEY_CRM_meta_*`` variables that describe a promotable clone to its resource agent."""

from collections.abc import Iterable, Mapping

from hasys.api.schema.promotion import record_of
from hasys.resources.ocf_promotable.shared_state import GroupState
from hasys.v1 import objects_pb2 as pb

_OPERATIONS = ("start", "stop", "promote", "demote")


def clone_attributes(state: pb.Promotion, group: GroupState, node: str, action: str) -> dict[str, str]:
    """Return the meta-attributes of an action. As in Pacemaker, only a change of state has the lists of nodes."""
    attributes = {
        "clone": str(sorted({*group.nodes, node}).index(node)),
        "clone_max": str(max(len(group.nodes), 1)),
        "clone_node_max": "1",
        "globally_unique": "false",
        "notify": "true",
        "promotable": "true",
        **dict.fromkeys(("promoted_max", "promoted_node_max", "master_max", "master_node_max"), "1"),
    }
    if action in _OPERATIONS:
        promoted = state.primary if record_of(state).is_serving else ""
        attributes |= _node_lists(state, group, action, node, promoted)
    return attributes


def notification_attributes(
    state: pb.Promotion, group: GroupState, notification: pb.PromotionNotification
) -> dict[str, str]:
    """Return the further meta-attributes of a notify action."""
    operation, node = notification.operation, notification.node
    # Pacemaker's lists show the roles from before the action, in both of its notifications.
    promoted = {"promote": "", "demote": node}.get(operation, notification.promoted)
    lists = _node_lists(state, group, operation, node, promoted)
    return lists | {"notify_type": notification.type, "notify_operation": operation}


def resource_lists(attributes: Mapping[str, str], group: GroupState, instance: str) -> dict[str, str]:
    """Return the lists of instances that correspond to the lists of nodes in ``attributes``, in the same order."""
    if "notify_active_uname" not in attributes:
        return {}
    names = (*_OPERATIONS, "master", "promoted", "slave", "unpromoted", "active")
    lists = {name: attributes[f"notify_{name}_uname"].split() for name in names}
    lists["inactive"] = sorted(set(group.nodes).difference(lists["active"]))
    nodes = sorted(set(group.nodes).union(*lists.values()))
    return {
        f"notify_{name}_resource": " ".join(f"{instance}:{nodes.index(node)}" for node in listed) or " "
        for name, listed in lists.items()
    }


def _node_lists(state: pb.Promotion, group: GroupState, operation: str, node: str, promoted: str) -> dict[str, str]:
    running = {name for name, instance in state.instances.items() if instance.running} - group.lost_nodes
    active = running - {node} if operation == "start" else running | {node}
    lists: dict[str, Iterable[str]] = {name: [node] if name == operation else [] for name in _OPERATIONS}
    lists |= dict.fromkeys(("master", "promoted"), [promoted] if promoted else [])
    lists |= dict.fromkeys(("slave", "unpromoted"), active - {promoted})
    lists |= {"active": active, "all": group.nodes, "available": set(group.nodes) - group.lost_nodes}
    # Agents compare an empty list with a single space.
    return {f"notify_{name}_uname": " ".join(sorted(nodes)) or " " for name, nodes in lists.items()}
