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
from hasys.guard.nft import Nft, NftError, NftUnavailable
from hasys.guard.plan import StateFile, StateFileCorrupt
from hasys.guard.ruleset import table_name
from hasys.processes import RoleLock

_REPLICAS_CGROUP = "copies"
"""The cgroup of the processes that keep replicas up to date. They go on running when the node stops."""
_WORKERS_CGROUP = f"{_REPLICAS_CGROUP}/*/directories"
_KILL_TIMEOUT_SECONDS = 5.0
"""Seconds for the workers of replicated directories to die."""


def clean_up(config: NodeConfig) -> bool:
    """Return False if something had to stay. While the node runs or may still hold a group, everything stays."""
    root = cgroup.mount_point()
    node_cgroup = cgroup.node_path(root, config.instance) if root else None
    try:
        state = StateFile(config.run_dir).load()
    except StateFileCorrupt:
        return False
    is_running = any(RoleLock(config.run_dir, role).is_held() for role in ("store", "guard", "agent"))
    if is_running or state.plans or state.overrides or (node_cgroup and _has_non_replica_processes(node_cgroup)):
        return False
    if node_cgroup:
        _kill_workers(node_cgroup)
    removal.unmount_all(config.run_dir)
    if config.me.runs_groups:
        table = table_name(config.instance)
        with suppress(NftUnavailable, NftError):  # never added: there is nothing to take away
            Nft().run(f"delete table netdev {table}")
    if node_cgroup:
        cgroup.remove(node_cgroup)
        if cgroup.is_populated(node_cgroup):  # A PostgreSQL standby needs its files in the run directory.
            return False
    shutil.rmtree(config.run_dir, ignore_errors=True)
    with suppress(OSError):  # of another node, or not there
        config.run_dir.parent.rmdir()
    return True


def _has_non_replica_processes(node_cgroup: Path) -> bool:
    return any(
        cgroup.is_populated(child)
        for child in node_cgroup.glob("*")
        if child.is_dir() and child.name != _REPLICAS_CGROUP
    )


def _kill_workers(node_cgroup: Path) -> None:
    deadline = time.monotonic() + _KILL_TIMEOUT_SECONDS
    with suppress(OSError):
        cgroup.kill(node_cgroup / _WORKERS_CGROUP)
        while cgroup.has_live_processes(node_cgroup / _WORKERS_CGROUP) and time.monotonic() < deadline:
            time.sleep(0.02)
