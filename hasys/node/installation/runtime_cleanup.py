"""Remove what a node leaves in the kernel and below /run after its service is removed, as a reboot would.

The address filter matters most. It would keep blocking the cluster's virtual addresses, even if an administrator
configured one of them on this machine by hand.
"""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.directories.storage import uninstall_cleanup
from hasys.guard.address_filter_ruleset import table_name
from hasys.guard.nft import Nft, NftError, NftUnavailable
from hasys.guard.output_filter import qualified_names
from hasys.guard.state_file import StateFile, StateFileCorrupt
from hasys.linux import cgroup
from hasys.reconciler.network.connection_hold_filter import hold_table_name
from hasys.util.role_lock import RoleLock
from hasys.util.waiting import wait_until

_REPLICAS_CGROUP = "copies"
"""The cgroup of the processes that keep replicas up to date. They keep running when the node stops."""
_WORKERS_CGROUP = f"{_REPLICAS_CGROUP}/*/directories"
_CHECKS_CGROUP = f"{_REPLICAS_CGROUP}/*/*.checks"
_KILL_TIMEOUT_SECONDS = 5.0
"""Time to wait for the workers of replicated directories to exit."""


def clean_up(config: NodeConfig) -> bool:
    """Remove the node's runtime state, and return False if some of it had to stay.

    Nothing is removed while the node is running or may still hold a group.
    """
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
    uninstall_cleanup.unmount_all(config.run_dir)
    if config.me.runs_groups:
        name = table_name(config.instance)
        for table in (f"netdev {name}", *qualified_names(name), f"inet {hold_table_name(config.instance)}"):
            with suppress(NftUnavailable, NftError):  # The table was never created.
                Nft().run(f"delete table {table}")
    if node_cgroup:
        cgroup.remove(node_cgroup)
        if cgroup.is_populated(node_cgroup):  # A PostgreSQL standby needs its files in the run directory.
            return False
    shutil.rmtree(config.run_dir, ignore_errors=True)
    with suppress(OSError):  # It is missing, or another node still uses it.
        config.run_dir.parent.rmdir()
    return True


def _has_non_replica_processes(node_cgroup: Path) -> bool:
    return any(
        cgroup.is_populated(child)
        for child in node_cgroup.glob("*")
        if child.is_dir() and child.name != _REPLICAS_CGROUP
    )


def _kill_workers(node_cgroup: Path) -> None:
    paths = node_cgroup / _WORKERS_CGROUP, node_cgroup / _CHECKS_CGROUP
    with suppress(OSError):
        for path in paths:
            cgroup.kill(path)
        wait_until(lambda: not any(map(cgroup.has_live_processes, paths)), _KILL_TIMEOUT_SECONDS, 0.02)
