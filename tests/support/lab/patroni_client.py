"""A client that writes over one long session, and watches every server for a second primary and slow commits.

Usage: ``python patroni_client.py LOG TABLE HOST:PORT [SERVER...]``. Each line of the log is an event, its monotonic
time and its values. Both the session and the watch end only with the process.
"""

import asyncio
import itertools
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, TextIO

import asyncpg

WRITE_PERIOD_SECONDS, WATCH_PERIOD_SECONDS = 0.01, 0.05
TIMEOUT_SECONDS = 30.0
_SLOW_COMMIT = """
select coalesce(wait_event_type || '/' || wait_event, 'running') from pg_stat_activity
where state = 'active' and query like 'insert into %' and clock_timestamp() - query_start > '30 ms'
"""
_ERRORS = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)


async def write(log: TextIO, table: str, host: str, port: int) -> None:
    insert = f"insert into {table} values ($1) returning current_setting('synchronous_standby_names') <> ''"
    numbers = itertools.count()
    while True:
        try:
            session = await asyncpg.connect(host=host, port=port, user="postgres", ssl=False, timeout=2)
        except _ERRORS:
            await asyncio.sleep(0.1)
            continue
        try:
            for number in numbers:
                is_synchronous = await session.fetchval(insert, number, timeout=TIMEOUT_SECONDS)
                print("commit", time.monotonic(), number, int(is_synchronous), file=log)
                await asyncio.sleep(WRITE_PERIOD_SECONDS)
        except _ERRORS as e:
            print("closed", time.monotonic(), type(e).__name__, file=log)
            session.terminate()
            await asyncio.sleep(0.1)


async def watch(log: TextIO, servers: Sequence[str]) -> None:
    sessions: dict[str, Any] = {}

    async def is_primary(host: str) -> bool:
        try:
            if host not in sessions:
                sessions[host] = await asyncpg.connect(host=host, user="postgres", ssl=False, timeout=0.5)
            if await sessions[host].fetchval("select pg_is_in_recovery()", timeout=0.5):
                return False
            with suppress(*_ERRORS):  # A failure of this query must not hide a primary.
                if wait_event := await sessions[host].fetchval(_SLOW_COMMIT, timeout=0.5):
                    print("waiting", time.monotonic(), wait_event, file=log)
            return True
        except _ERRORS:
            if session := sessions.pop(host, None):
                session.terminate()
            return False

    while servers:
        primaries = [host for host in servers if await is_primary(host)]
        if len(primaries) > 1 and await is_primary(primaries[0]):  # The first was one before and after the others.
            print("two-primaries", time.monotonic(), *primaries, file=log)
        await asyncio.sleep(WATCH_PERIOD_SECONDS)


async def main(log: TextIO, table: str, target: str, *servers: str) -> None:
    host, _, port = target.partition(":")
    await asyncio.gather(write(log, table, host, int(port)), watch(log, servers))


if __name__ == "__main__":
    with open(sys.argv[1], "a", buffering=1) as file:
        asyncio.run(main(file, *sys.argv[2:]))
