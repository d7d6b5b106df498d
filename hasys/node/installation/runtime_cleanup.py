"""Remove what a node leaves in the kernel and below /run after its service is removed, as a reboot would.

The address filter matters most. It would keep blocking the cluster's virtual addresses, even if an administrator
configured one of them on this machine by hand.
"""

import shutil
from contextlib import closing, suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.directories.storage import uninstall_cleanup
from hasys.guard.address_filter_ruleset import table_name
from hasys.guard.fence_plan_entries import AnyAddress, CgroupEntry, FuseEntry, PlanEntry
from hasys.guard.nft import Nft, NftError, NftUnavailable
from hasys.guard.output_filter import qualified_names
from hasys.guard.state_file import PersistentState, StateFile, StateFileCorrupt
from hasys.linux import cgroup, drbd
from hasys.linux.netlink import RouteNetlink
from hasys.reconciler.network.connection_hold_filter import hold_table_name
from hasys.resources.systemd_unit import start_blocker
from hasys.util import commands, systemd
from hasys.util.files import read_or_empty
from hasys.util.role_lock import RoleLock
from hasys.util.waiting import wait_until
lazy from hasys.resources.systemd_unit.drop_in_removal import remove_drop_in  # The drivers are slow to load.
lazy from hasys.resources.systemd_unit.unit_checks_and_drop_in import DROP_IN_NAME

_REPLICAS_CGROUP = "copies"
"""The cgroup of the processes that keep replicas up to date. They keep running when the node stops."""
_WORKERS_CGROUP = f"{_REPLICAS_CGROUP}/*/directories"
_CHECKS_CGROUP = f"{_REPLICAS_CGROUP}/*/*.checks"
_KILL_TIMEOUT_SECONDS = 5.0
"""Time to wait for the workers of replicated directories to exit."""


def clean_up_after_removal(config: NodeConfig) -> None:
    """Like :func:`clean_up`, but also give up the groups that have stopped, and let their services start again.

    A node without a majority cannot hand its groups over, so its guard still lists them.
    """
    with suppress(StateFileCorrupt):
        _forget_stopped_groups(config)
    if clean_up(config):
        _remove_service_drop_ins(config)
    for resource in drbd.list_uncompared_resources(config.instance):  # No agent will connect them.
        commands.output_or_empty(("drbdadm", "connect", resource), timeout=systemd.TIMEOUT_SECONDS)
        drbd.postponement_mark(resource).unlink(missing_ok=True)


def _forget_stopped_groups(config: NodeConfig) -> None:
    state, root = StateFile(config.run_dir).load(), cgroup.mount_point()
    if not (state.plans or state.overrides) or root is None or _is_running(config):
        return
    entries = [entry for plan in state.plans.values() for entry in plan.entries]
    if _has_non_replica_processes(cgroup.node_path(root, config.instance)) or not all(map(_is_idle, entries)):
        return
    if addresses := {entry.address for entry in entries if isinstance(entry, AnyAddress)}:
        with closing(RouteNetlink()) as kernel:  # Without the filter, they would answer.
            kernel.delete_addresses([entry for entry in kernel.addresses() if entry.address in addresses])
    StateFile(config.run_dir).save(PersistentState())


def _is_idle(entry: PlanEntry) -> bool:
    """Return whether an entry needs no guard. Only a guard can release a disk or wait for a stop command."""
    if isinstance(entry, CgroupEntry):
        return Path(entry.path).match(_WORKERS_CGROUP) or not cgroup.is_populated(entry.path)
    return isinstance(entry, AnyAddress | FuseEntry)


def _remove_service_drop_ins(config: NodeConfig) -> None:
    """Remove the drop-ins that make a start depend on this node's agent, and that turn ``Restart=`` off."""
    mark = f"\nBefore=hasys-{config.instance}.service\n".encode()
    if files := [file for file in systemd.RUNTIME_DIR.glob(f"*.d/{DROP_IN_NAME}") if mark in read_or_empty(file)]:
        for file in files:
            remove_drop_in(file.parent)
        systemd.reload()


def _is_running(config: NodeConfig) -> bool:
    return any(RoleLock(config.run_dir, role).is_held() for role in ("store", "guard", "agent"))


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
    if (
        _is_running(config)
        or state.plans
        or state.overrides
        or (node_cgroup and _has_non_replica_processes(node_cgroup))
    ):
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
    with suppress(OSError):  # Without the run directory, the hook of a running package manager would not undo this.
        start_blocker.remove_all(systemd.RUNTIME_DIR, config.instance)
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
