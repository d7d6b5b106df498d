"""A lab machine: network, PID, mount, UTS, IPC and cgroup namespaces around an init process.

``power_off`` simulates a power cut. The carrier drops, all processes die at once, and the network namespace is
discarded with its addresses, nftables rules and neighbors. Only the disk directory remains. ``power_on`` boots from the
same disk with everything else new.
"""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import IO

from hasys.lab.registry import Record, kill_cgroup
from hasys.lab.shell import LabError, in_netns, run, until
from hasys.lab.switch import NETWORKS, Direction, Switch, port_name
from hasys.linux import cgroup, procfs

_INIT_SCRIPT = """
set -e
name=$1 mode=$2 log=$3 devices=$4; shift 4
hostname "$name"
for pair in $devices; do mount --bind "${pair%:*}" "${pair#*:}"; done
umount -R -l /sys /run 2>/dev/null || true
mount -t sysfs sysfs /sys
[ ! -d /sys/class/dmi ] || mount -t tmpfs tmpfs /sys/class/dmi  # The host's firmware is not the machine's.
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs /run
echo "$name" > /run/hostname
[ ! -e /etc/hostname ] || mount --bind /run/hostname /etc/hostname
mount --make-rshared /  # systemd does this on a server, but not in a container.
echo booted
exec >> "$log" 2>&1
set +e
[ "$mode" != pid1 ] || exec "$@"
while [ $# -gt 0 ] && [ ! -e /run/halt ]; do "$@"; sleep 0.2; done
while :; do sleep 3600; done
"""
"""PID 1 of a machine. It mounts a private /sys, /run and cgroup tree, then runs the boot command and restarts it as
systemd would.
"""

_SYSCTL = {
    "net/ipv6/conf/all/accept_dad": "0",
    "net/ipv6/conf/default/accept_dad": "0",
    "net/ipv6/conf/default/router_solicitations": "0",
}
"""Makes the machines' own IPv6 addresses usable at once.

The software under test must handle the addresses that it adds.
"""


@dataclass(frozen=True, slots=True)
class Spec:
    """The configuration of a machine."""

    name: str
    host: int
    """The last part of each of its addresses: 10.77.0.<host>, 10.78.0.<host>, fd77::<host> and fd78::<host>."""
    networks: int = len(NETWORKS)
    boot: tuple[str, ...] = ()
    """The command that runs at boot. It is restarted 0.2 s after it exits, unless the machine is shutting down."""
    pid1: bool = False
    """Whether the boot command itself is PID 1, so that the machine stops when the command exits."""


@dataclass(slots=True)
class Usage:
    """The resource usage of a machine: CPU seconds so far, and currently resident bytes summed over its processes."""

    cpu: float
    resident: int
    proportional: int
    """The proportional set size (PSS) in bytes, in which shared pages count only once."""


