"""The checks of ``hasys doctor``: each looks at one thing and says how to mend it. None changes anything."""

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

from hasys import cgroup
from hasys.cli import surroundings, systemd
from hasys.cli.home import present, stranger
from hasys.config import NodeConfig, Watchdog, endpoint
from hasys.guard.arbiter import File, Seat
from hasys.guard.gate import try_rules
from hasys.guard.nft import Nft, NftError, NftMissing
from hasys.model.errors import ConfigRefused, Refused
from hasys.model.timing import show
from hasys.procfs import text
from hasys.validity import clock_is_behind, days_left, validity, wrong_clock

GOOD, WARN, BAD = "ok", "look", "bad"

_EGRESS_HOOK = (5, 16)
"""First Linux version whose netdev tables have an egress hook; a distribution may have it in an older one."""
_CGROUP_KILL = (5, 14)
"""First Linux version with cgroup.kill."""
_TIMEX_BYTES = 512
"""Room for ``struct timex`` (208 bytes on 64-bit Linux); all zero it only asks."""
_TIME_ERROR = 5
"""Answer of adjtimex(2): the clock is not synchronised."""
_WATCHDOGS = Path("/sys/class/watchdog")
_PROCESSES = Path("/proc")
_NONLOCAL_BIND = Path("/proc/sys/net/ipv4/ip_nonlocal_bind")
_LISTENERS = ("haproxy", "nginx", "envoy", "squid", "traefik", "varnishd", "named", "unbound", "pgbouncer")
"""Programs that often run on every node and listen at the virtual address."""
_SOON_DAYS = 60
_SYNCS = 20


@dataclass(frozen=True, slots=True)
class Finding:
    """The outcome of one check."""

    state: str
    check: str
    found: str
    mend: str = ""


def root() -> Finding:
    """Nodes need root: addresses, cgroups, nftables."""
    if os.geteuid() == 0:
        return Finding(GOOD, "root", "yes")
    return Finding(BAD, "root", f"user {os.geteuid()}", "run nodes as root (a witness and clients do not need it)")


def python() -> Finding:
    """An older one does not get this far."""
    found, tested = f"{platform.python_version()} ({sys.executable})", surroundings.tested_pythons()
    if not tested or f"{sys.version_info.major}.{sys.version_info.minor}" in tested:
        return Finding(GOOD, "python", found)
    oldest, newest = tested[0], tested[-1]
    return Finding(WARN, "python", found, f"hasys was not tested with it: better use Python {oldest} to {newest}")


def libraries() -> Finding:
    """pip says so once, when it installs something else; a copied folder never does."""
    untested = [library for library in surroundings.libraries() if not library.is_tested]
    if not untested:
        return Finding(GOOD, "libraries", "each in a version that was tested")
    found = ", ".join(f"{library.name} {library.found or 'missing'}" for library in untested)
    wanted = " ".join(f"'{library.name}{library.tested}'" for library in untested)
    return Finding(WARN, "libraries", f"{found}: not tested", f"{sys.executable} -m pip install {wanted}")


