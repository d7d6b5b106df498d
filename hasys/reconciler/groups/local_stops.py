"""The groups that an operator has stopped on this node while there was no leader.

The node keeps its right to such a group, so no other node starts it. Each stop is a file, which outlasts a reboot,
until a leader has recorded the stop.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.model.errors import HasysError, NotFound
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.reconciler.groups.node_context import NodeContext
from hasys.util import records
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
        with suppress(OSError):
            for name in records.list_names(directory):  # A stop that an earlier version has ended must not return.
                if records.is_marked(directory / name, records.IfRemoved.ACCEPT):
                    context.local_stops.add(name)

    async def add(self, group: str) -> None:
        """Stop a group. Raises ``OSError`` without any effect."""
        await to_thread.run_sync(ensure_private_directory, self._directory)
        await to_thread.run_sync(records.write, self._directory / group, b"")
        self._context.local_stops.add(group)
        self._added.set()
        self._on_change()

    async def remove(self, group: str) -> None:
        """Let a group run again. Raises ``OSError``."""
        if group in self._context.local_stops:
            await to_thread.run_sync(records.remove, self._directory / group)
            self._context.local_stops.discard(group)
            self._resubmit_at.pop(group, None)
            self._on_change()

    async def run(self) -> None:
        """Hand the stops over whenever there is a leader, until cancelled."""
        context = self._context
        while True:
            if not context.local_stops:
                self._added = anyio.Event()
                await self._added.wait()
            await anyio.sleep(POLL_SECONDS)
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
        elif assignment.node and anyio.current_time() >= self._resubmit_at.get(group, 0.0):
            self._resubmit_at[group] = anyio.current_time() + RESUBMIT_SECONDS
            reason = "requested while there was no majority"
            await self._store.create_operation(
                pb.OperationSpec(type=pb.OperationSpec.Stop, group=group, node=context.node, reason=reason)
            )
