"""``hasys store hold``: a member's store stands still while the store of the whole cluster moves elsewhere."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path

from hasys.cli.language import echo
from hasys.config import NodeConfig
from hasys.files import replace_file
from hasys.model.errors import Refused
from hasys.processes import AlreadyRunning, RoleLock
from hasys.store.held import read_local_state
from hasys.store.raft.journal import JOURNAL_FILE
from hasys.store.restore import encode_backup

KILL_AFTER_SECONDS, GIVE_UP_SECONDS = 5.0, 15.0
"""Seconds after which a store that was asked to end is killed, and after which this gives up."""
POLL_SECONDS = 0.02


def hold_store(config: NodeConfig, file: Path, stop_event: threading.Event) -> None:
    """Take the place of the member's store, write its last state, and keep the place until ``stop_event``. Raises
    ``HasysError``; then the store runs again."""
    if not config.me.has_store:
        raise Refused(f"{config.name} has no store")
    _seize_role_lock(RoleLock(config.run_dir, "store"))
    if config.etcd is None or (config.data_dir / JOURNAL_FILE).exists():  # the state has not moved there yet
        backup = read_local_state(config)
    else:
        from hasys.store.etcd.begin import read_last_state

        backup = asyncio.run(read_last_state(config))
    try:
        replace_file(file, encode_backup(backup))
    except OSError as e:
        raise Refused(f"{file}: {e.strerror}") from None
    echo(
        f"{file}: version {backup.header.resource_version}; the store of {config.name} is held: Ctrl-C starts it again"
    )
    stop_event.wait()


def _seize_role_lock(lock: RoleLock) -> None:
    """Whoever supervises the store then takes us for it, and starts no other."""
    started = time.monotonic()
    signaled_pid = 0
    while True:
        with suppress(AlreadyRunning):
            lock.acquire()
            return
        holder, elapsed = lock.holder(), time.monotonic() - started
        if elapsed > GIVE_UP_SECONDS:
            raise Refused("the store does not end: look at it with 'hasys logs'")
        if holder is not None and (holder.pid != signaled_pid or elapsed > KILL_AFTER_SECONDS):
            signaled_pid = holder.pid
            with suppress(ProcessLookupError):
                os.kill(holder.pid, signal.SIGKILL if elapsed > KILL_AFTER_SECONDS else signal.SIGTERM)
        time.sleep(POLL_SECONDS)
