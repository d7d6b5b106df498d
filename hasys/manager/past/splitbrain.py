"""Combines the events of two sites that served one group at the same time. Pure.

After a mistaken ``hasys site recover``, each site records its own history, and the manager may receive both. The epoch
of an event identifies its history.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hasys.manager.past.restarts import SERVING
from hasys.model.records import JUMP
from hasys.v1 import objects_pb2 as pb


def without_masked_outages(
    events: Sequence[pb.Event], changes_state: Callable[[pb.Event], bool], epoch_now: int
) -> list[pb.Event]:
    """Drop the events that stop a group in one history while it runs in another.

    The events are sorted by time. ``epoch_now`` is the present epoch of the group, or 0 if that is not known.
    """
    last = {event.epoch // JUMP: index for index, event in enumerate(events) if event.epoch and changes_state(event)}
    if len(last) < 2:
        return list(events)
    survivor = epoch_now // JUMP if epoch_now else None
    running: set[int] = set()
    kept = []
    for index, event in enumerate(events):
        history = event.epoch // JUMP
        if event.epoch and changes_state(event):
            if event.reason in SERVING:
                running.add(history)
            else:
                running.discard(history)
                # A site that was destroyed records no stop. An older history therefore counts as running only if it
                # records another event later, or if it is the one that has survived.
                if any(other > history or last[other] > index or other == survivor for other in running):
                    continue
        kept.append(event)
    return kept
