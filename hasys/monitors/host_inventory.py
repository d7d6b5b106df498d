"""List this host's interfaces, disks, services and users, so that a remote user can choose among them.

The inventory changes nothing. It runs in a separate process (``hasys.node.diagnostics_helper``), so that a hung disk
blocks nothing else.
"""

import ipaddress
import json
import os
import socket
import stat
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

import psutil
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.prose_fields import set_prose
from hasys.linux.disks.stable_names import stable_name
from hasys.model import mount_table
from hasys.model.coded_messages import concat, msg
from hasys.util import commands, name_service
from hasys.v1 import api_pb2 as api

COMMAND_TIMEOUT_SECONDS = 4.0
"""The timeout for each external command."""
STATVFS_TIMEOUT_SECONDS = 1.0
"""The total time allowed for measuring all file systems. A mount of a dead server hangs."""
_PSEUDO_FILE_SYSTEMS = frozenset({
    "autofs", "binfmt_misc", "bpf", "cgroup", "cgroup2", "configfs", "debugfs", "devpts", "devtmpfs", "fusectl",
    "hugetlbfs", "mqueue", "nsfs", "proc", "pstore", "ramfs", "rpc_pipefs", "securityfs", "squashfs", "sysfs",
    "tracefs",
})  # fmt: skip
"""The file system types that hold no user data."""
_LSBLK_COLUMNS = "PATH,TYPE,SIZE,MODEL,FSTYPE,LABEL,UUID,MOUNTPOINT,PKNAME,MAJ:MIN"
_FILE_KINDS = {stat.S_IFREG: "file", stat.S_IFDIR: "directory", stat.S_IFBLK: "block device"}

UNIT_DIRECTORIES = tuple(map(Path, (
    "/etc/systemd/system", "/run/systemd/system", "/run/systemd/generator", "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system", "/lib/systemd/system",
)))  # fmt: skip

RunCommand = Callable[[Sequence[str]], str]
"""Runs a command and returns its output. Raises ``OSError``."""


def run_command(argv: Sequence[str]) -> str:
    """Run a command in the C locale with a timeout, and return its standard output."""
    return commands.run(argv, timeout=COMMAND_TIMEOUT_SECONDS).stdout


def collect_inventory(node: str, paths: Iterable[str] = (), run: RunCommand = run_command) -> api.InventoryResponse:
    """Return the complete inventory. Parts that cannot be read are listed in its ``missing`` field."""
    response = api.InventoryResponse(node=node, time=Timestamp(seconds=int(time.time())))
    response.interfaces.extend(_list_interfaces())
    response.file_systems.extend(
        _list_file_systems(mount_table.parse_mountinfo(Path(mount_table.MOUNTINFO_PATH).read_text("utf-8", "replace")))
    )
    response.users.extend(name_service.list_user_names())
    response.paths.extend(map(detect_file_type, paths))
    missing: list[str] = []
    for field, read in (("disks", list_disks), ("units", lambda _: list_units()), ("drbd", _list_drbd_resources)):
        try:
            getattr(response, field).extend(read(run))
        except FileNotFoundError as e:
            if field != "drbd":  # few hosts have DRBD
                missing.append(
                    msg("inventory.program_missing", "{field}: {program} not found", field=field, program=e.filename)
                )
        except (OSError, ValueError) as e:
            missing.append(concat(field, ": ", str(e)))
    set_prose(response, missing=missing)
    return response


def _list_interfaces() -> Iterator[api.InterfaceFacts]:
    stats = psutil.net_if_stats()
    for name, addresses in sorted(psutil.net_if_addrs().items()):
        facts = api.InterfaceFacts(name=name)
        if name in stats:
            facts.link, facts.speed = stats[name].isup, max(0, stats[name].speed) % 65_535
        for address in addresses:
            if address.family == psutil.AF_LINK:
                facts.mac = address.address
            elif address.family in (socket.AF_INET, socket.AF_INET6):
                facts.addresses.append(_with_prefix_length(address.address, address.netmask))
        yield facts


