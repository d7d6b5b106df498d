"""The placement of a group that is changing hands between hasys and another cluster manager.

While both managers may be involved, the role table does not apply: the group is assigned to the node on which the
service already runs, or to no node. See :mod:`hasys.model.adoption`.
"""

from hasys.model.adoption import AdoptionPhase, explain_handover
from hasys.model.cluster_view import Group
from hasys.model.coded_messages import msg
from hasys.model.placement_records import Phase
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.group_phase import PhaseOverride


def is_pinned(group: Group) -> bool:
    """Return whether hasys must not start, stop or move the group."""
    return group.adoption is not None and not group.adoption.phase.is_managed and not group.deleting


def explain_pending_handover(group: Group) -> str:
    """Return why operators cannot act on the group now, or "" if they can."""
    adoption = group.adoption
    if adoption is None or adoption.phase is AdoptionPhase.ADOPTED:
        return ""
    return explain_handover(group.name, adoption.product, adoption.phase)


def reconcile(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Give a pinned group the assignment that the phase of its adoption calls for."""
    group = builder.groups[name]
    adoption, assigned = group.adoption, group.assignment.node
    assert adoption is not None
    if adoption.phase is AdoptionPhase.TAKING_OVER:
        if not assigned and adoption.holder in builder.nodes:
            cause = msg("placement.adopted_in_place", t"it was running there under {adoption.product}")
            builder.set_group_assignment(name, group.assignment.move_to(adoption.holder, cause, revoke=False))
            builder.add_group_event(name, "GroupAssigned", node=adoption.holder, cause=cause)
        return None
    if adoption.phase is AdoptionPhase.DETACHING and assigned:
        return Phase.STOPPING, explain_pending_handover(group)  # The guard fences the group if its grant ends now.
    if assigned:
        cause = msg("placement.handed_back", t"it was handed back to {adoption.product}")
        builder.set_group_assignment(name, group.assignment.move_to("", cause, revoke=True))
    return Phase.STOPPED, explain_pending_handover(group)
