"""Keep waiting for as long as a long start, stop or resync makes progress."""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import RESOURCE_KINDS, Ref, ref_of, unwrap_resource
from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.farm_names import farm_of
from hasys.util.commands import IdleTimeout
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.workflows.progress import ProgressCallback, ignore_progress

if TYPE_CHECKING:
    from hasys.api.client import Client

WATCH_DELAY_SECONDS = 3.0
"""The pause before the resources are watched. Most waits end earlier, and need no further request."""
REPORT_SECONDS = 15.0
"""The shortest interval between two lines of progress."""


class ResyncWatch:
    """Extends an :class:`IdleTimeout` for as long as the replicas of a node get closer to being in sync."""

    def __init__(self, node: str, timeout: float) -> None:
        self._node, self._timeout = node, timeout
        self._remaining: dict[tuple[str, str], int] = {}
        self._best: dict[tuple[str, ...], int] = {}

    def extend(self, attempts: Attempts, status: api.StatusResponse) -> None:
        """Begin the timeout of ``attempts`` again if a replica has advanced since the previous status."""
        earlier, self._remaining = (
            self._remaining,
            {
                (group.name, resource.name): replica.bytes_left + replica.files_left
                for group in status.groups
                for resource in group.resources
                for replica in resource.copies
                if replica.node == self._node and replica.state == "Joining"
            },
        )
        has_advanced = any(amount < earlier.get(key, 0) for key, amount in self._remaining.items())
        # Only a new best counts, because a clone that keeps failing and a lag that goes up and down never end.
        for key, score in self._score_databases_and_volumes(status):
            if score > self._best.setdefault(key, score):
                self._best[key], has_advanced = score, True
        if has_advanced and isinstance(self._timeout, IdleTimeout):
            attempts.end_in(self._timeout)

    def _score_databases_and_volumes(self, status: api.StatusResponse) -> Iterator[tuple[tuple[str, ...], int]]:
        """Yield a key for each transfer to the node, and a number that rises as the transfer advances."""
        for group in status.groups:
            for resource in group.resources:
                for replica in (item for item in resource.database.replicas if item.node == self._node):
                    key = group.name, resource.name, replica.state
                    if replica.state in ("Copying", "Rewinding"):
                        yield key, replica.details.rebuild_bytes
                    elif replica.state != "InStep" and replica.lag.replay_bytes:
                        yield key, -replica.lag.replay_bytes
        for node in (item for item in status.nodes if item.name == self._node):
            for uid, volume in node.figures.volumes.items():
                yield from (
                    ((uid, peer.name), -peer.out_of_sync) for peer in volume.peers if peer.state == "SyncTarget"
                )


@asynccontextmanager
async def timeout_unless_progressing(
    cluster: Client,
    timeout: float,
    groups: Collection[str],
    node: str = "",
    on_progress: ProgressCallback = ignore_progress,
) -> AsyncIterator[asyncio.Timeout]:
    """Like ``asyncio.timeout``, but an :class:`IdleTimeout` begins again whenever a resource reports progress.

    The resources that count are those of ``groups`` and those on ``node``.
    """

    def extend() -> None:
        if not deadline.expired():
            deadline.reschedule(max(deadline.when() or 0.0, asyncio.get_running_loop().time() + timeout))

    async with (
        asyncio.timeout(timeout) as deadline,
        watching_progress(cluster, timeout, groups, extend, node=node, on_progress=on_progress),
    ):
        yield deadline


@asynccontextmanager
async def watching_progress(
    cluster: Client,
    timeout: float,
    groups: Collection[str],
    extend: Callable[[], None],
    *,
    node: str = "",
    on_progress: ProgressCallback = ignore_progress,
) -> AsyncIterator[None]:
    """If ``timeout`` is an :class:`IdleTimeout`, call ``extend`` at each progress in ``groups`` or on ``node``."""
    clock = asyncio.get_running_loop().time
    counters: dict[Ref, int] = {}

    async def follow() -> None:
        report_at = clock()
        async for response in cluster.watch(list(RESOURCE_KINDS)):
            for obj in (change.object for change in response.changes if change.object.WhichOneof("kind")):
                if (resource := unwrap_resource(obj)) is None:
                    continue
                ref, status = ref_of(obj), resource.status
                previous, counters[ref] = counters.get(ref), status.progress
                is_awaited = ref.group in groups or farm_of(ref.group) in groups or status.node == node
                if status.progress in (0, previous) or not is_awaited:
                    continue
                extend()
                if clock() >= report_at:
                    report_at = clock() + REPORT_SECONDS
                    state = msg("object_wait.state", t"{ref} is {status.state}")
                    on_progress(concat(state, ": ", get_prose(status, "message")) if status.message else state)

    async def keep_following() -> None:
        while isinstance(timeout, IdleTimeout):
            await asyncio.sleep(WATCH_DELAY_SECONDS)
            with suppress(HasysError):  # The wait itself reports an outage.
                await follow()

    task = asyncio.create_task(keep_following())
    try:
        yield
    finally:
        task.cancel()
