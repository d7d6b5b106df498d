"""Inspect this host before placing a replica on it: its DRBD version, the numbers in use, and its disks."""

import os
import platform
import re
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import anyio

from hasys.linux import drbd
from hasys.linux.disks import device as devices
from hasys.linux.disks.stable_names import EMPTY_PREFIX_BYTES, stable_name
from hasys.linux.netlink import RouteNetlink
from hasys.model import drbd_fencing
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.drbd_status import Volume, major_version
from hasys.model.drbd_volume_config import CONFIG_DIR, FIRST_LOOP_NUMBER, VolumePlan, format_size, from_resource_file
from hasys.model.errors import Refused
from hasys.monitors.default_gateways import read_gateways
from hasys.util import commands
from hasys.util.files import nearest_existing, read_regular
from hasys.util.install_hints import DNF, install_command

DRBD_CONFIG_DIR = CONFIG_DIR
PROC_DRBD = Path("/proc/drbd")
RESERVE_DIVISOR = 20
"""When a large file is created, one twentieth of the file system must remain free."""
COMMAND_TIMEOUT_SECONDS = 60.0
"""The default timeout for a command that does not process much data."""
POLL_SECONDS = 0.5
_MINOR_PATTERN = re.compile(r"\bminor (\d+);")
_PORT_PATTERN = re.compile(r"^[ \t]*address\s.*:(\d+);", re.MULTILINE)


def run(*command: str, timeout: float = COMMAND_TIMEOUT_SECONDS) -> str:
    """Run a command and return its output. Raises :class:`Refused` with its last message if it fails."""
    code, output = run_unchecked(*command, timeout=timeout)
    if code:
        raise Refused(
            msg(
                "volume_step.command_failed",
                "{command} failed: {output}",
                command=" ".join(command[:2]),
                output=last_informative_line(output),
            )
        )
    return output


def run_unchecked(*command: str, timeout: float = COMMAND_TIMEOUT_SECONDS) -> tuple[int, str]:
    """Run a command and return its exit status and output. Its input is empty, so every prompt is declined."""
    result = commands.run(command, timeout=timeout, check=False, merge_stderr=True, cwd="/")
    return result.status, result.stdout


def last_informative_line(output: str) -> str:
    """Return the last informative line of ``output``, skipping the line in which drbdadm repeats its command."""
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    return next(
        (line for line in reversed(lines) if not line.startswith("Command '")),
        msg("volume_step.no_error_output", "no error output"),
    )[:300]


# ---------------------------------------------------------------- DRBD
def drbd_version() -> int:
    """Return the major version (8 or 9) of the kernel's DRBD, loading the module if necessary.

    Raises :class:`Refused` with installation instructions if DRBD is missing.
    """
    if not shutil.which("drbdadm"):
        raise Refused(
            msg(
                "volume_step.drbd_utils_missing",
                "the DRBD tools are not installed: {command}",
                command=_drbd_install_advice("drbd-utils"),
            )
        )
    if not PROC_DRBD.exists() and run_unchecked("modprobe", "drbd")[0]:
        kernel = platform.release()
        if "ID=ubuntu" in Path("/etc/os-release").read_text():
            raise Refused(
                msg(
                    "volume_step.module_missing_ubuntu",
                    "kernel {kernel} has no DRBD module: {command}",
                    kernel=kernel,
                    command=install_command(f"linux-modules-extra-{kernel}"),
                )
            )
        raise Refused(
            msg(
                "volume_step.module_missing",
                "kernel {kernel} has no DRBD module: {command}, then reboot",
                kernel=kernel,
                command=_drbd_install_advice("linux-image-amd64"),
            )
        )
    return major_version(PROC_DRBD.read_text())


def _drbd_install_advice(package: str) -> str:
    """Return the installation command. Red Hat's own repositories have no DRBD."""
    command = install_command(package)
    return f"{command} (ELRepo)" if command.startswith(DNF) else command


def minors_and_ports_in_use() -> tuple[list[int], list[int]]:
    """Return the minor numbers and TCP ports that a new volume cannot use."""
    config = run("drbdadm", "dump")
    minors = {int(number) for number in _MINOR_PATTERN.findall(config)}
    minors |= {int(path.name[4:]) for path in Path("/sys/block").glob("drbd[0-9]*")}
    loops = Path("/sys/block").glob("loop[0-9]*")
    minors |= {int(path.name[4:]) - FIRST_LOOP_NUMBER for path in loops if (path / "loop").exists()}
    ports = {int(number) for number in _PORT_PATTERN.findall(config)} | set(_tcp_ports_in_use())
    return sorted(n for n in minors if n >= 0), sorted(ports)


