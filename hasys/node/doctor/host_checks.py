"""The host checks of ``hasys doctor``. Each one examines a single aspect, suggests a fix, and changes nothing."""

import contextlib
import ctypes
import ctypes.util
import os
import platform
import statistics
import sys
import tempfile
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from hasys.config import NodeConfig, WatchdogConfig, endpoint
from hasys.guard import softdog
from hasys.guard.address_filter import check_kernel_support
from hasys.guard.arbiter_disk import ArbiterDevice, ArbiterSlot
from hasys.guard.nft import Nft, NftError, NftUnavailable
from hasys.linux import cgroup, syscalls
from hasys.linux.procfs import read_value
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.model.timing import format_seconds
from hasys.node.doctor import software_versions
from hasys.node.membership.machine_verification import describe_wrong_machine, filter_local_addresses
from hasys.portable.sockets import is_port_in_use
from hasys.util import systemd
from hasys.util.certificate_validity import days_left, is_clock_behind, read_validity, wrong_clock_message
from hasys.util.install_hints import install_command
from hasys.util.role_lock import RoleLock

GOOD, WARN, BAD = "ok", "look", "bad"

_TIMEX_BYTES = 512
"""Buffer size for ``struct timex`` (208 bytes on 64-bit Linux). With a zeroed struct, adjtimex(2) only reads."""
_TIME_ERROR = 5
"""The result of adjtimex(2) that means that the clock is not synchronized."""
_WATCHDOG_CLASS_DIR = Path("/sys/class/watchdog")
_RT_BUDGET_FILE = Path("/sys/fs/cgroup/cpu/cpu.rt_runtime_us")
"""Exists with cgroup v1 if the kernel has CONFIG_RT_GROUP_SCHED."""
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
    return Finding(
        BAD,
        "root",
        msg("doctor.not_root", "user {uid}", uid=os.geteuid()),
        msg("doctor.run_as_root", "run nodes as root (witnesses and clients do not need root)"),
    )


def check_python() -> Finding:
    """Check that hasys was tested with this Python version. A version that is too old fails before this check."""
    detail, tested = f"{platform.python_version()} ({sys.executable})", software_versions.tested_pythons()
    if not tested or f"{sys.version_info.major}.{sys.version_info.minor}" in tested:
        return Finding(GOOD, "python", detail)
    advice = msg(
        "doctor.python_untested",
        "hasys was not tested with this version; use Python {version}, or the .deb or .rpm, which contain it",
        version=tested[-1],
    )
    return Finding(WARN, "python", detail, advice)


def check_libraries() -> Finding:
    """Check that every library has a tested version.

    pip warns about an unsupported version only once, during installation, and nothing warns if the directory was
    copied.
    """
    untested = [library for library in software_versions.list_libraries() if not library.is_tested]
    if not untested:
        return Finding(GOOD, "libraries", msg("doctor.libraries_tested", "all versions are tested"))
    detail = join_texts(
        ", ",
        (
            (
                f"{library.name} {library.installed_version}"
                if library.installed_version
                else msg("doctor.library_missing", t"{library.name} missing")
            )
            for library in untested
        ),
    )
    requirements = " ".join(f"'{library.name}{library.tested_range}'" for library in untested)
    return Finding(
        WARN,
        "libraries",
        msg("doctor.libraries_untested", "{names}: not tested", names=detail),
        f"{sys.executable} -m pip install {requirements}",
    )


