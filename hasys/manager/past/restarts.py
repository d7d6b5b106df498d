"""Selects the events that describe an interruption of a group on its node. Pure.

While a required resource restarts, the leader records the phase Degraded, which otherwise counts as serving. The agent
encloses that time in ``GroupInterrupted`` and ``GroupRestored``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hasys.api.schema.timeline import WELL
from hasys.model.records import JUMP
from hasys.v1 import objects_pb2 as pb

INTERRUPTED, RESTORED, DEGRADED = "GroupInterrupted", "GroupRestored", "GroupDegraded"
SERVING = (*WELL, RESTORED)
"""The reasons after which a group serves."""
RELATIVE = (INTERRUPTED, RESTORED, DEGRADED)
"""The reasons whose meaning depends on the events before them."""


def with_valid_interruptions(events: Sequence[pb.Event], changes_state: Callable[[pb.Event], bool]) -> list[pb.Event]:
    """Drop the events that do not change whether the group serves. The events are sorted by time.

    An agent's event counts only for the epoch that serves, because a node that was cut off reports late.
    """
    latest: dict[int, pb.Event] = {}
    kept = []
    for event in events:
        if changes_state(event):
            history = event.epoch // JUMP
            previous = latest.get(history)
            state = previous.reason if previous is not None and previous.epoch == event.epoch else ""
            serves = state in SERVING or not latest  # Without any earlier event, the agent's report is trusted.
            counts = {INTERRUPTED: serves, RESTORED: state == INTERRUPTED, DEGRADED: state != INTERRUPTED}
            if not counts.get(event.reason, True):
                continue
            latest[history] = event
        kept.append(event)
    return kept
