"""Select the events that describe an interruption of a group on its node. The module does no I/O.

While a required resource restarts, the leader records the phase Degraded, which otherwise counts as serving. The agent
encloses that time in ``GroupInterrupted`` and ``GroupRestored``. It does the same while commits wait for a
synchronous standby, when the phase stays Running.
"""

from collections.abc import Callable, Sequence

from hasys.api.schema.failover_timeline import SERVING_REASONS
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.v1 import objects_pb2 as pb

INTERRUPTED, RESTORED, DEGRADED = "GroupInterrupted", "GroupRestored", "GroupDegraded"
UP_REASONS = (*SERVING_REASONS, RESTORED)
"""The reasons after which a group serves."""
CONTEXTUAL_REASONS = (INTERRUPTED, RESTORED, DEGRADED)
"""The reasons whose meaning depends on the events before them."""


def drop_non_transition_events(events: Sequence[pb.Event], changes_state: Callable[[pb.Event], bool]) -> list[pb.Event]:
    """Drop the interruption events that do not change whether the group serves. ``events`` are sorted by time.

    An agent's event counts only for the epoch that serves, because a node that was partitioned reports late.
    """
    latest: dict[int, pb.Event] = {}
    result = []
    for event in events:
        if changes_state(event):
            generation = event.epoch // RECOVERY_JUMP
            previous = latest.get(generation)
            state = previous.reason if previous is not None and previous.epoch == event.epoch else ""
            serving = state in UP_REASONS or not latest  # without an earlier event, the agent's report is trusted
            is_effective = {INTERRUPTED: serving, RESTORED: state == INTERRUPTED, DEGRADED: state != INTERRUPTED}
            if not is_effective.get(event.reason, True):
                continue
            latest[generation] = event
        result.append(event)
    return result
