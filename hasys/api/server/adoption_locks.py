"""Refuse changes to a group while it changes hands between hasys and another cluster manager."""

from hasys.api.schema.adoption_records import adoption_phase, progress_of
from hasys.api.schema.kinds import Ref
from hasys.model.adoption import AdoptionPhase, explain_handover
from hasys.model.errors import Refused
from hasys.store.state_machine import ClusterStateMachine


def require_changeable(ref: Ref, machine: ClusterStateMachine, *, is_deletion: bool = False) -> None:
    """Raise ``Refused`` unless the object may be changed or deleted now.

    A group that was handed back can only be deleted, and only once every member has completed its steps. A node that
    returns later would otherwise never start the other manager.
    """
    group = machine.group(ref.name if ref.kind == "Group" else ref.group)
    phase = adoption_phase(group)
    if group is None or phase is None or phase is AdoptionPhase.ADOPTED:
        return
    record = group.status.adoption
    pending = [node for node in progress_of(record).pending_nodes() if machine.node(node) is not None]
    if not (is_deletion and ref.kind == "Group" and phase is AdoptionPhase.REVERTED and not pending):
        raise Refused(explain_handover(group.metadata.name, record.product, phase, pending))
