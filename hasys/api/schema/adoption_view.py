"""The summary of an adoption in the status of a group."""

from hasys.api.schema.adoption_records import progress_of
from hasys.model.adoption import AdoptionPhase
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_PHASES_OF_OTHER_MANAGER = (
    AdoptionPhase.PAUSING,
    AdoptionPhase.DETACHING,
    AdoptionPhase.RESUMING,
    AdoptionPhase.REVERTED,
)


def summarize_adoption(record: pb.Adoption) -> api.AdoptionView | None:
    """Return the summary of a stored record, or None for a group that was not adopted."""
    if not record.phase:
        return None
    return api.AdoptionView(
        product=record.product,
        phase=record.phase,
        since=record.since,
        pending_nodes=progress_of(record).pending_nodes(),
        failure=record.failure,
        obstacle=record.obstacle,
        codes=record.codes,
    )


def is_with_other_manager(group: api.GroupView) -> bool:
    """Return whether another cluster manager has the service, so that a group that does not run is no outage."""
    return group.adoption.phase in _PHASES_OF_OTHER_MANAGER
