"""Follow the resync or the verification of a group's directory replicas while a command waits for it."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import group_steps
from hasys.api.schema.replica_progress import describe_replica_progress
from hasys.model.errors import HasysError
from hasys.v1 import api_pb2 as api
from hasys.workflows.node_calls import CallUnfinished, call_step

if TYPE_CHECKING:
    from hasys.api.client import Client

REPORT_SECONDS = 10.0
MAX_CALL_SECONDS = 3600.0
"""The longest timeout that an operation accepts."""


async def read_replicas(cluster: Client, group: str) -> list[api.CopyView]:
    """Return the replicas of a group's directories. One worker serves all directories, so any of them tells."""
    resources = (resource for view in (await cluster.status(group)).groups for resource in view.resources)
    return list({replica.node: replica for resource in resources for replica in resource.copies}.values())


@asynccontextmanager
async def reporting_progress(cluster: Client, group: str, on_progress: Callable[[str], None]) -> AsyncIterator[None]:
    """Report the progress of the group's replicas regularly until the block ends."""

    async def report() -> None:
        while True:
            await asyncio.sleep(REPORT_SECONDS)
            with suppress(HasysError):  # The block reports the errors that matter.
                for text in filter(None, map(describe_replica_progress, await read_replicas(cluster, group))):
                    on_progress(text)

    task = asyncio.create_task(report())
    try:
        yield
    finally:
        task.cancel()


async def compare_replicas(cluster: Client, group: str, node: str, reason: str, timeout: float | None) -> str:
    """Have the primary on ``node`` verify the replicas, and return its report. Raises ``CallError``.

    Without ``timeout``, the wait ends only after a whole call without progress. Each call joins the same verification.
    """
    done: dict[str, tuple[int, int]] = {}
    while True:
        seconds = MAX_CALL_SECONDS if timeout is None else min(timeout, MAX_CALL_SECONDS)
        try:
            return await call_step(cluster, node, group_steps.compare_directories(group), reason, timeout=seconds)
        except CallUnfinished:
            if timeout is not None and (timeout := timeout - seconds) < 1:
                raise
            previous, done = (
                done,
                {
                    replica.node: (replica.verification.bytes_done, replica.verification.files_done)
                    for replica in await read_replicas(cluster, group)
                    if replica.HasField("verification")
                },
            )
            if timeout is None and done == previous:
                raise