def check_watchdog(settings: WatchdogConfig) -> Finding:
    """Check that the configured watchdog device exists and is usable.

    Opening the device would arm it, so this check only reads what the kernel exposes. ``hasys status`` shows whether
    the guard has armed it.
    """
    exists = settings.device.is_char_device()
    name = "watchdog0" if settings.device.name == "watchdog" else settings.device.name
    identity = read_value(_WATCHDOG_CLASS_DIR / name / "identity") or msg("doctor.unnamed_watchdog", "a watchdog")
    if settings.mode == "off":
        if not exists:
            return Finding(GOOD, "watchdog", "off", "")
        detail = msg("doctor.watchdog_off_but_present", t"off; this machine has {identity}")
        fix = msg(
            "doctor.enable_watchdog",
            "to reset a node whose guard hangs, run 'hasys config set cluster watchdog.mode=auto'",
        )
        return Finding(WARN, "watchdog", detail, fix)
    if not exists:
        required = settings.mode == "required"
        if settings.driver:
            return Finding(
                GOOD,
                "watchdog",
                msg(
                    "doctor.watchdog_driver_pending",
                    t"{settings.mode}: the guard loads {settings.driver} when it starts",
                ),
            )
        example = "hasys config set NODE watchdog.driver=softdog"
        fix = msg(
            "doctor.set_watchdog_driver",
            t"specify the driver for the guard to load (a module name: iTCO_wdt, sp5100_tco, i6300esb or "
            t"softdog), as in '{example}'; or set watchdog.mode=off",
        )
        return Finding(
            BAD if required else WARN,
            "watchdog",
            msg("doctor.watchdog_missing", t"{settings.mode}, but {settings.device} does not exist"),
            fix,
        )
    if read_value(_WATCHDOG_CLASS_DIR / name / "nowayout") == "1":
        fix = msg(
            "doctor.disable_nowayout",
            "load the driver with nowayout=0; otherwise a graceful stop of the node resets the machine",
        )
        return Finding(
            WARN,
            "watchdog",
            msg("doctor.watchdog_unstoppable", t"{identity} at {settings.device} cannot be stopped"),
            fix,
        )
    if identity == softdog.INTEL_TCO and softdog.find_device() is None:
        detail = msg("doctor.watchdog_lacks_softdog", "iTCO_wdt resets late or never, and softdog is not loaded")
        fix = msg("doctor.load_softdog", "install the kernel module softdog, and restart hasys on this node")
        return Finding(WARN, "watchdog", detail, fix)
    holders = _find_watchdog_holders(settings.device) if (_WATCHDOG_CLASS_DIR / name).exists() else []
    # Not the guard or its supervisor.
    if holders and not any(holder.startswith(("hasys", "python")) for holder in holders):
        fix = msg(
            "doctor.release_watchdog",
            "only one program can use the watchdog; stop the other one (systemd: RuntimeWatchdogSec= in system.conf)",
        )
        detail = msg(
            "doctor.watchdog_in_use",
            "{device} is in use by {names}",
            device=settings.device,
            names=join_texts(", ", holders),
        )
        return Finding(BAD if settings.mode == "required" else WARN, "watchdog", detail, fix)
    return Finding(
        GOOD,
        "watchdog",
        msg(
            "doctor.watchdog_ready",
            "{mode}: {identity} at {device}, {seconds} s",
            mode=settings.mode,
            identity=identity,
            device=settings.device,
            seconds=settings.timeout,
        ),
    )


def _find_watchdog_holders(device: Path) -> list[str]:
    """Return the processes that have the watchdog device open, each in the form ``NAME (process 1)``."""
    device_numbers = {d.stat().st_rdev for d in (device, Path("/dev/watchdog0")) if d.is_char_device()}
    holders = set()
    for fd_path in Path("/proc").glob("[0-9]*/fd/*"):
        with contextlib.suppress(OSError):
            # Any other file may be in the directory of a frozen group, where stat blocks.
            if fd_path.readlink().is_relative_to("/dev") and fd_path.stat().st_rdev in device_numbers:
                process = fd_path.parents[1]
                holders.add(
                    msg(
                        "doctor.watchdog_holder",
                        "{name} (process {pid})",
                        name=(process / "comm").read_text().strip(),
                        pid=process.name,
                    )
                )
    return sorted(holders)


def check_kernel() -> Finding:
    """Check that the kernel has the system calls with which hasys watches and signals processes."""
    release = platform.release()
    try:
        pidfd = syscalls.pidfd_open(os.getpid())
        try:
            syscalls.pidfd_send_signal(pidfd, 0)
        finally:
            os.close(pidfd)
    except OSError as error:
        detail = msg(
            "doctor.no_pidfd",
            "Linux {release} rejects pidfd_open or pidfd_send_signal ({error})",
            release=release,
            error=error.strerror,
        )
        fix = msg(
            "doctor.provide_pidfd",
            "use a kernel that has these system calls, such as Linux 5.3 or later; in a container, permit them in "
            "its seccomp profile",
        )
        return Finding(BAD, "kernel", detail, fix)
    return Finding(GOOD, "kernel", f"Linux {release}")