def watchdog(settings: Watchdog) -> Finding:
    """Opening the device would arm it: this looks at what the kernel shows. Whether the guard has armed it is told by
    ``hasys status``."""
    there = settings.device.is_char_device()
    name = "watchdog0" if settings.device.name == "watchdog" else settings.device.name
    kind = text(_WATCHDOGS / name / "identity") or "a watchdog"
    if settings.mode == "off":
        mend = "" if not there else "write 'watchdog: auto' into node.yaml: it resets a node whose guard hangs"
        return Finding(
            WARN if there else GOOD, "watchdog", "off" + (f"; this machine has {kind}" if there else ""), mend
        )
    if not there:
        bad = settings.mode == "required"
        if settings.driver:
            return Finding(GOOD, "watchdog", f"{settings.mode}: the guard loads {settings.driver} when it starts")
        mend = (
            "name its driver (as for modprobe: iTCO_wdt, sp5100_tco, i6300esb, or softdog), and the guard loads it: "
            f"watchdog: {{mode: {settings.mode}, driver: softdog}}; or write 'watchdog: off'"
        )
        return Finding(BAD if bad else WARN, "watchdog", f"{settings.mode}, and there is no {settings.device}", mend)
    if text(_WATCHDOGS / name / "nowayout") == "1":
        mend = "an orderly stop of the node would end in a reset: load the driver with nowayout=0"
        return Finding(WARN, "watchdog", f"{kind} at {settings.device} cannot be stopped", mend)
    holders = _holders(settings.device) if (_WATCHDOGS / name).exists() else []
    if holders and not any(holder.startswith(("hasys", "python")) for holder in holders):  # our guard, and who keeps it
        mend = "only one program can have it: stop that one (systemd: RuntimeWatchdogSec= in system.conf)"
        found = f"{', '.join(holders)} has {settings.device}"
        return Finding(BAD if settings.mode == "required" else WARN, "watchdog", found, mend)
    return Finding(GOOD, "watchdog", f"{settings.mode}: {kind} at {settings.device}, {settings.timeout} s")


def _holders(device: Path) -> list[str]:
    """Programs that have it open, as ``NAME (process 1)``."""
    numbers = {d.stat().st_rdev for d in (device, Path("/dev/watchdog0")) if d.is_char_device()}
    found = set()
    for descriptor in Path("/proc").glob("[0-9]*/fd/*"):
        with contextlib.suppress(OSError):
            if descriptor.stat().st_rdev in numbers:
                process = descriptor.parents[1]
                found.add(f"{(process / 'comm').read_text().strip()} (process {process.name})")
    return sorted(found)


def kernel() -> Finding:
    """Both hooks of the netdev family, and cgroup.kill."""
    release = platform.release()
    version = tuple(int(part) for part in re.findall(r"\d+", release)[:2])
    if version >= _EGRESS_HOOK:
        return Finding(GOOD, "kernel", f"Linux {release}")
    if version >= _CGROUP_KILL:
        mend = "no virtual IP works without it: see what 'nftables' says, some distributions have it in older kernels"
        return Finding(WARN, "kernel", f"Linux {release}: no egress hook", mend)
    return Finding(BAD, "kernel", f"Linux {release}: no cgroup.kill", "use Linux 5.16 or newer")


def nftables() -> Finding:
    """The kernel holds the lease of an address by rules of the netdev family: tried here as the guard tries them, in a
    table of their own. Without them it takes no address at all."""
    if os.geteuid() != 0:
        return Finding(WARN, "nftables", "not tried", "run the doctor as root to try the rules of virtual IPs")
    try:
        nft = Nft()
        try:
            try_rules(nft, "hasys_doctor")
        finally:
            nft.close()
    except NftMissing as e:
        return Finding(BAD, "nftables", str(e), "apt-get install libnftables1; in a container, give CAP_NET_ADMIN")
    except (NftError, OSError) as e:
        mend = "use Linux 5.16 or newer, with nf_tables and its netdev family; in a container, give CAP_NET_ADMIN"
        return Finding(BAD, "nftables", f"the kernel refuses the rules of virtual IPs: {e}", mend)
    return Finding(GOOD, "nftables", "the kernel takes the rules of virtual IPs")


def cgroups() -> Finding:
    """Processes are stopped by cgroup, also stopped and forking ones."""
    found = cgroup.mount()  # the one that guard and agent use, should there be several
    if found is None:
        # Mounting a hierarchy by hand would not help: a systemd on cgroup v1 puts no unit into it.
        mend = "boot with the kernel option systemd.unified_cgroup_hierarchy=1"
        return Finding(BAD, "cgroup v2", "not mounted", mend)
    if systemd.BOOTED.is_dir() and not (found / "init.scope").is_dir():
        unused = f"systemd does not use {found}, so a SystemdUnit cannot be fenced"
        return Finding(WARN, "cgroup v2", unused, "boot with the kernel option systemd.unified_cgroup_hierarchy=1")
    writable = os.access(found, os.W_OK)
    mend = "" if writable else "mount it read-write (containers: --privileged or --cgroupns=private)"
    return Finding(GOOD if writable else BAD, "cgroup v2", f"{found}{'' if writable else ' is read-only'}", mend)