def _tcp_ports_in_use() -> Iterator[int]:
    for name in ("tcp", "tcp6"):
        table = Path("/proc/net") / name
        for line in table.read_text().splitlines()[1:] if table.exists() else ():
            yield int(line.split()[1].rpartition(":")[2], 16)


def list_unrouted_addresses() -> list[str]:
    """Return the addresses, with their prefix lengths, of the interfaces that have no default route."""
    gateways = read_gateways()
    with closing(RouteNetlink()) as netlink:
        routed = {link.index for link in netlink.links() if link.name in gateways}
        addresses = (each for each in netlink.addresses() if each.index not in routed and not each.link_local)
        return [f"{each.address}/{each.prefix}" for each in addresses]


def read_plan(name: str) -> VolumePlan | None:
    """Return the settings of the DRBD volume that hasys created under ``name``, or None if the name is unused.

    Raises :class:`Refused` if a DRBD resource of that name was created by other means.
    """
    file = DRBD_CONFIG_DIR / f"{name}.res"
    if file.exists():
        plan = from_resource_file(read_regular(file).decode(errors="replace"))
        if plan is None:
            raise Refused(
                msg(
                    "volume_step.foreign_resource_file",
                    "{path} exists and was not created by hasys; choose another name for the volume",
                    path=file,
                )
            )
        return plan
    if not run_unchecked("drbdadm", "sh-dev", name)[0]:
        raise Refused(
            msg(
                "volume_step.resource_exists",
                t"DRBD resource {name} already exists; choose another name for the volume",
            )
        )
    return None


def read_status(resource: str, device: str) -> Volume:
    """Return the DRBD status of a volume. Raises :class:`hasys.linux.drbd.VolumeDown` or another ``HasysError``."""
    return anyio.run(drbd.read_volume, resource, device, _run_command, drbd.DrbdPaths())


def waits_for_hold(resource: str, device: str) -> bool | None:
    """Return whether the volume has the ``fence-peer`` handler of hasys, or None if that is unknown."""
    return anyio.run(drbd.waits_for_hold, resource, device, _run_command, drbd.DrbdPaths())


def list_fencing_settings(device: str) -> list[str]:
    """Return the settings with which a volume that is up would wait for the hold."""
    minor = drbd.DrbdPaths().minor(device)
    return [] if minor is None else drbd_fencing.list_settings(minor, major_version(PROC_DRBD.read_text()))


async def _run_command(argv: tuple[str, ...]) -> tuple[int | None, str]:
    return run_unchecked(*argv)


# ---------------------------------------------------------------- disks
def detect_contents(path: str) -> str:
    """Return the signatures on a device, "data" if it starts with other non-zero bytes, or "" if it looks empty.

    Raises :class:`Refused`.
    """
    signatures = run("wipefs", "--no-act", "--parsable", path)
    kinds = sorted({line.split(",")[-1] for line in signatures.splitlines() if line and not line.startswith("#")})
    if kinds:
        return ", ".join(kinds)
    with open(path, "rb") as disk:
        return "data" if any(disk.read(EMPTY_PREFIX_BYTES)) else ""


def check_disk_empty_and_unused(path: str) -> tuple[str, int]:
    """Check that a device is unused and empty, and return its stable name and its size in bytes.

    Raises :class:`Refused` with a description of the contents and the commands that erase them.
    """
    number = devices.number_of(path)
    if not number:
        raise Refused(msg("volume_step.not_block_device", t"{path} is not a block device (lsblk lists them)"))
    try:
        if devices.is_in_use(number):
            raise Refused(
                msg("volume_step.disk_in_use", t"{path} is in use (see lsblk {path}); specify an unused device")
            )
        contents = detect_contents(path)
    except OSError as e:
        raise Refused(f"{path}: {e.strerror}") from None
    if contents:
        raise Refused(
            msg(
                "volume_step.disk_not_empty",
                "{path} is not empty ({contents}); if its contents are not needed, run on that node: wipefs -a "
                "{path} && head -c1M /dev/zero >{path}",
                path=shell_word(path),
                contents=contents,
            )
        )
    return stable_name(path, number), size_of(path)


def size_of(path: str) -> int:
    """Return the size of a device or file in bytes."""
    with open(path, "rb") as disk:
        return disk.seek(0, os.SEEK_END)


def check_free_space(size: int, directory: Path) -> None:
    """Raise :class:`Refused` if writing ``size`` bytes to ``directory`` would leave too little free space."""
    existing = nearest_existing(directory)
    stats = os.statvfs(existing)
    free = max(stats.f_bavail - stats.f_blocks // RESERVE_DIVISOR, 0) * stats.f_frsize
    if size > free:
        raise Refused(
            msg(
                "volume_step.no_space",
                "{path} has {free} available, but {size} is needed",
                path=directory,
                free=format_size(free),
                size=format_size(size),
            )
        )
