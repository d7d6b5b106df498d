"""A client that inserts a row every few milliseconds and records which rows the database acknowledged.

Twenty connections take turns. A connection that gets no response within half a second is replaced, so a recovered
database is detected within 25 ms, or within a second if it had accepted connections without completing a login. Each
row holds the unique number of its request in the recording.

Usage: ``python -m hasys.lab.writer RECORD ADDRESS PASSWORDS [--patient]``
"""

import argparse
import asyncio
import time
from contextlib import nullcontext, suppress

import asyncpg

from hasys.lab.records import Recorder, be_punctual

CONNECTIONS = 20
PERIOD = 0.005
"""The seconds between two rows, across all connections."""
PATIENCE = 0.5
"""The seconds for which a connection waits for a response."""
_PATIENT_CONNECTIONS, _PATIENT_SECONDS = 3, 5.0
"""The values for ``--patient``."""
_SLOW_LOGINS, _SLOW_LOGIN_SECONDS = asyncio.Semaphore(2), 1.0
"""The limits for logins to a server that is slow but reachable. Twenty at once can make each other time out forever."""
_PORT = 5432
_CONNECTION_ERRORS = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)


async def write(address: str, passwords: str, recorder: Recorder, patience: float = PATIENCE) -> None:
    """Insert rows over one connection forever, reconnecting after each failure."""
    is_slow = False
    while True:
        try:
            async with _SLOW_LOGINS if is_slow else nullcontext():
                number = recorder.asked(time.monotonic_ns())
                async with asyncio.timeout(max(patience, _SLOW_LOGIN_SECONDS) if is_slow else patience):
                    session = await asyncpg.connect(
                        host=address, user="postgres", database="postgres", passfile=passwords, ssl="prefer"
                    )
        except _CONNECTION_ERRORS as error:
            async with asyncio.TaskGroup() as pause:
                pause.create_task(asyncio.sleep(CONNECTIONS * PERIOD))
                is_slow = isinstance(error, TimeoutError) and await _is_reachable(address)
            continue
        is_slow = False
        try:
            while True:
                async with asyncio.timeout(patience):
                    await session.execute("insert into t values ($1)", number)
                recorder.answered(number, time.monotonic_ns())
                await asyncio.sleep(CONNECTIONS * PERIOD)
                number = recorder.asked(time.monotonic_ns())
        except _CONNECTION_ERRORS:
            await asyncio.sleep(PERIOD)
        finally:
            session.terminate()


async def _is_reachable(address: str) -> bool:
    with suppress(OSError):
        async with asyncio.timeout(CONNECTIONS * PERIOD):
            _, stream = await asyncio.open_connection(address, _PORT)
        stream.close()
        return True
    return False


async def main() -> None:
    """Write until killed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("record", type=int, help="file descriptor to write the records to")
    parser.add_argument("address")
    parser.add_argument("passwords", help="password file in the format of ~/.pgpass; it need not exist")
    parser.add_argument("--patient", action="store_true", help="tolerate a slow server, and measure no exact outage")
    options = parser.parse_args()
    count, patience = (_PATIENT_CONNECTIONS, _PATIENT_SECONDS) if options.patient else (CONNECTIONS, PATIENCE)
    be_punctual(20)
    recorder = Recorder(options.record)
    async with asyncio.TaskGroup() as connections:
        for _ in range(count):
            connections.create_task(write(options.address, options.passwords, recorder, patience))
            await asyncio.sleep(PERIOD)


if __name__ == "__main__":
    asyncio.run(main())
