"""Combine the events of two sites that served one group at the same time. The module does no I/O.

After a mistaken ``hasys site recover``, each site records events in its own cluster generation, and the manager may
receive both. The epoch of an event identifies its generation.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hasys.manager.history.interruption_events import UP_REASONS
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.v1 import objects_pb2 as pb


def drop_stops_if_running_elsewhere(
    events: Sequence[pb.Event], changes_state: Callable[[pb.Event], bool], current_epoch: int
) -> list[pb.Event]:
    """Drop the events that stop a group in one cluster generation while it runs in another.

    The events are sorted by time. ``current_epoch`` is the group's current epoch, or 0 if that is unknown.
    """
    last_index = {
        event.epoch // RECOVERY_JUMP: index
        for index, event in enumerate(events)
        if event.epoch and changes_state(event)
    }
    if len(last_index) < 2:
        return list(events)
    survivor = current_epoch // RECOVERY_JUMP if current_epoch else None
    running: set[int] = set()
    result = []
    for index, event in enumerate(events):
        generation = event.epoch // RECOVERY_JUMP
        if event.epoch and changes_state(event):
            if event.reason in UP_REASONS:
                running.add(generation)
            else:
                running.discard(generation)
                # A site that was destroyed records no stop. An older generation therefore counts as running only if it
                # records another event later, or if it is the one that has survived.
                if any(other > generation or last_index[other] > index or other == survivor for other in running):
                    continue
        result.append(event)
    return result
