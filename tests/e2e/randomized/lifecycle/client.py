"""The client of the life-cycle test.

``client.py write LOG FIRST URL`` writes consecutive numbers until it is killed, and appends a line to LOG for each
acknowledged one: the number and the wall-clock times of the request and of the answer. ``client.py read URL`` prints
the numbers that the service has. A URL is ``files://ADDRESS:PORT``, ``redis://ADDRESS:PORT`` or
``postgresql://USER:PASSWORD@ADDRESS``.
"""

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from urllib.parse import urlsplit

INTERVAL_SECONDS = 0.1
"""The pause between two writes."""
TIMEOUT_SECONDS = 1.0
"""The time after which the client abandons a connection. It bounds the error of the measured downtime."""
LIFETIME_SECONDS = 6 * 3600.0
"""The time after which a client exits even if nothing has killed it."""


@dataclass(frozen=True)
class Session:
    """The operations on one open connection to the service."""

    write: Callable[[int], Awaitable[object]]
    read: Callable[[], Awaitable[list[int]]]


@asynccontextmanager
async def connect(url: str) -> AsyncIterator[Session]:
    if url.startswith("postgresql:"):
        import asyncpg

        database = await asyncpg.connect(url)

        async def select() -> list[int]:
            return [row[0] for row in await database.fetch("select n from journal")]

        try:
            yield Session(lambda number: database.execute("insert into journal values ($1)", number), select)
        finally:
            database.terminate()
        return

    parts = urlsplit(url)
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port, limit=1 << 26)

    async def request(line: bytes) -> bytes:
        writer.write(line)
        return await reader.readuntil(b"\n")

    async def read() -> list[int]:
        return [*map(int, (await request(b"read\n")).split())]

    async def add_member(number: int) -> None:
        if not (reply := await request(b"SADD numbers %d\r\n" % number)).startswith(b":"):
            raise ConnectionError(reply)

    async def read_members() -> list[int]:
        count = int((await request(b"SMEMBERS numbers\r\n"))[1:])
        lines = [await reader.readline() for _ in range(2 * count)]  # Each member follows its length.
        return [*map(int, lines[1::2])]

    try:
        if parts.scheme == "redis":
            yield Session(add_member, read_members)
        else:
            yield Session(lambda number: request(b"%d\n" % number), read)
    finally:
        writer.transport.abort()


async def write_forever(log: str, number: int, url: str) -> None:
    end = time.monotonic() + LIFETIME_SECONDS
    with open(log, "a", buffering=1) as acknowledged:  # noqa: ASYNC230  # This process has nothing else to do.
        while time.monotonic() < end:
            with suppress(Exception):  # Any failure means that the write was not acknowledged.
                async with AsyncExitStack() as stack:
                    session = await asyncio.wait_for(stack.enter_async_context(connect(url)), TIMEOUT_SECONDS)
                    while time.monotonic() < end:
                        number += 1
                        requested = time.time()
                        await asyncio.wait_for(session.write(number), TIMEOUT_SECONDS)
                        acknowledged.write(f"{number} {requested:.3f} {time.time():.3f}\n")
                        await asyncio.sleep(INTERVAL_SECONDS)
            await asyncio.sleep(INTERVAL_SECONDS)


async def print_numbers(url: str) -> None:
    async with asyncio.timeout(15), connect(url) as session:
        print(*await session.read())


if __name__ == "__main__":
    if sys.argv[1] == "read":
        asyncio.run(print_numbers(sys.argv[2]))
    else:
        asyncio.run(write_forever(sys.argv[2], int(sys.argv[3]), sys.argv[4]))
