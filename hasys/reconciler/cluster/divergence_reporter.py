"""Keep this node's diverged writes in the status of their groups until a user has chosen a side."""

import logging
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack

import anyio
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.config.state.divergences import Divergence, DivergenceIndex
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.quarantine_events import POLL_SECONDS
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)


class DivergenceReporter:
    """Compares the node's records with the store again and again.

    One report would not do: a leader of 0.6.0 ignores it, and a new cluster generation can lack it.
    """

    def __init__(
        self,
        node: str,
        index: DivergenceIndex,
        cache: ObjectCache,
        report: Callable[[str, Sequence[pb.DivergedWrites]], Awaitable[None]],
    ) -> None:
        self._node, self._index, self._cache, self._report = node, index, cache, report

    async def run(self) -> None:
        """Compare until cancelled."""
        with ExitStack() as stack:
            lock = None
            while True:
                try:
                    if lock is None:
                        lock = await run_abandonable(self._index.become_reporter)
                        stack.callback(os.close, lock)
                    await self.compare()
                except (HasysError, OSError) as error:
                    log.info("cannot report diverged writes yet: %s", error)
                await anyio.sleep(POLL_SECONDS)

    async def compare(self) -> None:
        """Forget the records that are resolved, and report those that the store lacks."""
        divergences = await run_abandonable(self._index.entries)
        missing: dict[str, list[pb.DivergedWrites]] = {}
        unmarked = []
        for divergence in divergences:
            if not self._cache.synced or self._cache.stale:
                return
            group = self._cache.groups.get(divergence.group)
            entries = () if group is None else group.status.diverged_writes
            stored = next((each for each in entries if (each.node, each.id) == (self._node, divergence.id)), None)
            if group is None or (stored is not None and stored.resolved):
                await run_abandonable(self._index.remove, divergence)
                continue
            if not divergence.is_reported:
                unmarked.append(divergence)
            if stored is None:
                missing.setdefault(divergence.group, []).append(_to_message(divergence))
        for name, writes in missing.items():
            await self._report(name, writes)
        for divergence in unmarked:
            await run_abandonable(self._index.mark_reported, divergence)


def _to_message(divergence: Divergence) -> pb.DivergedWrites:
    return pb.DivergedWrites(
        id=divergence.id,
        kind=divergence.kind,
        resources=divergence.resources,
        since=Timestamp(seconds=divergence.since) if divergence.since else None,
        found=Timestamp(seconds=divergence.found),
        commits=divergence.commits,
    )