def obstacles() -> list[str]:
    """What keeps this machine from running groups, in a line each; a witness needs none of it."""
    found = (kernel(), nftables(), cgroups())
    return [f"{one.check}: {one.found}: {one.mend}" for one in found if one.state == BAD]


def clock() -> Finding:
    """Safety uses monotonic clocks alone; the wall clock matters for certificates, planned moves and the history."""
    state = ctypes.CDLL(None, use_errno=True).adjtimex(ctypes.create_string_buffer(_TIMEX_BYTES))
    if state not in (-1, _TIME_ERROR):
        return Finding(GOOD, "wall clock", "synchronised")
    mend = "run an NTP client: certificates have dates, and histories of several nodes should read well"
    return Finding(WARN, "wall clock", "not known to be synchronised", mend)


def binding() -> Finding:
    """Who runs on every node cannot listen at a virtual address where that is not, unless the kernel allows it."""
    check = "ip_nonlocal_bind"
    if text(_NONLOCAL_BIND) == "1":
        return Finding(GOOD, check, "on: programs may listen at an address that another node has")
    own = [name for name in _LISTENERS if _active(name, in_groups=False)]
    if not own:
        return Finding(GOOD, check, "off: a program can listen at a virtual address only where that is")
    mend = (
        "if it is to listen at a virtual address on every node: 'net.ipv4.ip_nonlocal_bind = 1' in a file below "
        "/etc/sysctl.d (IPv6: net.ipv6.ip_nonlocal_bind), then sysctl --system; or let it listen at 0.0.0.0"
    )
    return Finding(WARN, check, f"off, and {', '.join(own)} runs here outside of any group", mend)


def network_managers() -> Iterable[Finding]:
    """Managers of interfaces that may take a virtual IP away behind hasys."""
    if _active("systemd-networkd"):
        text = "\n".join(_texts("/etc/systemd/networkd.conf", "/etc/systemd/networkd.conf.d"))
        if re.search(r"(?mi)^\s*ManageForeignRoutes\s*=\s*(no|false|0)", text):
            yield Finding(GOOD, "systemd-networkd", "leaves foreign routes alone")
        else:
            mend = (
                "it drops foreign addresses and routes when it restarts: in /etc/systemd/networkd.conf set "
                "[Network] ManageForeignRoutes=no, and KeepConfiguration=yes in the interfaces' .network files"
            )
            yield Finding(WARN, "systemd-networkd", "manages the network", mend)
    if _active("NetworkManager"):
        mend = "it may reset addresses when a profile is activated again: set the service interface to unmanaged"
        yield Finding(WARN, "NetworkManager", "manages the network", mend)


def certificate(check: str, path: Path) -> Finding:
    """Readable, and valid for a while."""
    try:
        valid = validity(path)
    except ConfigRefused as fault:
        return Finding(BAD, check, str(fault), "copy the folder that 'hasys init' wrote again")
    if clock_is_behind(path):
        return Finding(BAD, check, wrong_clock(path), "set the clock (timedatectl), and run an NTP client")
    left = days_left(valid)
    mend = f"hasys cert renew {path.parent} --ca DIR; or is the clock ahead?" if left < _SOON_DAYS else ""
    state = BAD if left < 0 else WARN if mend else GOOD
    return Finding(state, check, f"expired {-left} days ago" if left < 0 else f"valid for {left} days", mend)


def fuse(*, needed: bool) -> Finding:
    """What replicated directories are mounted by. ``needed``: this node has some."""
    if os.access("/dev/fuse", os.R_OK | os.W_OK):
        return Finding(GOOD, "FUSE", "/dev/fuse is there: directories can be replicated")
    found = "/dev/fuse cannot be opened: no directory can be replicated"
    return Finding(
        BAD if needed else WARN, "FUSE", found, "modprobe fuse; in a container, give it the device /dev/fuse"
    )


