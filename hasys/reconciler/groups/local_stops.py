"""The groups that an operator has stopped on this node while there was no leader.

The node keeps its right to such a group, so no other node starts it. An operator's stop is a file, which outlasts a
reboot, until a leader has recorded the stop. A stop with a time limit belongs to a command that renews it. It has no
file, and so also ends with the agent.
"""

import logging
import math
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.config.state import records
from hasys.model.errors import HasysError, NotFound
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.reconciler.groups.node_context import NodeContext
from hasys.util.files import ensure_private_directory
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 0.5
RESUBMIT_SECONDS = 3.0
"""The time after which a stop is requested again. The leader refuses it while the group is moving."""


class LocalStops:
    """Maintains ``NodeContext.local_stops`` and its files."""

    def __init__(
        self, directory: Path, context: NodeContext, store: StoreClient, on_change: Callable[[], None]
    ) -> None:
        self._directory, self._context = directory, context
        self._store, self._on_change = store, on_change
        self._added = anyio.Event()
        self._resubmit_at: dict[str, float] = {}
        self._deadlines: dict[str, float] = {}
        with suppress(OSError):
            for name in records.list_names(directory):  # A stop that an earlier version has ended must not return.
                if records.is_marked(directory / name, records.IfRemoved.ACCEPT):
                    context.local_stops.add(name)

    async def add(self, group: str) -> None:
        """Stop a group. Raises ``OSError`` without any effect."""
        await to_thread.run_sync(ensure_private_directory, self._directory)
        await to_thread.run_sync(records.write, self._directory / group, b"")
        self._deadlines.pop(group, None)
        self._activate(group)

    def add_timed(self, group: str, seconds: float, *, is_renewal: bool) -> None:
        """Stop a group for a time. An operator's stop stays in effect, and a renewal never stops a started group."""
        if group in self._deadlines or not (is_renewal or group in self._context.local_stops):
            self._deadlines[group] = anyio.current_time() + seconds
            self._activate(group)

    def get_seconds_left(self, group: str) -> int:
        """Return the remaining time of a timed stop, which is at least 1, or 0 if the group has no such stop."""
        return max(1, math.ceil(self._deadlines[group] - anyio.current_time())) if group in self._deadlines else 0

    def _activate(self, group: str) -> None:
        self._context.local_stops.add(group)
        self._added.set()
        self._on_change()

    async def remove(self, group: str) -> None:
        """Let a group run again. Raises ``OSError``."""
        if group in self._context.local_stops:
            if self._deadlines.pop(group, None) is None:
                await to_thread.run_sync(records.remove, self._directory / group)
            self._context.local_stops.discard(group)
            self._resubmit_at.pop(group, None)
            self._on_change()

    async def run(self) -> None:
        """End the stops that have expired, and hand the others over whenever there is a leader, until cancelled."""
        context = self._context
        while True:
            if not context.local_stops:
                self._added = anyio.Event()
                await self._added.wait()
            await anyio.sleep(POLL_SECONDS)
            for group in [name for name, deadline in self._deadlines.items() if deadline <= anyio.current_time()]:
                log.warning("%s: the timed stop has expired", group)
                await self.remove(group)
            for group in sorted(context.local_stops) if context.has_leader() and not context.cache.stale else ():
                try:
                    await self._hand_over(group)
                except (HasysError, OSError) as e:
                    log.info("%s: cannot hand the stop over to the leader yet: %s", group, e)

    async def _hand_over(self, group: str) -> None:
        context = self._context
        if context.guard.override_of(group) is not None:
            return  # The adoption of the override would undo a stop.
        try:
            assignment = (await self._store.get_group(group)).status.assignment
        except NotFound:
            await self.remove(group)
            return
        if (cached := context.cache.groups.get(group)) is None or cached.status.assignment != assignment:
            return  # An older assignment would start the group.
        if assignment.stopped or assignment.node not in ("", context.node):  # Another node's service is never stopped.
            await self.remove(group)
        elif (
            assignment.node
            and group in context.local_stops
            and anyio.current_time() >= self._resubmit_at.get(group, 0.0)
        ):
            self._resubmit_at[group] = anyio.current_time() + RESUBMIT_SECONDS
            reason = "requested while there was no majority"
            spec = pb.OperationSpec(type=pb.OperationSpec.Stop, group=group, node=context.node, reason=reason)
            if seconds := self.get_seconds_left(group):
                spec.lasts.CopyFrom(duration(seconds))
            await self._store.create_operation(spec)