def check_guard_priority(config: NodeConfig) -> Iterable[Finding]:
    """Warn if the running guard has no real-time priority, or if a guard that starts later will probably get none."""
    guard = RoleLock(config.run_dir, "guard").holder()
    if guard is not None:
        with contextlib.suppress(ProcessLookupError):
            if os.sched_getscheduler(guard.pid) & ~os.SCHED_RESET_ON_FORK == os.SCHED_FIFO:
                return
        detail = msg("doctor.guard_not_real_time", "the guard runs without real-time priority")
    elif _RT_BUDGET_FILE.exists():
        detail = msg("doctor.rt_group_sched", "the guard may get no real-time priority (CONFIG_RT_GROUP_SCHED)")
    else:
        return
    fix = msg(
        "doctor.grant_real_time",
        "heavy load can then delay the guard and cause a failover; with CONFIG_RT_GROUP_SCHED, give its cgroup a "
        "budget in cpu.rt_runtime_us and restart it; in a container, grant CAP_SYS_NICE; or use the profile 'wan'",
    )
    yield Finding(WARN, "guard", detail, fix)


def check_nftables() -> Finding:
    """Check that the kernel accepts the netdev rules that enforce the lease of an address.

    The rules are loaded into a separate table, in the same way as the guard tests them. Without these rules, the guard
    accepts no address at all.
    """
    if os.geteuid() != 0:
        return Finding(
            WARN,
            "nftables",
            msg("doctor.nftables_not_tested", "not tested"),
            msg("doctor.test_nftables_as_root", "run 'hasys doctor' as root to test the rules for virtual IPs"),
        )
    try:
        nft = Nft()
        try:
            has_egress_hook = check_kernel_support(nft, "hasys_doctor")
        finally:
            nft.close()
    except NftUnavailable as e:
        return Finding(
            BAD,
            "nftables",
            str(e),
            msg(
                "doctor.install_libnftables",
                "{command}; in a container, grant CAP_NET_ADMIN",
                command=install_command("libnftables1"),
            ),
        )
    except (NftError, OSError) as e:
        fix = msg(
            "doctor.enable_nf_tables",
            "use a kernel with nf_tables and its netdev, inet and arp families, and nftables 0.9.8 or later; in a "
            "container, grant CAP_NET_ADMIN",
        )
        return Finding(
            BAD,
            "nftables",
            msg("doctor.nftables_rejected", "the kernel rejects the rules for virtual IPs: {error}", error=e),
            fix,
        )
    if not has_egress_hook:
        detail = msg(
            "doctor.nftables_without_egress_hook",
            "virtual IPs work without the egress hook; virtualMAC and multicast farms do not, and the raw frames of "
            "other programs are not filtered",
        )
        return Finding(GOOD, "nftables", detail)
    return Finding(GOOD, "nftables", msg("doctor.nftables_accepted", "the kernel accepts the rules for virtual IPs"))


def check_cgroups() -> Finding:
    """Check that cgroups are usable. hasys kills processes by cgroup, which also catches stopped and forking ones."""
    mount_point = cgroup.mount_point()  # If there are several, the one that guard and agent use.
    if mount_point is None:
        # Mounting a hierarchy by hand would not help, because a systemd on cgroup v1 puts no unit into it.
        fix = msg("doctor.enable_cgroup_v2", "boot with the kernel option systemd.unified_cgroup_hierarchy=1")
        return Finding(BAD, "cgroup v2", msg("doctor.cgroup_not_mounted", "not mounted"), fix)
    check = "cgroup v1" if cgroup.is_version_1(mount_point) else "cgroup v2"
    if systemd.RUNTIME_DIR.is_dir() and not cgroup.is_used_by_systemd(mount_point):
        detail = msg(
            "doctor.cgroup_unused_by_systemd",
            "systemd does not use {path}, so a SystemdUnit cannot be fenced",
            path=mount_point,
        )
        return Finding(
            WARN,
            check,
            detail,
            msg("doctor.enable_cgroup_v2", "boot with the kernel option systemd.unified_cgroup_hierarchy=1"),
        )
    writable = os.access(mount_point, os.W_OK)
    fix = (
        ""
        if writable
        else msg("doctor.mount_cgroup_writable", "mount it read-write (containers: --privileged or --cgroupns=private)")
    )
    return Finding(
        GOOD if writable else BAD,
        check,
        (str(mount_point) if writable else msg("doctor.cgroup_read_only", "{path} is read-only", path=mount_point)),
        fix,
    )