@dataclass
class Machine:
    """A handle for one machine of a lab. :class:`hasys.lab.lab.Lab` creates it."""

    spec: Spec
    record: Record
    switch: Switch
    devices: dict[str, str] = field(default_factory=dict, init=False)
    """The device or directory that this machine has at a path that several machines use, by that path."""
    struck: list[float] = field(default_factory=list, init=False)
    """The times at which the machine's guard was killed or frozen. No guarantee applies to what was running then."""
    _unshare: subprocess.Popen[bytes] | None = field(default=None, init=False)
    _init_pid: int = field(default=0, init=False)
    _children: list[subprocess.Popen[bytes]] = field(default_factory=list, init=False)

    @property
    def name(self) -> str:
        return self.spec.name

    @property
    def netns(self) -> str:
        return self.record.netns(self.name)

    @property
    def cgroup(self) -> Path:
        return self.record.cgroup / self.name

    @property
    def disk(self) -> Path:
        """The directory that survives a power loss. It has the same path inside and outside the machine."""
        return self.record.data / self.name

    @property
    def log(self) -> Path:
        """The file with the output of the boot command."""
        return self.record.data / f"{self.name}.log"

    @property
    def ports(self) -> list[str]:
        return [port_name(self.name, n) for n in range(self.spec.networks)]

    @property
    def on(self) -> bool:
        unshare = self._unshare  # another thread may power off meanwhile
        return unshare is not None and unshare.poll() is None

    def address(self, network: int = 0) -> str:
        return f"10.{77 + network}.0.{self.spec.host}"

    def address6(self, network: int = 0) -> str:
        return f"fd{77 + network}::{self.spec.host}"

    def mac(self, network: int = 0) -> str:
        lab = int(self.record.id, 16)
        return f"02:68:{lab >> 8:02x}:{lab & 255:02x}:{self.spec.host:02x}:{network:02x}"

    # ------------------------------------------------------------------ power

    def power_on(self) -> None:
        """Boot with new namespaces and the same disk.

        Returns once init runs, which may be before its software is ready.
        """
        if self.on:
            raise LabError(f"{self.name} is already on")
        self.disk.mkdir(exist_ok=True)
        self.cgroup.mkdir()
        self._set_up_network()
        mode = "pid1" if self.spec.pid1 else "init"
        with self.log.open("ab") as log:
            self._unshare = self._popen(
                ["nsenter", f"--net=/run/netns/{self.netns}", "unshare", "--fork", "--kill-child", "--pid", "--mount",
                 "--uts", "--ipc", "--cgroup", "--mount-proc", "--propagation", "slave",
                 "sh", "-c", _INIT_SCRIPT, "init", self.name, mode,
                 str(self.log), " ".join(f"{source}:{path}" for path, source in self.devices.items() if source != path),
                 *self.spec.boot],
                output=subprocess.PIPE, errors=log,
            )  # fmt: skip
            assert self._unshare.stdout
            with self._unshare.stdout as booted:
                ready = booted.readline()
            if not ready:
                raise LabError(f"{self.name} did not boot: {self.tail(5)}")
        self._init_pid = _only_child(self._unshare.pid)

    def power_off(self) -> None:
        """Cut the power: freeze the machine, take its links down, kill it, and discard its network namespace."""
        if self._unshare is None:
            raise LabError(f"{self.name} is already off")
        # A machine without power neither sees its links go down nor closes its connections.
        cgroup.freeze(str(self.cgroup))
        self.switch.carrier(self.ports, up=False)
        self._halt()
        self.switch.disconnect(self.ports)
        run("ip", "netns", "del", self.netns)

    def _halt(self) -> None:
        kill_cgroup(self.cgroup)
        self.reap()

    def shutdown(self, role: str, timeout: float = 30.0) -> None:
        """Shut down gracefully: send SIGTERM to the processes of ``role``, wait for them to exit, then power off.

        ``timeout`` is in seconds.
        """
        (self.root / "run/halt").touch()
        pids = self.kill(role, signal.SIGTERM)
        until(lambda: not any(Path(f"/proc/{pid}").exists() for pid in pids), timeout, f"{role} of {self.name} to exit")
        self.power_off()

    def reap(self) -> None:
        """Collect the exit statuses of the processes of a machine that has stopped."""
        for child in (self._unshare, *self._children):
            if child is not None:
                child.wait()
        self._unshare = None
        self._children.clear()

    def _set_up_network(self) -> None:
        run("ip", "netns", "add", self.netns)
        in_netns(self.netns, self._apply_sysctl)
        lines = ["link set lo up"]
        for n in range(self.spec.networks):
            self.switch.connect(self.name, n, self.netns, self.mac(n))
            lines += [
                f"link set eth{n} up",
                f"addr add {self.address(n)}/24 dev eth{n}",
                f"addr add {self.address6(n)}/64 dev eth{n} nodad",
            ]
        run("ip", "-n", self.netns, "-batch", "-", feed="\n".join(lines) + "\n")

    def _apply_sysctl(self) -> None:
        for key, value in _SYSCTL.items():
            Path("/proc/sys", key).write_text(value)

    # -------------------------------------------------------------- processes

    @property
    def init(self) -> int:
        """The host pid of the machine's PID 1."""
        return self._init_pid

    @property
    def root(self) -> Path:
        """The machine's root directory as seen from the host."""
        return Path(f"/proc/{self._init_pid}/root")

    def command(self, *argv: str) -> list[str]:
        """Return the command line that runs ``argv`` inside the machine, for a user or for ``Popen``."""
        return ["nsenter", "-t", str(self._init_pid), "--all", "--", *argv]

    def run(self, *argv: str, feed: str | None = None, timeout: float = 30.0) -> str:
        """Run a program inside the machine with ``feed`` as its input, and return its output.

        Raises :class:`LabError`.
        """
        return run(*self._in_cgroup(self.command(*argv)), feed=feed, timeout=timeout)

    def spawn(
        self, *argv: str, output: int = subprocess.DEVNULL, pass_fds: tuple[int, ...] = ()
    ) -> subprocess.Popen[bytes]:
        """Start a program inside the machine. It runs until it exits, is killed, or the machine powers off."""
        child = self._popen(self.command(*argv), output, pass_fds=pass_fds)
        self._children = [c for c in self._children if c.poll() is None] + [child]
        return child

    def processes(self, role: str | None = None) -> list[int]:
        """Return the host pids of the machine's processes that match ``role``.

        ``role`` is a hasys role (``node``, ``store``, ``guard``, ``agent`` or ``witness``), a program name, an argument
        in the command line, or the start of a title that a daemon gave itself (``nginx: master``). None selects all
        processes except PID 1 and the lab's helpers.

        A matching program counts only once. Its children have the same command line between fork and exec and are
        omitted.
        """
        argv_by_pid = self._find_processes(role)
        if role is None:
            return list(argv_by_pid)
        return [
            pid
            for pid, argv in argv_by_pid.items()
            if (stat := procfs.stat(pid)) and argv_by_pid.get(stat.parent) != argv
        ]

    def _find_processes(self, role: str | None) -> dict[int, list[str]]:
        matches = _role_matcher(role)
        argv_by_pid = {
            pid: _read_argv(pid)
            for pid in cgroup.processes(self.cgroup)
            if pid != self._init_pid and _is_inside_machine(pid)
        }
        return {pid: argv for pid, argv in argv_by_pid.items() if matches(argv)}

    def kill(self, role: str, signum: int = signal.SIGKILL) -> list[int]:
        """Signal every process of a role and return their host pids. Raises :class:`LabError` if there is none."""
        pids = list(self._find_processes(role))
        if not pids:
            raise LabError(f"{self.name} has no {role} process")
        self._send_signal(pids, signum)
        return pids

    def kill_all(self, *words: str) -> None:
        """Send SIGKILL to every process except PID 1 whose command line contains all ``words``. There may be none."""
        self._send_signal([pid for pid in self.processes() if set(words) <= set(_read_argv(pid))], signal.SIGKILL)

    def freeze(self, *roles: str) -> list[int]:
        """Send SIGSTOP to the processes of ``roles`` (default: all of hasys), and return the pids for :meth:`thaw`."""
        pids = [pid for role in roles or ("hasys",) for pid in self._find_processes(role)]
        if not pids:
            raise LabError(f"{self.name} has no {' or '.join(roles) or 'hasys'} process")
        self._send_signal(pids, signal.SIGSTOP)
        return pids

    def _send_signal(self, pids: Sequence[int], signum: int) -> None:
        if any(_is_hasys(_read_argv(pid), "guard") for pid in pids):
            self.struck.append(time.monotonic())
        for pid in pids:
            with suppress(ProcessLookupError):  # one exit can cause the next
                os.kill(pid, signum)

    @staticmethod
    def thaw(pids: Iterable[int]) -> None:
        """Send SIGCONT to the processes that :meth:`freeze` stopped, skipping those that have died, for example by
        fencing.
        """
        for pid in pids:
            try:
                os.kill(pid, signal.SIGCONT)
            except ProcessLookupError:
                continue

    def usage(self) -> Usage:
        """Return the resource usage of the machine, excluding the memory of its init.

        Two readings give the CPU load.
        """
        cpu = re.search(r"usage_usec (\d+)", (self.cgroup / "cpu.stat").read_text())
        if cpu is None:
            raise LabError(f"{self.cgroup}: no usage_usec in cpu.stat")
        memory = [_read_memory(pid) for pid in self.processes()]
        return Usage(int(cpu[1]) / 1e6, sum(r for r, _ in memory), sum(p for _, p in memory))

    def tail(self, lines: int = 20) -> str:
        """Return the last ``lines`` lines of the machine's log."""
        text = self.log.read_text(errors="replace") if self.log.exists() else ""
        return "\n".join(text.splitlines()[-lines:])

    # ----------------------------------------------------------------- faults

    def cable(self, plugged: bool, networks: Sequence[int] | None = None) -> None:
        """Plug in or unplug the cables of ``networks`` (default: all)."""
        self.switch.carrier(self._select_ports(networks), up=plugged)

    def drop(self, direction: Direction = Direction.BOTH, networks: Sequence[int] | None = None) -> None:
        """Silently drop the machine's frames until :meth:`Switch.heal` is called."""
        self.switch.drop(self._select_ports(networks), direction)

    def _select_ports(self, networks: Sequence[int] | None) -> list[str]:
        return self.ports if networks is None else [port_name(self.name, n) for n in networks]

    # --------------------------------------------------------------- helpers

    def _in_cgroup(self, argv: Sequence[str]) -> list[str]:
        """Wrap ``argv`` to run in the machine's cgroup, so that everything it starts dies with the machine."""
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.cgroup / "cgroup.procs"), *argv]

    def _popen(
        self,
        argv: Sequence[str],
        output: int = subprocess.DEVNULL,
        errors: IO[bytes] | int = subprocess.DEVNULL,
        pass_fds: tuple[int, ...] = (),
    ) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            self._in_cgroup(argv), stdin=subprocess.DEVNULL, stdout=output, stderr=errors, pass_fds=pass_fds,
            start_new_session=True,
        )  # fmt: skip


