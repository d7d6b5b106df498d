"""Keep a group stopped only for as long as the command that has stopped it is alive."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model.errors import HasysError
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.client import Client

STOP_SECONDS, RENEWAL_SECONDS = 60.0, 20.0


def timed_stop(group: str, reason: str, *, is_renewal: bool = False) -> pb.OperationSpec:
    return pb.OperationSpec(
        type=pb.OperationSpec.Stop, group=group, reason=reason, lasts=duration(STOP_SECONDS), internal=is_renewal
    )


@asynccontextmanager
async def renewing_stop(cluster: Client, group: str, reason: str) -> AsyncIterator[None]:
    """Extend a :func:`timed_stop` while the block runs. A renewal that follows the start has no effect."""

    async def renew() -> None:
        while True:
            await asyncio.sleep(RENEWAL_SECONDS)
            with suppress(HasysError):  # The command's own requests report an outage.
                groups = (obj.group for obj in (await cluster.list("Group")).objects)  # An agent has no "get".
                if any(item.metadata.name == group and item.status.starts_at for item in groups):
                    await cluster.create_operation(timed_stop(group, reason, is_renewal=True))

    renewals = asyncio.create_task(renew())
    try:
        yield
    finally:
        renewals.cancel()
