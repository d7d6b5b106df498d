"""Keep a member's store stopped while the cluster state is migrated."""

import asyncio
import os
import signal
import threading
from contextlib import suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.shared_witness.registry import refuse_if_shared
from hasys.store.backup_restore import encode_backup
from hasys.store.migration_backup import read_local_state
from hasys.store.raft.journal import JOURNAL_FILE
from hasys.util.files import replace_file
from hasys.util.role_lock import AlreadyRunning, RoleLock
from hasys.util.waiting import Attempts
from hasys.workflows.progress import ProgressCallback

KILL_AFTER_SECONDS, GIVE_UP_SECONDS = 5.0, 15.0
"""Time after which a store that was asked to stop is killed, and time after which the command fails."""
POLL_SECONDS = 0.02


def stop_store_and_hold_lock(
    config: NodeConfig, file: Path, stop_event: threading.Event, on_held: ProgressCallback
) -> None:
    """Stop the member's store, write its final state to ``file``, and hold its role lock until ``stop_event`` is set.

    ``on_held`` receives a message once the file is written. Raises ``HasysError``, after which the store is
    started again.
    """
    if not config.me.has_store:
        raise Refused(msg("store_hold.no_store", "{node} has no store", node=config.name))
    refuse_if_shared(config)
    _stop_store_and_take_lock(RoleLock(config.run_dir, "store"), config.name)
    if config.etcd is None or (config.data_dir / JOURNAL_FILE).exists():  # The state has not moved to etcd yet.
        backup = read_local_state(config)
    else:
        from hasys.store.etcd.state_import import read_last_state

        backup = asyncio.run(read_last_state(config))
    try:
        replace_file(file, encode_backup(backup))
    except OSError as e:
        raise Refused(f"{file}: {e.strerror}") from None
    on_held(
        msg(
            "store_hold.held",
            "{path}: version {version}; the store of {node} stays stopped until you press Ctrl-C",
            path=file,
            version=backup.header.resource_version,
            node=config.name,
        )
    )
    stop_event.wait()


def _stop_store_and_take_lock(lock: RoleLock, node: str) -> None:
    """Stop the store and take its role lock, so that the supervisor adopts this process instead of starting a store."""
    signaled_pid = 0
    for elapsed in Attempts(GIVE_UP_SECONDS, POLL_SECONDS):
        with suppress(AlreadyRunning):
            lock.acquire()
            return
        holder = lock.holder()
        if holder is not None and (holder.pid != signaled_pid or elapsed > KILL_AFTER_SECONDS):
            signaled_pid = holder.pid
            with suppress(ProcessLookupError):
                os.kill(holder.pid, signal.SIGKILL if elapsed > KILL_AFTER_SECONDS else signal.SIGTERM)
    raise Refused(msg("store_hold.stop_timeout_on", t"the store did not stop; check 'hasys node logs {node}'"))