_HASYS_ROLES = ("node", "store", "guard", "agent", "witness")


def _role_matcher(role: str | None) -> Callable[[list[str]], bool]:
    if role is None:
        return lambda argv: True
    if role == "hasys":
        return lambda argv: any(_is_hasys(argv, r) for r in _HASYS_ROLES)
    if role in _HASYS_ROLES:
        return lambda argv: _is_hasys(argv, role)
    if " " in role:
        return lambda argv: bool(argv) and argv[0].startswith(role)
    return lambda argv: bool(argv) and (Path(argv[0]).name == role or role in argv)


def _is_hasys(argv: list[str], role: str) -> bool:
    """Return whether ``argv`` is ``hasys <role> run ...``, however Python was invoked."""
    return any(a == role and b == "run" for a, b in pairwise(argv)) and "hasys" in " ".join(argv)


def _read_argv(pid: int) -> list[str]:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().decode(errors="replace").split("\0")[:-1]
    except OSError:
        return []


def _is_inside_machine(pid: int) -> bool:
    """Return whether a process is in a nested PID namespace, unlike the lab's helpers (nsenter, unshare)."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return False
    match = re.search(r"^NSpid:\s*(.*)$", status, re.MULTILINE)
    return match is not None and len(match[1].split()) > len(_own_namespace_pids())


def _own_namespace_pids() -> list[str]:
    match = re.search(r"^NSpid:\s*(.*)$", Path("/proc/self/status").read_text(), re.MULTILINE)
    return match[1].split() if match else []


def _read_memory(pid: int) -> tuple[int, int]:
    """Return the RSS and PSS of a process in bytes, or zeros if it has just exited."""
    try:
        text = Path(f"/proc/{pid}/smaps_rollup").read_text()
    except OSError:
        return 0, 0
    kib = {k: int(v) for k, v in re.findall(r"^(Rss|Pss):\s+(\d+) kB", text, re.MULTILINE)}
    return kib.get("Rss", 0) * 1024, kib.get("Pss", 0) * 1024


def _only_child(pid: int) -> int:
    return int(Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])
