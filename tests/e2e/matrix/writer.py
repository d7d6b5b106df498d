"""A client that writes to the store until it is killed: ``python -m tests.e2e.matrix.writer CONTEXT NODE...``.

Each write sets a label of one resource to the next sequence number. The client prints the number once the write is
acknowledged.
"""

import asyncio
import sys
from pathlib import Path

from hasys.api.client import Client, load_context
from hasys.model.errors import HasysError
from tests.chaos.writers import make_delay, make_group

RESOURCE_NAME = "ledger"
WRITE_TIMEOUT_SECONDS = 3.0
"""A write that times out may still have been applied."""


async def write_forever(context: Path, nodes: list[str]) -> None:
    """Write increasing sequence numbers until the process is killed."""
    async with Client(load_context(context)) as client:
        await client.apply([make_group(nodes=nodes)])
        seq = 0
        while True:
            seq += 1
            try:
                await client.apply([make_delay(RESOURCE_NAME, seq)], timeout=WRITE_TIMEOUT_SECONDS)
            except HasysError:
                continue  # The outcome of this write is unknown.
            print(seq, flush=True)


if __name__ == "__main__":
    asyncio.run(write_forever(Path(sys.argv[1]), sys.argv[2:]))
