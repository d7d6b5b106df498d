"""The process that performs a guard's rounds on a share or a bucket. See :mod:`hasys.guard.arbiter_worker`."""

import ctypes
import json
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from hasys.config.arbiter import S3, parse_location
from hasys.guard.arbiter_bucket import Bucket
from hasys.guard.arbiter_disk import block_from_json
from hasys.guard.arbiter_share import Share
from hasys.guard.arbiter_storage import Storage, StorageSlot, stale_read_message
from hasys.guard.arbiter_worker import RELEASE_REQUEST_FILE, RELEASED_FILE, result_to_json
from hasys.lease.arbiter_records import Read, RecordRounds, Write
from hasys.lease.disk_lock import ClaimBlock, DiskRound
from hasys.linux import memory_lock
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.util.files import path_exists

_PR_SET_PDEATHSIG = 1


class StorageRoundRunner:
    """Performs one round per call. It opens and checks the storage on first use and again after every error."""

    def __init__(self, slot: StorageSlot, timeout: float) -> None:
        """``timeout`` limits each network operation on a bucket, in seconds."""
        self._slot, self._timeout = slot, timeout
        self._rounds = RecordRounds(slot.node, slot.peer, Bucket.areas if slot.location.kind == S3 else Share.areas)
        self._storage: Storage | None = None
        self._strips_quotes: bool | None = None
        """The form of If-Match that the bucket requires, or None until the bucket has passed its test."""

    def __call__(self, block: ClaimBlock | None) -> DiskRound | Refused:
        try:
            return self._run_round(block) or Refused(stale_read_message(self._slot.location.name))
        except (OSError, Refused) as e:
            self.close()
            return e if isinstance(e, Refused) else Refused(concat(self._slot.location.name, ": ", e.strerror))

    def close(self) -> None:
        storage, self._storage = self._storage, None
        if storage is not None:
            storage.close()

    def _run_round(self, block: ClaimBlock | None) -> DiskRound | None:
        storage, requests = self._open(), self._rounds.run(block)
        answer: Any = None
        while True:
            try:
                request = requests.send(answer)
            except StopIteration as finished:
                result: DiskRound | None = finished.value
                return result
            if isinstance(request, Read):
                answer = storage.read(request.node)
            elif isinstance(request, Write):
                answer = storage.write(request)
            else:
                answer = time.monotonic()

    def _open(self) -> Storage:
        if self._storage is None:
            self._storage = Bucket(self._slot, self._timeout) if self._slot.location.kind == S3 else Share(self._slot)
        if isinstance(self._storage, Bucket):
            if self._strips_quotes is None:
                self._storage.check_conditional_writes()
                self._strips_quotes = self._storage.strips_quotes
            self._storage.strips_quotes = self._strips_quotes
        return self._storage


def _release_if_requested(runner: StorageRoundRunner, run_dir: Path) -> Refused | None:
    """Close the storage and return an error if :func:`hasys.guard.arbiter_worker.release_share` has been called."""
    if path_exists(run_dir / RELEASE_REQUEST_FILE):
        runner.close()
        (run_dir / RELEASE_REQUEST_FILE).rename(run_dir / RELEASED_FILE)
    if path_exists(run_dir / RELEASED_FILE):
        return Refused(msg("arbiter_worker.released", "the share was released because this machine is shutting down"))
    return None


def main(location: str, cluster: str, node: str, peer: str, directory: str, run_dir: str, timeout: str) -> None:
    """Answer each line of the standard input with the result of a round, until the guard exits."""
    # A process that is blocked in a share would not notice the end of its input, and would write again later.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    with suppress(OSError):  # The guard reports the same failure.
        memory_lock.lock(on_fault=True)
    run_round = StorageRoundRunner(
        StorageSlot(parse_location(location), cluster, node, peer, Path(directory)), float(timeout)
    )
    for line in sys.stdin:
        fields = json.loads(line)
        result = _release_if_requested(run_round, Path(run_dir)) or run_round(fields and block_from_json(fields))
        sys.stdout.write(json.dumps(result_to_json(result)) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
