"""Report the progress of a clone or a rewind, so that the commands that wait for the replica keep waiting."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from hasys.resources.deadline import Deadline, DiskProbe
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.v1 import objects_pb2 as pb

REPORT_SECONDS = 10.0
"""The interval between two reports, each of which is written to the store."""
_PART = "rebuild"


@asynccontextmanager
async def reporting_progress(context: ReplicaContext) -> AsyncIterator[None]:
    """Report how much the tools of the stopped server have read or written, until the block ends."""
    probe = DiskProbe(context.server.paths.cgroup)
    watch = Deadline(
        math.inf, probe, lambda _: context.details.set(_PART, pb.PostgreSQLReplica(rebuild_bytes=probe.transferred))
    )
    watch.interval = REPORT_SECONDS
    try:
        async with watch:
            yield
    finally:
        context.details.set(_PART, pb.PostgreSQLReplica())