def addresses(config: NodeConfig) -> Finding:
    """This machine has the addresses that node.yaml gives it."""
    here = present(config.me.addresses)
    missing = [address for address in config.me.addresses if address not in here]
    if not missing:
        return Finding(GOOD, "addresses", ", ".join(config.me.addresses))
    if len(missing) == len(config.me.addresses):
        return Finding(BAD, "addresses", "none is on this machine", stranger(config))
    mend = "set the address on its interface, or run the doctor on the machine that this folder is for"
    return Finding(BAD, "addresses", f"{', '.join(missing)} not on this machine", mend)


def ports(config: NodeConfig) -> Finding:
    """The API and consensus ports are free, or this node uses them itself."""
    from hasys.processes import RoleLock

    if RoleLock(config.run_dir, "store").held():
        return Finding(GOOD, "ports", "in use by this node, which runs")
    taken = [
        endpoint(address, port)
        for address in config.me.addresses
        for port in (config.me.api_port, config.me.raft_port)
        if port_taken(address, port)
    ]
    if not taken:
        return Finding(GOOD, "ports", f"{config.me.api_port} and {config.me.raft_port} are free")
    mend = "stop what uses it (ss -ltnp), or choose ADDR:PORT at 'hasys init'"
    return Finding(BAD, "ports", f"{', '.join(taken)} in use by another program", mend)


def disk(folder: Path, bound: float) -> Finding:
    """How long the disk takes to make a small write durable; every acknowledged change waits for that."""
    times = []
    with tempfile.TemporaryFile(dir=folder) as file:
        for _ in range(_SYNCS):
            begun = time.monotonic()
            file.write(b"x" * 512)
            file.flush()
            os.fsync(file.fileno())
            times.append(time.monotonic() - begun)
    found = f"median {show(round(statistics.median(times), 5))}, worst {show(round(max(times), 5))} at {folder}"
    if max(times) <= bound:
        return Finding(GOOD, "durable writes", found)
    mend = f"slower than {show(bound)}, which the timings count with: use a faster disk, or the profile 'wan'"
    return Finding(WARN, "durable writes", found, mend)


def arbiter(seat: Seat, life: float) -> Finding:
    """The disk that decides between two nodes: it can be read, it is ours or empty, and it answers in time. Whether the
    other node sees the same one, only both together know: their guards look for each other's block."""
    check, begun = "arbiter's disk", time.monotonic()
    try:
        file = File(seat)
        try:
            blocks = {node: file.read(node) for node in (seat.node, seat.other)}
        finally:
            file.close()
    except (OSError, Refused) as e:
        mend = "give both nodes the same disk (node.yaml: arbiter), 128 KiB of zeros when it is new"
        return Finding(BAD, check, str(e), mend)
    took = time.monotonic() - begun
    seen = ", ".join(f"{node} {'has written' if block else 'has not written yet'}" for node, block in blocks.items())
    found = f"{seat.path} answers in {show(round(took, 4))}; {seen}"
    if took > life / 10:
        return Finding(WARN, check, found, f"slow: a lock that is not renewed for {show(life)} is lost")
    return Finding(GOOD, check, found)


def port_taken(address: str, port: int) -> bool:
    """Does another program listen there?"""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((address, port))
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def _active(program: str, *, in_groups: bool = True) -> bool:
    """Does it run? Without systemd there is none of its managers to look for. ``in_groups``: what hasys runs counts
    too; its cgroups and slices have its name."""
    return any(
        text(process / "comm") == program[:15] and (in_groups or "hasys" not in text(process / "cgroup"))
        for process in _PROCESSES.glob("[0-9]*")
    )


def _texts(*places: str) -> Iterable[str]:
    for place in map(Path, places):
        files = sorted(place.glob("*.conf")) if place.is_dir() else [place]
        for file in files:
            if file.is_file():
                yield file.read_text("utf-8", "replace")