def find_blocking_problems() -> list[str]:
    """Return one line for each problem that keeps this machine from running groups. None of them affects a witness."""
    findings = (check_kernel(), check_nftables(), check_cgroups())
    return [
        concat(finding.check, ": ", finding.detail, ": ", finding.fix) for finding in findings if finding.state == BAD
    ]


def require_supported_machine() -> None:
    """Raise :class:`Refused` with everything that this machine lacks to run groups. Only root can test that."""
    if os.geteuid() == 0 and (problems := find_blocking_problems()):
        raise Refused(
            msg(
                "doctor.unsupported_machine",
                "this machine can be a witness, but it cannot run groups, so nothing was changed:\n  {problems}",
                problems=join_texts("\n  ", problems),
            )
        )


def check_clock_synchronized() -> Finding:
    """Check that the wall clock is synchronized.

    Safety depends only on monotonic clocks. The wall clock matters for certificates, scheduled switchovers and the
    history.
    """
    state = ctypes.CDLL(None, use_errno=True).adjtimex(ctypes.create_string_buffer(_TIMEX_BYTES))
    if state not in (-1, _TIME_ERROR):
        return Finding(GOOD, "wall clock", "synchronised")
    fix = msg(
        "doctor.run_ntp",
        "run an NTP client; certificate validity and the order of events across nodes depend on the clock",
    )
    return Finding(WARN, "wall clock", msg("doctor.clock_sync_unknown", "not known to be synchronised"), fix)


def check_nonlocal_bind() -> Finding:
    """Warn if a program that runs on every node may be unable to bind a virtual address that another node holds."""
    check = "ip_nonlocal_bind"
    if read_value(_NONLOCAL_BIND) == "1":
        return Finding(
            GOOD, check, msg("doctor.nonlocal_bind_on", "on: programs can bind to an address that another node holds")
        )
    unmanaged = [name for name in _LISTENER_PROGRAMS if is_program_running(name, in_groups=False)]
    if not unmanaged:
        return Finding(
            GOOD,
            check,
            msg("doctor.nonlocal_bind_off", "off: a program can bind to a virtual IP only on the node that holds it"),
        )
    fix = msg(
        "doctor.enable_nonlocal_bind",
        "if the program must bind to a virtual IP on every node, set 'net.ipv4.ip_nonlocal_bind = 1' in a "
        "file in /etc/sysctl.d (IPv6: net.ipv6.ip_nonlocal_bind) and run sysctl --system; or make it "
        "listen on 0.0.0.0",
    )
    return Finding(
        WARN,
        check,
        msg(
            "doctor.nonlocal_bind_needed",
            "off, and {names} runs on this machine outside any group",
            names=", ".join(unmanaged),
        ),
        fix,
    )


def check_certificate(check: str, path: Path) -> Finding:
    """Check that a certificate is readable, valid, and not about to expire."""
    try:
        period = read_validity(path)
    except ConfigRefused as error:
        return Finding(
            BAD,
            check,
            str(error),
            msg(
                "doctor.restore_member_directory", "copy the directory that 'hasys init' created to this machine again"
            ),
        )
    if is_clock_behind(path):
        return Finding(
            BAD,
            check,
            wrong_clock_message(path),
            msg("doctor.set_clock", "set the clock (timedatectl), and run an NTP client"),
        )
    remaining_days = days_left(period)
    fix = (
        msg(
            "doctor.renew_certificate",
            "run 'hasys cluster cert renew {path} --ca DIR', or check whether the clock is ahead",
            path=shell_word(path.parent),
        )
        if remaining_days < _EXPIRY_WARNING_DAYS
        else ""
    )
    state = BAD if remaining_days < 0 else WARN if fix else GOOD
    return Finding(
        state,
        check,
        msg("doctor.certificate_expired", "expired {days} days ago", days=-remaining_days)
        if remaining_days < 0
        else msg("doctor.certificate_valid", "valid for {days} days", days=remaining_days),
        fix,
    )


def check_fuse(*, needed: bool) -> Finding:
    """Check access to FUSE, through which replicated directories are mounted.

    ``needed`` means that this node has some.
    """
    if os.access("/dev/fuse", os.R_OK | os.W_OK):
        return Finding(
            GOOD, "FUSE", msg("doctor.fuse_available", "/dev/fuse is available: directories can be replicated")
        )
    detail = msg("doctor.fuse_unavailable", "cannot open /dev/fuse: directories cannot be replicated")
    return Finding(
        BAD if needed else WARN,
        "FUSE",
        detail,
        msg("doctor.enable_fuse", "modprobe fuse; in a container, add the device /dev/fuse"),
    )


