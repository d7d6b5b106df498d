"""Start the worker that performs the rounds on a node's arbiter.

A disk is used from a thread of the guard. A share or a bucket is used from a child process, which that thread waits
for. The guard therefore holds no file on a mount that may hang, and loads no HTTP client and no credentials. The child
is killed when the guard exits, and the next guard does not wait for it.
"""

import json
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hasys.config import NodeConfig
from hasys.guard import arbiter_disk
from hasys.guard.arbiter_disk import ArbiterWorker, block_from_json, block_to_json
from hasys.guard.arbiter_storage import StorageSlot
from hasys.guard.event_loop import EventLoop
from hasys.guard.worker_thread import WorkerThread
from hasys.lease.disk_lock import ClaimBlock, DiskRound
from hasys.lease.group_hold_rules import LOCK_LIFETIME_TTLS
from hasys.model.coded_messages import concat, encode_codes, msg, restore_codes
from hasys.model.errors import Refused
from hasys.util.files import path_exists

STUCK_SECONDS = 120.0
"""The time after which a child that does not answer is replaced, because the share may have been mounted again."""
RELEASE_REQUEST_FILE, RELEASED_FILE = "arbiter.release", "arbiter.released"
"""The files in the run directory that ask the child to close the storage until the next boot, and that confirm it."""
_RELEASE_POLL_SECONDS = 0.05


def start_worker(config: NodeConfig, loop: EventLoop, clock: Callable[[], float]) -> ArbiterWorker | None:
    """Start the worker for this node's arbiter, or return None if the cluster has none."""
    if config.arbiter is None:
        return None
    if (disk := arbiter_disk.slot_from_config(config)) is not None:
        return arbiter_disk.start_worker(disk, loop, clock)
    slot = StorageSlot.from_config(config)
    child = ChildRoundRunner(slot, config.run_dir, request_timeout(config))
    return WorkerThread("arbiter", loop, child, lambda error: Refused(concat(slot.location.name, ": ", repr(error))))


def request_timeout(config: NodeConfig) -> float:
    """Return the seconds after which a request to a bucket is abandoned. Another one can still renew the lock."""
    return LOCK_LIFETIME_TTLS * config.policy_ttl / 2


def release_share(run_dir: Path, timeout: float) -> None:
    """Make the child close its file until the next boot, and wait up to ``timeout`` seconds until it has.

    The guard stops after the network. With the file still open, a shutdown could not unmount the share in time, and
    would then wait for a server that it can no longer reach.
    """
    deadline = time.monotonic() + timeout
    with suppress(OSError):
        (run_dir / RELEASE_REQUEST_FILE).touch()
        while path_exists(run_dir / RELEASE_REQUEST_FILE) and time.monotonic() < deadline:
            time.sleep(_RELEASE_POLL_SECONDS)


class ChildRoundRunner:
    """Has the child process perform one round per call, and starts that process when necessary. A call may block."""

    def __init__(self, slot: StorageSlot, run_dir: Path, timeout: float) -> None:
        self._name = slot.location.name
        arguments = (slot.location, slot.cluster, slot.node, slot.peer, slot.directory, run_dir, timeout)
        self._command = [sys.executable, "-P", "-m", "hasys.guard.arbiter_process", *map(str, arguments)]
        self._child: tuple[subprocess.Popen[bytes], socket.socket] | None = None

    def __call__(self, block: ClaimBlock | None) -> DiskRound | Refused:
        _, connection = self._child = self._child or self._start()
        line = b""
        with suppress(OSError), connection.makefile("rb") as answers:
            connection.sendall(json.dumps(block and block_to_json(block)).encode() + b"\n")
            line = answers.readline()
        if line.endswith(b"\n"):
            return _result_from_json(json.loads(line), block)
        self.close()
        return Refused(
            msg("arbiter_worker.child_lost", "{path}: the process for this storage is restarting", path=self._name)
        )

    def close(self) -> None:
        """Kill the child and wait for it, so that stuck processes do not accumulate."""
        if self._child is not None:
            (process, connection), self._child = self._child, None
            connection.close()
            process.kill()
            process.wait()

    def _start(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        connection, child_end = socket.socketpair()
        connection.settimeout(STUCK_SECONDS)
        with child_end:
            return subprocess.Popen(self._command, stdin=child_end.fileno(), stdout=child_end.fileno()), connection


def result_to_json(result: DiskRound | Refused) -> dict[str, Any]:
    """Return the child's answer for a round. Both processes use the same monotonic clock."""
    if isinstance(result, Refused):
        return {"error": str(result), "codes": encode_codes(str(result))}
    blocks = [block and block_to_json(block) for block in (result.own, result.peer)]
    return {"readStarted": result.read_started, "blocks": blocks}


def _result_from_json(answer: Mapping[str, Any], written: ClaimBlock | None) -> DiskRound | Refused:
    if "error" in answer:
        return Refused(restore_codes(answer["error"], answer["codes"]))
    own, peer = (fields and block_from_json(fields) for fields in answer["blocks"])
    return DiskRound(written, answer["readStarted"], own, peer)
