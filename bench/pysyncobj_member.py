"""Run one member of an unmodified PySyncObj cluster in its own process, for the store benchmark."""

import json
import sys
import threading
import time
from collections.abc import Sequence
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, replicated

WRITE_TIMEOUT_SECONDS = 0.25
"""A write that takes longer than this counts as failed."""


class ReplicatedTable(SyncObj):  # type: ignore[misc]  # PySyncObj has no types
    """A dictionary that is replicated to all members.

    It uses PySyncObj's default thread, tick and timeouts. The journal and the dump are written without fsync.
    """

    def __init__(self, own_address: str, peers: Sequence[str], journal: str) -> None:
        super().__init__(own_address, list(peers), SyncObjConf(journalFile=journal, fullDumpFile=f"{journal}.dump"))
        self.data: dict[int, bytes] = {}

    @replicated  # type: ignore[untyped-decorator]
    def put(self, key: int, value: bytes) -> None:
        """Store ``value`` under ``key`` on all members."""
        self.data[key] = value


def main() -> None:
    """Run a member and answer requests, one line of JSON each, until standard input ends.

    This must be a separate process that imports nothing from hasys, because hasys disables the use of pickle that
    PySyncObj needs.
    """
    journal, own_address, *peers = sys.argv[1:]
    table = ReplicatedTable(own_address, peers, journal)
    for line in sys.stdin:
        print(json.dumps(_handle_request(table, *json.loads(line))), flush=True)


def _handle_request(table: ReplicatedTable, command: str, *args: Any) -> Any:
    if command == "leads":
        return bool(table._isLeader())
    if command == "put":
        return _put_and_wait(table, -1, b"x" * args[0])
    if command == "fill":
        for first in range(0, args[0], 500):
            _put_many(table, range(first, min(first + 500, args[0])), b"x" * 64)
        return True
    return _run_writers(table, *args)


def _put_and_wait(table: ReplicatedTable, key: int, value: bytes) -> bool:
    done = threading.Event()
    outcome: list[Any] = []

    def on_done(_: object, error: object) -> None:
        outcome.append(error)
        done.set()

    table.put(key, value, callback=on_done)
    return done.wait(WRITE_TIMEOUT_SECONDS) and not outcome[0]


def _put_many(table: ReplicatedTable, keys: range, value: bytes) -> None:
    completed = threading.Semaphore(0)
    for key in keys:
        table.put(key, value, callback=lambda *_: completed.release())
    for _ in keys:
        completed.acquire(timeout=10)


def _run_writers(table: ReplicatedTable, writers: int, seconds: float, size: int) -> list[float]:
    """Run ``writers`` writers with one outstanding write each, and return every write's latency in seconds."""
    deadline = time.perf_counter() + seconds
    times: list[float] = []
    finished = threading.Semaphore(0)

    def start_write(key: int) -> None:
        start = time.perf_counter()

        def on_done(_: object, error: object) -> None:
            if not error:
                times.append(time.perf_counter() - start)
            if time.perf_counter() < deadline:
                start_write(key)
            else:
                finished.release()

        table.put(key, b"x" * size, callback=on_done)

    for key in range(writers):
        start_write(key)
    for _ in range(writers):
        finished.acquire(timeout=seconds + 10)
    return times


if __name__ == "__main__":
    main()
