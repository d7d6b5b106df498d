"""What a node leaves in the kernel and below /run when its service was removed: taken away, as a restart of the machine
would. The gate above all: it would go on muting the cluster's virtual addresses for whoever sets one here by hand."""

from __future__ import annotations

import shutil
import time
from contextlib import suppress
from pathlib import Path

from hasys import cgroup
from hasys.config import NodeConfig
from hasys.directories import removal
from hasys.guard.nft import Nft, NftError, NftMissing
from hasys.guard.plan import Damaged, PlanFile
from hasys.guard.ruleset import table_name
from hasys.processes import RoleLock

_REPLICAS = "copies"
"""The cgroup of the processes that keep replicas up to date. They go on running when the node stops."""
_WORKERS = f"{_REPLICAS}/*/directories"
_KILL_TIMEOUT = 5.0
"""Seconds for the workers of replicated directories to die."""


def clear(config: NodeConfig) -> bool:
    """Return False if something had to stay. While the node runs or may still hold a group, everything stays."""
    root = cgroup.mount()
    own = cgroup.base(root, config.instance) if root else None
    try:
        book = PlanFile(config.run_dir).load()
    except Damaged:
        return False
    runs = any(RoleLock(config.run_dir, role).held() for role in ("store", "guard", "agent"))
    if runs or book.plans or book.oaths or (own and _runs_more_than_replicas(own)):
        return False
    if own:
        _kill_workers(own)
    removal.unmount_all(config.run_dir)
    if config.me.runs_groups:
        table = table_name(config.instance)
        with suppress(NftMissing, NftError):  # never added: there is nothing to take away
            Nft().run(f"delete table netdev {table}")
    if own:
        cgroup.remove(own)
        if cgroup.populated(own):  # A PostgreSQL standby needs its files in the run directory.
            return False
    shutil.rmtree(config.run_dir, ignore_errors=True)
    with suppress(OSError):  # of another node, or not there
        config.run_dir.parent.rmdir()
    return True


def _runs_more_than_replicas(own: Path) -> bool:
    return any(cgroup.populated(part) for part in own.glob("*") if part.is_dir() and part.name != _REPLICAS)


def _kill_workers(own: Path) -> None:
    deadline = time.monotonic() + _KILL_TIMEOUT
    with suppress(OSError):
        cgroup.kill(own / _WORKERS)
        while cgroup.alive(own / _WORKERS) and time.monotonic() < deadline:
            time.sleep(0.02)