def warn_about_auto_restart(node: str) -> Finding:
    detail = msg("doctor.no_auto_restart", "a process of hasys that crashes or is fenced stays down")
    fix = msg("doctor.enable_auto_restart", t"run 'hasys config set {node} autoRestart=true'")
    return Finding(WARN, "autoRestart", detail, fix)


def check_node_addresses_present(config: NodeConfig) -> Finding:
    """Check that this machine has all addresses that node.yaml lists for it."""
    local = filter_local_addresses(config.me.addresses)
    missing = [address for address in config.me.addresses if address not in local]
    if not missing:
        return Finding(GOOD, "addresses", ", ".join(config.me.addresses))
    if len(missing) == len(config.me.addresses):
        return Finding(
            BAD,
            "addresses",
            msg("doctor.no_local_address", "none is configured on this machine"),
            describe_wrong_machine(config),
        )
    fix = msg(
        "doctor.add_address",
        "add the address to its interface, or run 'hasys doctor' on the machine that this directory belongs to",
    )
    return Finding(
        BAD,
        "addresses",
        msg("doctor.addresses_missing", "not configured on this machine: {names}", names=", ".join(missing)),
        fix,
    )


def check_ports_available(config: NodeConfig) -> Finding:
    """Check that the API and Raft ports are free or are used by this node itself."""
    if RoleLock(config.run_dir, "store" if config.me.has_store else "agent").is_held():
        return Finding(GOOD, "ports", msg("doctor.ports_used_by_node", "in use by this running node"))
    in_use = [
        endpoint(address, port)
        for address in config.me.addresses
        for port in (config.me.api_port, config.me.raft_port)
        if is_port_in_use(address, port)
    ]
    if not in_use:
        return Finding(
            GOOD,
            "ports",
            msg("doctor.ports_free", t"{config.me.api_port} and {config.me.raft_port} are free"),
        )
    fix = msg(
        "doctor.free_ports", "stop the program that uses the port (ss -ltnp), or specify ADDR:PORT in 'hasys init'"
    )
    return Finding(
        BAD, "ports", msg("doctor.ports_in_use", "{names} in use by another program", names=", ".join(in_use)), fix
    )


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
    detail = msg(
        "doctor.fsync_latency",
        "median {median}, worst {worst} in {path}",
        median=format_seconds(round(statistics.median(latencies), 5)),
        worst=format_seconds(round(max(latencies), 5)),
        path=directory,
    )
    if max(latencies) <= limit:
        return Finding(GOOD, "durable writes", detail)
    fix = msg(
        "doctor.fsync_too_slow",
        "slower than the {limit} that the timing settings assume; use a faster disk, or the profile 'wan'",
        limit=format_seconds(limit),
    )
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
        fix = msg(
            "doctor.configure_arbiter",
            "configure the same disk on both nodes with 'hasys cluster policy set arbiter --arbiter PATH'; "
            "a new one must contain 128 KiB of zeros",
        )
        return Finding(BAD, check, str(e), fix)
    latency = time.monotonic() - started
    writers = join_texts(
        ", ",
        (
            (
                msg("doctor.arbiter_written", t"{node} has written")
                if block
                else msg("doctor.arbiter_not_written", t"{node} has not written yet")
            )
            for node, block in blocks.items()
        ),
    )
    detail = msg(
        "doctor.arbiter_latency",
        "{path} responds in {latency}; {writers}",
        path=slot.path,
        latency=format_seconds(round(latency, 4)),
        writers=writers,
    )
    if latency > lock_lifetime / 10:
        return Finding(
            WARN,
            check,
            detail,
            msg(
                "doctor.arbiter_slow",
                "the disk is slow; a lock expires if it is not renewed within {lifetime}",
                lifetime=format_seconds(lock_lifetime),
            ),
        )
    return Finding(GOOD, check, detail)


def is_program_running(program: str, *, in_groups: bool = True) -> bool:
    """Return whether a process with this program name is running.

    The process list is read directly, so the check also works without systemd. With ``in_groups``, processes that hasys
    runs count as well. They are recognized by "hasys" in the name of their cgroup or slice.
    """
    return any(
        read_value(process / "comm") == program[:15] and (in_groups or "hasys" not in read_value(process / "cgroup"))
        for process in _PROC_DIR.glob("[0-9]*")
    )
