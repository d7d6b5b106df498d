"""Record a ``DataQuarantined`` event for each new entry in this node's quarantine."""

import logging
from collections.abc import Awaitable, Callable, Sequence

import anyio

from hasys.api.schema.kinds import Ref
from hasys.config.state.quarantine import Quarantine, QuarantineEntry
from hasys.model import event_catalog
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import AgentReport, set_reported_prose
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 2.0
"""The interval between reads of the index. The agent polls because workers and commands also add entries."""


class QuarantineReporter:
    """Reports new quarantine entries to the store.

    An entry is marked as reported only after the store has accepted its event, so that a crash cannot hide one.
    """

    def __init__(
        self,
        node: str,
        quarantine: Quarantine,
        cache: ObjectCache,
        report: Callable[[AgentReport], Awaitable[Sequence[str]]],
    ) -> None:
        self._cache = cache
        self._node = node
        self._quarantine = quarantine
        self._report = report
        self._reported: set[tuple[str, int]] = set()
        """Prevents repeated events while a full disk keeps the mark from being written."""

    async def run(self) -> None:
        """Report new entries until cancelled."""
        while True:
            await anyio.sleep(POLL_SECONDS)
            try:
                await self.report_new_entries()
            except (HasysError, OSError) as error:
                log.info("cannot report quarantined data yet: %s", error)

    async def report_new_entries(self) -> None:
        """Send one event for each entry that has none. Raises ``HasysError`` and ``OSError``."""
        if not self._cache.synced or self._cache.stale:
            return
        generation = self._cache.cluster_generation
        entries = await run_abandonable(self._quarantine.unreported, generation)
        if new := [entry for entry in entries if (entry.id, generation) not in self._reported]:
            await self._report(AgentReport(events=tuple(map(self._build_event, new))))
            self._reported.update((entry.id, generation) for entry in new)
        for entry in entries:
            await run_abandonable(self._quarantine.mark_reported, entry, generation)

    def _build_event(self, entry: QuarantineEntry) -> pb.Event:
        origin, reason = entry.origin, event_catalog.get_reason("DataQuarantined")
        message = event_catalog.format_message(
            reason.name, resource=origin.resource, node=self._node, entry=entry.id, path=entry.location,
            cause=origin.reason,
        )  # fmt: skip
        event = pb.Event(
            type=(event_catalog.Severity.NORMAL if origin.is_expected else reason.severity).value,
            reason=reason.name,
            actor=f"agent/{self._node}",
            node=self._node,
            regarding=Ref(origin.kind, origin.group, origin.resource).key(),
        )
        set_reported_prose(event, message=message, cause=origin.reason)
        return event
