"""End hasys on this machine and remove what it has put into the kernel, even if its processes do not respond."""

import os
import shutil
import signal
from collections.abc import Sequence
from contextlib import closing, suppress

from hasys.config import NodeConfig
from hasys.guard.address_filter_ruleset import table_name
from hasys.guard.nft import Nft, NftError, NftUnavailable
from hasys.guard.state_file import PersistentState, StateFile
from hasys.linux import cgroup
from hasys.linux.netlink import RouteNetlink
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.node.installation import runtime_cleanup
from hasys.node.installation.systemd_unit_installer import render_units, role_unit_name
from hasys.node.recovery import lone_node
from hasys.node.standalone import promotable
from hasys.node.standalone.units import JOB_TIMEOUT_SECONDS
from hasys.resources.spec_defaults import address_of
from hasys.resources.systemd_unit.drop_in_removal import remove_drop_in
from hasys.util import systemd
from hasys.util.waiting import wait_until
from hasys.v1 import objects_pb2 as pb

_GRACE_SECONDS = 10.0


def list_node_units(config: NodeConfig) -> list[str]:
    """Return the installed units of hasys itself."""
    names = (*render_units(config), role_unit_name(config, "command-files"))
    return [name for name in names if (systemd.UNIT_DIR / name).exists()]


def shut_down(config: NodeConfig, objects: Sequence[pb.Object]) -> None:
    """Stop hasys and the resources in ``objects``. Raise ``Refused`` if a process remains."""
    root, units = cgroup.mount_point(), list_node_units(config)
    node_cgroup = cgroup.node_path(root, config.instance) if root else None
    services = [obj.systemd_unit.spec.unit for obj in objects if obj.HasField("systemd_unit")]
    systemd.control("stop", role_unit_name(config, "agent"), check=False)
    if node_cgroup:
        cgroup.kill_frozen(node_cgroup)
    for obj in objects:
        if promotable.is_supported(obj.ocf_resource.spec):
            promotable.save_and_stop(obj.ocf_resource)
    for pid in cgroup.processes(node_cgroup / "groups") if node_cgroup else ():
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    if services:
        systemd.control("stop", "--", *services, check=False, timeout=JOB_TIMEOUT_SECONDS)
    with suppress(HasysError):  # A guard that stops while it holds a group leaves the watchdog armed.
        lone_node.fence_groups(config)
    # The processes go first, so that the stop of the main unit finds no store through which to move a group.
    for unit in units:
        systemd.control("stop", unit, timeout=JOB_TIMEOUT_SECONDS)
    if node_cgroup:
        cgroup.kill(node_cgroup)
        wait_until(lambda: not cgroup.is_populated(node_cgroup), _GRACE_SECONDS)
    addresses = {address_of(obj.virtual_ip.spec) for obj in objects if obj.HasField("virtual_ip")}
    with closing(RouteNetlink()) as kernel:  # Without the filter, an address that was only prepared would answer.
        kernel.delete_addresses([entry for entry in kernel.addresses() if entry.address in addresses])
    StateFile(config.run_dir).save(PersistentState())
    if not runtime_cleanup.clean_up(config):
        raise Refused(
            msg(
                "standalone.processes_remain",
                "a process of hasys or of a group does not exit; reboot this machine, and repeat the command",
            )
        )
    name = table_name(config.instance)
    for table in (f"inet {name}", f"netdev {name}_relay", f"arp {name}_relay"):
        with suppress(NftUnavailable, NftError):  # Only the nodes of a farm have these tables.
            Nft().run(f"delete table {table}")
    # The settings of each database's last role would make it wait for other nodes.
    shutil.rmtree(config.run_dir.with_name(f"{config.run_dir.name}-postgresql"), ignore_errors=True)
    for service in services:
        remove_drop_in(systemd.RUNTIME_DIR / f"{service}.d")