def _with_prefix_length(address: str, netmask: str | None) -> str:
    unscoped = address.partition("%")[0]
    if netmask is None:
        return unscoped
    prefix_length = int(ipaddress.ip_address(netmask)).bit_count()
    return f"{unscoped}/{prefix_length}"


def list_disks(run: RunCommand) -> Iterator[api.DiskFacts]:
    """Yield the block devices that ``lsblk`` reports. Devices without a size are empty drives and are skipped."""
    for device in json.loads(run(["lsblk", "--json", "--bytes", "--list", "--output", _LSBLK_COLUMNS]))["blockdevices"]:
        if size := int(device["size"] or 0):
            parent = device["pkname"]
            yield api.DiskFacts(
                path=device["path"], stable=stable_name(device["path"], device["maj:min"]), kind=device["type"],
                size=size,
                model=(device["model"] or "").strip(), file_system=device["fstype"] or "", label=device["label"] or "",
                uuid=device["uuid"] or "", mounted=device["mountpoint"] or "",
                parent=f"/dev/{parent}" if parent else "",
            )  # fmt: skip


def list_units(directories: Iterable[Path] = UNIT_DIRECTORIES) -> Iterator[api.UnitFacts]:
    """Yield the systemd services, without aliases. The first directory that contains a unit takes precedence.

    The unit files are read directly, because ``systemctl`` takes seconds on a busy host.
    """
    states: dict[str, str] = {}
    enabled = {link.name for directory in directories for link in directory.glob("*.*/*.service") if link.is_symlink()}
    for directory in directories:
        for file in directory.glob("*.service"):
            target = file.resolve()
            if target.name == file.name or str(target) == os.devnull:  # otherwise an alias
                states.setdefault(file.name, _unit_file_state(target, file.name in enabled))
    yield from (api.UnitFacts(name=name, state=state) for name, state in sorted(states.items()))


def _unit_file_state(file: Path, is_enabled: bool) -> str:
    """Return the state of a unit file as ``systemctl`` names it."""
    if not file.is_file():
        return "masked"
    if is_enabled:
        return "enabled"
    return "disabled" if "[Install]" in file.read_text("utf-8", "replace") else "static"


def _list_drbd_resources(run: RunCommand) -> list[str]:
    return run(["drbdadm", "sh-resources"]).split()


def _list_file_systems(table: Iterable[mount_table.Mount]) -> list[api.FileSystemFacts]:
    """Return one entry for each mounted device, with its size and free space if they can be read in time."""
    by_device = {}
    for mount in table:
        if mount.type not in _PSEUDO_FILE_SYSTEMS and mount.device not in by_device:
            by_device[mount.device] = api.FileSystemFacts(
                point=mount.point, source=mount.source, type=mount.type, writable=mount.writable
            )
    threads = [threading.Thread(target=_measure_space, args=(facts,), daemon=True) for facts in by_device.values()]
    for thread in threads:
        thread.start()
    deadline = time.monotonic() + STATVFS_TIMEOUT_SECONDS
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
    return list(by_device.values())


def _measure_space(facts: api.FileSystemFacts) -> None:
    try:
        stats = os.statvfs(facts.point)
    except OSError:
        return
    facts.size, facts.free = stats.f_blocks * stats.f_frsize, stats.f_bavail * stats.f_frsize


def detect_file_type(path: str) -> api.PathFacts:
    """Return the kind of file at ``path``, following symbolic links."""
    try:
        mode = os.stat(path).st_mode
    except OSError, ValueError:
        return api.PathFacts(path=path)
    kind = _FILE_KINDS.get(stat.S_IFMT(mode), "other")
    return api.PathFacts(path=path, kind=kind, executable=kind == "file" and bool(mode & 0o111))
