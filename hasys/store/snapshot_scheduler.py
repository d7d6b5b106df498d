"""Take a snapshot soon after a change that a web manager needs in order to work without a majority.

A store that restarts without a majority knows only its last snapshot, because it cannot tell which later entries were
committed. With an old snapshot it would not know the manager, its users' roles or the groups, and would accept roles
that have been revoked. It would not list the later events either. Clusters without a manager take snapshots only to
shorten the log.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from hasys.api.schema.kinds import Ref, metadata
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.v1.api_pb2 import WatchResponse

MIN_DELAY_SECONDS = 2.0
"""The time in which further changes are collected. A failover has also finished by then."""
EVENT_DELAY_SECONDS = 30.0
"""The time in which events are collected. They are frequent, and only people miss them."""
BYTES_PER_SECOND = 250_000
"""The average rate of snapshot data, which lengthens the delay for a large state."""


class SnapshotScheduler:
    """Calls ``take_snapshot`` after changes of specs and labels, after a group has moved, and after events."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        take_snapshot: Callable[[], None],
        call_later: Callable[[float, Callable[[], None]], object] | None = None,
    ) -> None:
        self._machine = machine
        self._take_snapshot = take_snapshot
        self._call_later = call_later or asyncio.get_running_loop().call_later
        self._versions: dict[Ref, int] = {}
        self._scheduled_delays: set[float] = set()

    def on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not self._machine.count("Manager") and all(change.ref.kind != "Manager" for change in changes):
            return
        relevant = [change for change in changes if self._record(change)]
        if relevant:
            self._schedule(MIN_DELAY_SECONDS)
        elif any(change.ref.kind == "Event" for change in changes):
            self._schedule(EVENT_DELAY_SECONDS)

    def _schedule(self, delay: float) -> None:
        if all(delay < other for other in self._scheduled_delays):
            self._scheduled_delays.add(delay)
            self._call_later(max(delay, self._machine.total_bytes / BYTES_PER_SECOND), partial(self._on_due, delay))

    def _record(self, change: ObjectChange) -> bool:
        """Remember the version of an object, and return whether it differs from the previous one."""
        if change.ref.kind in ("Event", "Operation"):
            return False
        previous = self._versions.pop(change.ref, None)
        if change.type == WatchResponse.DELETED:
            return True
        meta, status = metadata(change.object), change.object.group.status
        placement = status.assignment.node, status.directories.writer, *sorted(status.directories.members)
        self._versions[change.ref] = hash((meta.generation, *sorted(meta.labels.items()), *placement))
        return self._versions[change.ref] != previous

    def _on_due(self, delay: float) -> None:
        self._scheduled_delays.remove(delay)
        self._take_snapshot()
