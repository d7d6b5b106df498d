"""Explain why a group waits until its lost node is known to have stopped. The lease layer enforces the wait."""

from hasys.model.cluster_view import ClusterView, Group, Node, Resource
from hasys.model.coded_messages import msg
from hasys.model.lost_node_hazard import Hazard
from hasys.placement import group_rules


def find_hazardous_resource(group: Group, node: Node) -> Resource | None:
    """Return the resource because of which no time is long enough to wait for this node, or None."""
    resources = (each for each in group.resources if each.hazard.needs_confirmation(node.record.watchdog))
    return None if group.owner or group.farm else max(resources, key=lambda each: each.hazard, default=None)


def explain_manual_failover(group: Group, view: ClusterView) -> str:
    """Return why the group would wait for an operator after the loss of its node, and what changes that, or ""."""
    followed = (group, *group_rules.anchors_of(group, view))
    return next(filter(None, (_explain_own_hazard(each, view) for each in followed)), "")


def _explain_own_hazard(group: Group, view: ClusterView) -> str:
    node = view.nodes.get(group.assignment.node)
    if node is None or (node.fencing is not None and not view.uses_tokens):  # A pair has no leader to run the agent.
        return ""
    if (resource := find_hazardous_resource(group, node)) is None:
        return ""
    if resource.hazard is Hazard.ESCAPE:
        return msg(
            "placement.hazard_outside_fence",
            "a failover waits for 'hasys recover', because {resource} runs a program that a fence cannot kill on "
            "{node}; name its cgroup in runsIn (see 'hasys help reference/resources')",
            node=node.name,
            resource=resource.name,
        )
    if resource.hazard is Hazard.HANG:
        return msg(
            "placement.hazard_without_watchdog",
            "a failover waits for 'hasys recover', because {node} has no watchdog to stop {resource} if it hangs; run "
            "'hasys config set cluster watchdog.mode=auto watchdog.driver=softdog'",
            node=node.name,
            resource=resource.name,
        )
    text = msg(
        "placement.hazard_without_reservation",
        "a failover waits for 'hasys recover', because {node} is a virtual machine that could destroy the unreserved "
        "disk {resource} after a pause; reserve the disk or add a fence agent (see 'hasys help storage')",
        node=node.name,
        resource=resource.name,
    )
    acceptance = msg(
        "placement.hazard_acceptance",
        "; to accept the risk instead, run 'hasys config set shareddisk/{resource} -g {group} reservation=Disabled'",
        resource=resource.name,
        group=group.name,
    )
    return text + acceptance if resource.is_disk else text
