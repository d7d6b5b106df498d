"""The host checks of ``hasys doctor``. Each one examines a single aspect, suggests a fix, and changes nothing."""

from __future__ import annotations

import contextlib
import ctypes
import ctypes.util
import errno
import os
import platform
import re
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from hasys.config import NodeConfig, WatchdogConfig, endpoint
from hasys.guard.address_filter import probe_rules
from hasys.guard.arbiter_disk import ArbiterDevice, ArbiterSlot
from hasys.guard.nft import Nft, NftError, NftUnavailable
from hasys.linux import cgroup
from hasys.linux.procfs import read_value
from hasys.model.errors import ConfigRefused, Refused
from hasys.model.timing import format_seconds
from hasys.node import systemd
from hasys.node.doctor import software_versions
from hasys.node.machine_identity import describe_wrong_machine, filter_local_addresses
from hasys.util.certificate_validity import days_left, is_clock_behind, read_validity, wrong_clock_message

GOOD, WARN, BAD = "ok", "look", "bad"

_EGRESS_HOOK_VERSION = (5, 16)
"""The first Linux version with an egress hook for netdev tables. Distributions may have backported it."""
_CGROUP_KILL_VERSION = (5, 14)
"""The first Linux version with ``cgroup.kill``."""
_TIMEX_BYTES = 512
"""Buffer size for ``struct timex`` (208 bytes on 64-bit Linux). With a zeroed struct, adjtimex(2) only reads."""
_TIME_ERROR = 5
"""The result of adjtimex(2) that means that the clock is not synchronized."""
_WATCHDOG_CLASS_DIR = Path("/sys/class/watchdog")
_PROC_DIR = Path("/proc")
_NONLOCAL_BIND = Path("/proc/sys/net/ipv4/ip_nonlocal_bind")
_LISTENER_PROGRAMS = ("haproxy", "nginx", "envoy", "squid", "traefik", "varnishd", "named", "unbound", "pgbouncer")
"""Programs that often run on every node and listen on the virtual address."""
_EXPIRY_WARNING_DAYS = 60
_FSYNC_SAMPLES = 20


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check: its state (``GOOD``, ``WARN`` or ``BAD``), its name, what it found, and a suggested
    fix.
    """

    state: str
    check: str
    detail: str
    fix: str = ""


def check_root() -> Finding:
    """Check that the user is root, which a node needs for addresses, cgroups and nftables."""
    if os.geteuid() == 0:
        return Finding(GOOD, "root", "yes")
    return Finding(BAD, "root", f"user {os.geteuid()}", "run nodes as root (a witness and clients do not need it)")


def check_python() -> Finding:
    """Check that hasys was tested with this Python version. A version that is too old fails before this check."""
    detail, tested = f"{platform.python_version()} ({sys.executable})", software_versions.tested_pythons()
    if not tested or f"{sys.version_info.major}.{sys.version_info.minor}" in tested:
        return Finding(GOOD, "python", detail)
    oldest, newest = tested[0], tested[-1]
    return Finding(WARN, "python", detail, f"hasys was not tested with it: better use Python {oldest} to {newest}")


def check_libraries() -> Finding:
    """Check that every library has a tested version.

    pip warns about an unsupported version only once, during installation, and nothing warns if the directory was
    copied.
    """
    untested = [library for library in software_versions.list_libraries() if not library.is_tested]
    if not untested:
        return Finding(GOOD, "libraries", "each in a version that was tested")
    detail = ", ".join(f"{library.name} {library.installed_version or 'missing'}" for library in untested)
    requirements = " ".join(f"'{library.name}{library.tested_range}'" for library in untested)
    return Finding(WARN, "libraries", f"{detail}: not tested", f"{sys.executable} -m pip install {requirements}")


def check_watchdog(settings: WatchdogConfig) -> Finding:
    """Check that the configured watchdog device exists and is usable.

    Opening the device would arm it, so this check only reads what the kernel exposes. ``hasys status`` shows whether
    the guard has armed it.
    """
    exists = settings.device.is_char_device()
    name = "watchdog0" if settings.device.name == "watchdog" else settings.device.name
    identity = read_value(_WATCHDOG_CLASS_DIR / name / "identity") or "a watchdog"
    if settings.mode == "off":
        fix = "" if not exists else "write 'watchdog: auto' into node.yaml: it resets a node whose guard hangs"
        return Finding(
            WARN if exists else GOOD, "watchdog", "off" + (f"; this machine has {identity}" if exists else ""), fix
        )
    if not exists:
        required = settings.mode == "required"
        if settings.driver:
            return Finding(GOOD, "watchdog", f"{settings.mode}: the guard loads {settings.driver} when it starts")
        fix = (
            "name its driver (as for modprobe: iTCO_wdt, sp5100_tco, i6300esb, or softdog), and the guard loads it: "
            f"watchdog: {{mode: {settings.mode}, driver: softdog}}; or write 'watchdog: off'"
        )
        return Finding(
            BAD if required else WARN, "watchdog", f"{settings.mode}, and there is no {settings.device}", fix
        )
    if read_value(_WATCHDOG_CLASS_DIR / name / "nowayout") == "1":
        fix = "an orderly stop of the node would end in a reset: load the driver with nowayout=0"
        return Finding(WARN, "watchdog", f"{identity} at {settings.device} cannot be stopped", fix)
    holders = _device_holders(settings.device) if (_WATCHDOG_CLASS_DIR / name).exists() else []
    # Not the guard or its supervisor.
    if holders and not any(holder.startswith(("hasys", "python")) for holder in holders):
        fix = "only one program can have it: stop that one (systemd: RuntimeWatchdogSec= in system.conf)"
        detail = f"{', '.join(holders)} has {settings.device}"
        return Finding(BAD if settings.mode == "required" else WARN, "watchdog", detail, fix)
    return Finding(GOOD, "watchdog", f"{settings.mode}: {identity} at {settings.device}, {settings.timeout} s")


def _device_holders(device: Path) -> list[str]:
    """Return the processes that have the watchdog device open, each in the form ``NAME (process 1)``."""
    device_numbers = {d.stat().st_rdev for d in (device, Path("/dev/watchdog0")) if d.is_char_device()}
    holders = set()
    for fd_path in Path("/proc").glob("[0-9]*/fd/*"):
        with contextlib.suppress(OSError):
            if fd_path.stat().st_rdev in device_numbers:
                process = fd_path.parents[1]
                holders.add(f"{(process / 'comm').read_text().strip()} (process {process.name})")
    return sorted(holders)


def check_kernel() -> Finding:
    """Check that the kernel is recent enough for both netdev hooks and for ``cgroup.kill``."""
    release = platform.release()
    version = tuple(int(part) for part in re.findall(r"\d+", release)[:2])
    if version >= _EGRESS_HOOK_VERSION:
        return Finding(GOOD, "kernel", f"Linux {release}")
    if version >= _CGROUP_KILL_VERSION:
        fix = "no virtual IP works without it: see what 'nftables' says, some distributions have it in older kernels"
        return Finding(WARN, "kernel", f"Linux {release}: no egress hook", fix)
    return Finding(BAD, "kernel", f"Linux {release}: no cgroup.kill", "use Linux 5.16 or newer")


def check_nftables() -> Finding:
    """Check that the kernel accepts the netdev rules that enforce the lease of an address.

    The rules are loaded into a separate table, in the same way as the guard tests them. Without these rules, the guard
    accepts no address at all.
    """
    if os.geteuid() != 0:
        return Finding(WARN, "nftables", "not tried", "run the doctor as root to try the rules of virtual IPs")
    try:
        nft = Nft()
        try:
            probe_rules(nft, "hasys_doctor")
        finally:
            nft.close()
    except NftUnavailable as e:
        return Finding(BAD, "nftables", str(e), "apt-get install libnftables1; in a container, give CAP_NET_ADMIN")
    except (NftError, OSError) as e:
        fix = "use Linux 5.16 or newer, with nf_tables and its netdev family; in a container, give CAP_NET_ADMIN"
        return Finding(BAD, "nftables", f"the kernel refuses the rules of virtual IPs: {e}", fix)
    return Finding(GOOD, "nftables", "the kernel takes the rules of virtual IPs")


def check_cgroups() -> Finding:
    """Check that cgroup v2 is usable. hasys kills processes by cgroup, which also catches stopped and forking ones."""
    mount_point = cgroup.mount_point()  # If there are several, the one that guard and agent use.
    if mount_point is None:
        # Mounting a hierarchy by hand would not help, because a systemd on cgroup v1 puts no unit into it.
        fix = "boot with the kernel option systemd.unified_cgroup_hierarchy=1"
        return Finding(BAD, "cgroup v2", "not mounted", fix)
    if systemd.RUNTIME_DIR.is_dir() and not (mount_point / "init.scope").is_dir():
        detail = f"systemd does not use {mount_point}, so a SystemdUnit cannot be fenced"
        return Finding(WARN, "cgroup v2", detail, "boot with the kernel option systemd.unified_cgroup_hierarchy=1")
    writable = os.access(mount_point, os.W_OK)
    fix = "" if writable else "mount it read-write (containers: --privileged or --cgroupns=private)"
    return Finding(GOOD if writable else BAD, "cgroup v2", f"{mount_point}{'' if writable else ' is read-only'}", fix)


def find_blocking_problems() -> list[str]:
    """Return one line for each problem that keeps this machine from running groups. None of them affects a witness."""
    findings = (check_kernel(), check_nftables(), check_cgroups())
    return [f"{finding.check}: {finding.detail}: {finding.fix}" for finding in findings if finding.state == BAD]


def check_clock() -> Finding:
    """Check that the wall clock is synchronized.

    Safety depends only on monotonic clocks. The wall clock matters for certificates, scheduled switchovers and the
    history.
    """
    state = ctypes.CDLL(None, use_errno=True).adjtimex(ctypes.create_string_buffer(_TIMEX_BYTES))
    if state not in (-1, _TIME_ERROR):
        return Finding(GOOD, "wall clock", "synchronised")
    fix = "run an NTP client: certificates have dates, and histories of several nodes should read well"
    return Finding(WARN, "wall clock", "not known to be synchronised", fix)


def check_nonlocal_bind() -> Finding:
    """Warn if a program that runs on every node may be unable to bind a virtual address that another node holds."""
    check = "ip_nonlocal_bind"
    if read_value(_NONLOCAL_BIND) == "1":
        return Finding(GOOD, check, "on: programs may listen at an address that another node has")
    unmanaged = [name for name in _LISTENER_PROGRAMS if _is_program_running(name, in_groups=False)]
    if not unmanaged:
        return Finding(GOOD, check, "off: a program can listen at a virtual address only where that is")
    fix = (
        "if it is to listen at a virtual address on every node: 'net.ipv4.ip_nonlocal_bind = 1' in a file below "
        "/etc/sysctl.d (IPv6: net.ipv6.ip_nonlocal_bind), then sysctl --system; or let it listen at 0.0.0.0"
    )
    return Finding(WARN, check, f"off, and {', '.join(unmanaged)} runs here outside of any group", fix)


def check_network_managers() -> Iterable[Finding]:
    """Yield a finding for each running network manager, which may remove a virtual IP address without hasys's
    knowledge.
    """
    if _is_program_running("systemd-networkd"):
        settings = "\n".join(_read_config_files("/etc/systemd/networkd.conf", "/etc/systemd/networkd.conf.d"))
        if re.search(r"(?mi)^\s*ManageForeignRoutes\s*=\s*(no|false|0)", settings):
            yield Finding(GOOD, "systemd-networkd", "leaves foreign routes alone")
        else:
            fix = (
                "it drops foreign addresses and routes when it restarts: in /etc/systemd/networkd.conf set "
                "[Network] ManageForeignRoutes=no, and KeepConfiguration=yes in the interfaces' .network files"
            )
            yield Finding(WARN, "systemd-networkd", "manages the network", fix)
    if _is_program_running("NetworkManager"):
        fix = "it may reset addresses when a profile is activated again: set the service interface to unmanaged"
        yield Finding(WARN, "NetworkManager", "manages the network", fix)


def check_certificate(check: str, path: Path) -> Finding:
    """Check that a certificate is readable, valid, and not about to expire."""
    try:
        period = read_validity(path)
    except ConfigRefused as error:
        return Finding(BAD, check, str(error), "copy the folder that 'hasys init' wrote again")
    if is_clock_behind(path):
        return Finding(BAD, check, wrong_clock_message(path), "set the clock (timedatectl), and run an NTP client")
    remaining_days = days_left(period)
    fix = (
        f"hasys cert renew {path.parent} --ca DIR; or is the clock ahead?"
        if remaining_days < _EXPIRY_WARNING_DAYS
        else ""
    )
    state = BAD if remaining_days < 0 else WARN if fix else GOOD
    return Finding(
        state,
        check,
        f"expired {-remaining_days} days ago" if remaining_days < 0 else f"valid for {remaining_days} days",
        fix,
    )


def check_fuse(*, needed: bool) -> Finding:
    """Check access to FUSE, through which replicated directories are mounted.

    ``needed`` means that this node has some.
    """
    if os.access("/dev/fuse", os.R_OK | os.W_OK):
        return Finding(GOOD, "FUSE", "/dev/fuse is there: directories can be replicated")
    detail = "/dev/fuse cannot be opened: no directory can be replicated"
    return Finding(
        BAD if needed else WARN, "FUSE", detail, "modprobe fuse; in a container, give it the device /dev/fuse"
    )


def check_addresses(config: NodeConfig) -> Finding:
    """Check that this machine has all addresses that node.yaml lists for it."""
    local = filter_local_addresses(config.me.addresses)
    missing = [address for address in config.me.addresses if address not in local]
    if not missing:
        return Finding(GOOD, "addresses", ", ".join(config.me.addresses))
    if len(missing) == len(config.me.addresses):
        return Finding(BAD, "addresses", "none is on this machine", describe_wrong_machine(config))
    fix = "set the address on its interface, or run the doctor on the machine that this folder is for"
    return Finding(BAD, "addresses", f"{', '.join(missing)} not on this machine", fix)


def check_ports(config: NodeConfig) -> Finding:
    """Check that the API and Raft ports are free or are used by this node itself."""
    from hasys.util.role_lock import RoleLock

    if RoleLock(config.run_dir, "store").is_held():
        return Finding(GOOD, "ports", "in use by this node, which runs")
    in_use = [
        endpoint(address, port)
        for address in config.me.addresses
        for port in (config.me.api_port, config.me.raft_port)
        if is_port_in_use(address, port)
    ]
    if not in_use:
        return Finding(GOOD, "ports", f"{config.me.api_port} and {config.me.raft_port} are free")
    fix = "stop what uses it (ss -ltnp), or choose ADDR:PORT at 'hasys init'"
    return Finding(BAD, "ports", f"{', '.join(in_use)} in use by another program", fix)


def check_fsync_latency(directory: Path, limit: float) -> Finding:
    """Check that a small durable write takes at most ``limit`` seconds. Every acknowledged change waits for one."""
    latencies = []
    with tempfile.TemporaryFile(dir=directory) as file:
        for _ in range(_FSYNC_SAMPLES):
            started = time.monotonic()
            file.write(b"x" * 512)
            file.flush()
            os.fsync(file.fileno())
            latencies.append(time.monotonic() - started)
    detail = (
        f"median {format_seconds(round(statistics.median(latencies), 5))}, "
        f"worst {format_seconds(round(max(latencies), 5))} at {directory}"
    )
    if max(latencies) <= limit:
        return Finding(GOOD, "durable writes", detail)
    fix = f"slower than {format_seconds(limit)}, which the timings count with: use a faster disk, or the profile 'wan'"
    return Finding(WARN, "durable writes", detail, fix)


def check_arbiter_disk(slot: ArbiterSlot, lock_lifetime: float) -> Finding:
    """Check that the arbiter disk is readable, is empty or belongs to this cluster, and responds quickly enough.

    One node cannot verify that the other node sees the same disk. The guards do that at run time, by looking for each
    other's block.
    """
    check, started = "arbiter's disk", time.monotonic()
    try:
        device = ArbiterDevice(slot)
        try:
            blocks = {node: device.read(node) for node in (slot.node, slot.peer)}
        finally:
            device.close()
    except (OSError, Refused) as e:
        fix = "give both nodes the same disk (node.yaml: arbiter), 128 KiB of zeros when it is new"
        return Finding(BAD, check, str(e), fix)
    latency = time.monotonic() - started
    writers = ", ".join(f"{node} {'has written' if block else 'has not written yet'}" for node, block in blocks.items())
    detail = f"{slot.path} answers in {format_seconds(round(latency, 4))}; {writers}"
    if latency > lock_lifetime / 10:
        return Finding(
            WARN, check, detail, f"slow: a lock that is not renewed for {format_seconds(lock_lifetime)} is lost"
        )
    return Finding(GOOD, check, detail)


def is_port_in_use(address: str, port: int) -> bool:
    """Return whether another program is listening on the address and port."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((address, port))
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def _is_program_running(program: str, *, in_groups: bool = True) -> bool:
    """Return whether a process with this program name is running.

    The process list is read directly, so the check also works without systemd. With ``in_groups``, processes that hasys
    runs count as well. They are recognized by "hasys" in the name of their cgroup or slice.
    """
    return any(
        read_value(process / "comm") == program[:15] and (in_groups or "hasys" not in read_value(process / "cgroup"))
        for process in _PROC_DIR.glob("[0-9]*")
    )


def _read_config_files(*paths: str) -> Iterable[str]:
    """Yield the content of each file in ``paths``, and of the ``*.conf`` files of each directory in ``paths``."""
    for path in map(Path, paths):
        files = sorted(path.glob("*.conf")) if path.is_dir() else [path]
        for file in files:
            if file.is_file():
                yield file.read_text("utf-8", "replace")
