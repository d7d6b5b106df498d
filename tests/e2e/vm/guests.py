"""Two virtual machines that run hasys, a witness on the host, and an observer that probes the address.

Without KVM, QEMU emulates the guests. It then uses entire CPUs, and the guests are about ten times slower than the
host. The cluster therefore uses the ``wan`` profile, the tests have generous bounds, and the witness, the client and
the observer run on the host. The guests, the witness and the observer share a bridge in a network namespace of this
process.
"""

import asyncio
import ctypes
import ipaddress
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from compileall import compile_dir
from functools import cache, cached_property
from pathlib import Path
from typing import Any

from hasys.lab.cluster import hasys_command
from hasys.lab.frames import ARP_TAGS, Asker
from hasys.lab.shell import run, until
from tests import ROOT
from tests.e2e.vm import uml, uml_nftables
from tests.e2e.vm.steps import SOCKET
from tests.e2e.vm.vmlab import image, qemu
from tests.support.etcd_server import EtcdServer
from tests.support.lab.environment import USE_ETCD

IMAGE_DIR = Path(os.environ.get("HASYS_VM_DIR", "/var/tmp/hasys-vm"))
NET = "10.99.0"
HOST, VIP = f"{NET}.254", f"{NET}.100"
NODES = ("n1", "n2")
MEMORY_MIB = 512
"""The memory of each guest."""
WATCHDOG_SECONDS = 10
"""The shortest watchdog timeout that the ``wan`` profile allows."""
BOOT_TIMEOUT = float(os.environ.get("HASYS_VM_BOOT", "240"))
READY_TIMEOUT = 300.0
"""Timeouts in seconds. Without KVM, an idle host with two CPUs needs 15 s to boot a guest and 40 s until it is
ready.
"""
SLOW_TIMEOUT = BOOT_TIMEOUT
"""The timeout in seconds for operations that take a few seconds with KVM."""
_ETH_P_ARP = 0x0806
_CLONE_NEWNET = 0x40000000
_PDEATHSIG = 1
_LIBC = ctypes.CDLL(None, use_errno=True)

REBOOT_CONFIG = """reboot: {command: [sh, -c, "sync; echo b >/proc/sysrq-trigger; sleep 60"], timeout: 90s}
"""
"""The section of node.yaml that lets a node reboot itself when systemd is not PID 1."""

FIREWALL_RULES = """flush ruleset
table inet filter { chain input { type filter hook input priority 0; policy accept; }; }
"""
"""The ruleset that a firewall service loads before hasys at each boot, and again when the service is restarted."""

MANIFEST = f"""apiVersion: hasys/v1
kind: Group
metadata: {{name: web}}
spec: {{nodes: [{{name: n1, priority: 100}}, {{name: n2, priority: 50}}]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: web-ip, group: web}}
spec: {{address: {VIP}/24, interface: eth0}}
---
apiVersion: hasys/v1
kind: Application
metadata: {{name: web-app, group: web}}
spec:
  after: [web-ip]
  run: {{command: [sleep, "1000000"]}}
"""


def missing_prerequisite(*, shares_checkout: bool = True) -> str:
    """Return the reason why this host cannot run guests, or an empty string if it can.

    ``shares_checkout`` says whether the guests run hasys from this checkout, and not from an installed package.
    """
    if os.geteuid() != 0:
        return "guests need root (a network namespace, taps)"
    if not shutil.which("qemu-system-x86_64"):
        return "QEMU is missing: apt-get install --no-install-recommends qemu-system-x86 mmdebstrap"
    if shares_checkout and (shadowed := next((path for path in ("/tmp", "/var") if ROOT.is_relative_to(path)), None)):
        return f"guests have a {shadowed} of their own, and would not see {ROOT}: clone it elsewhere"
    if absent := [program for program in uml_nftables.TOOLS if not shutil.which(program)]:
        return f"{absent[0]} is missing: apt-get install {' '.join(uml_nftables.TOOLS)}"
    if not (shutil.which("mmdebstrap") or (IMAGE_DIR / "contents").exists()):
        return "mmdebstrap is missing: apt-get install --no-install-recommends mmdebstrap"
    return ""


def prepare_guest_process() -> None:
    """Set up the process of a guest before exec, so that it dies with this process.

    It gets its own session with a higher priority, because the kernel divides CPU time among sessions.
    """
    os.setsid()
    uml.raise_priority(os.getpid())
    _LIBC.prctl(_PDEATHSIG, signal.SIGKILL)


def build_image() -> None:
    """Build the image that guests boot from. The first call needs access to a Debian mirror."""
    image.ensure(IMAGE_DIR)
    uml.build(IMAGE_DIR)
    # The guests mount the source read-only, and would otherwise compile it at every start.
    compile_dir(ROOT / "hasys", quiet=2)


@cache
def accelerator() -> str:
    """Return ``kvm``, or ``tcg`` if QEMU has to emulate the CPU."""
    cache_file = IMAGE_DIR / "accel"  # Probing takes 8 s on a host where KVM exists but does not work.
    if not cache_file.exists():
        cache_file.write_text(qemu.probe(IMAGE_DIR))
    return cache_file.read_text()


@cache
def should_use_uml() -> bool:
    """Return whether User Mode Linux is the fastest way to run a guest that works on this host."""
    return accelerator() != "kvm" and uml.boots(IMAGE_DIR)


def create_guest(
    name: str, taps: Mapping[str, str], disks: Sequence[str], memory: int, directory: Path, init: str, *, use_uml: bool,
    shares: Sequence[tuple[str, str]] = (),
) -> Any:  # fmt: skip
    """Create a guest that is powered off.

    :param taps: the guest's address, with its prefix length, for each tap device.
    :param directory: its subdirectory ``cluster`` is mounted at /cluster in the guest.
    :param use_uml: run the guest under User Mode Linux instead of QEMU.
    :param shares: pairs of a host directory and its mount point, which replace this checkout and /cluster.
    """
    if not shares:
        shares = [(str(ROOT), str(ROOT)), (str(directory / "cluster"), "/cluster")]
        base = str(Path(sys.base_prefix).resolve())
        if not base.startswith("/usr"):
            shares.append((base, base))
    run_dir = directory / "run"
    if use_uml:
        return uml.Guest(IMAGE_DIR, name, taps, disks, memory, run_dir, shares, init, prepare_guest_process)
    return qemu.Guest(
        IMAGE_DIR, name, run_dir, accelerator=accelerator(), taps=taps, disks=disks, shares=shares, memory=memory,
        init=init, preexec=prepare_guest_process,
    )  # fmt: skip


def restore_netns(fd: int) -> None:
    """Return to the network namespace of a descriptor, and close the descriptor."""
    _LIBC.setns(fd, _CLONE_NEWNET)
    os.close(fd)


class AddressObserver:
    """Sends ARP requests for the address to the MAC address of each guest, until the process exits."""

    INTERVAL_SECONDS = 0.02

    def __init__(self, macs: dict[str, str]) -> None:
        self._macs = {bytes.fromhex(mac.replace(":", "")): name for name, mac in macs.items()}
        self.replies: list[tuple[float, float, str]] = []
        """Each reply as (request time, reply time, guest), in monotonic seconds."""
        self._link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.htons(_ETH_P_ARP))
        self._link.bind(("br0", _ETH_P_ARP))
        own_mac = self._link.getsockname()[4]
        self._asker = Asker(own_mac, ipaddress.IPv4Address(HOST), ipaddress.IPv6Address("::1"), 1)
        threading.Thread(target=self._probe_loop, name="answers", daemon=True).start()

    def _probe_loop(self) -> None:
        pending: dict[tuple[bytes, int], float] = {}
        number = 0
        while True:
            number += 1
            for mac in self._macs:
                pending[mac, number % ARP_TAGS] = time.monotonic()
                try:
                    self._link.send(self._asker.who_has(mac, VIP, number))
                except OSError:
                    continue
            time.sleep(self.INTERVAL_SECONDS)
            self._read_replies(pending)

    def _read_replies(self, pending: dict[tuple[bytes, int], float]) -> None:
        while True:
            try:
                frame = self._link.recv(2048)
            except BlockingIOError:
                return
            reply = self._asker.arp_answer(frame) if len(frame) >= 42 else None
            if reply is None or reply[0] != VIP or frame[6:12] not in self._macs:
                continue
            sent_at = pending.pop((frame[6:12], reply[1]), None)
            if sent_at is not None:
                self.replies.append((sent_at, time.monotonic(), self._macs[frame[6:12]]))

    def last_reply(self, guest: str, since: float = 0.0) -> float | None:
        """Return the time of the guest's last reply to a request that was sent after ``since``."""
        return max(
            (received_at for sent_at, received_at, name in self.replies if name == guest and sent_at >= since),
            default=None,
        )

    def first_reply(self, guest: str, since: float) -> float | None:
        return min(
            (received_at for sent_at, received_at, name in self.replies if name == guest and sent_at >= since),
            default=None,
        )

    def holders(self, within: float = 1.0) -> set[str]:
        now = time.monotonic()
        return {name for sent_at, _, name in list(self.replies)[-500:] if sent_at >= now - within}

    def overlaps(self, since: float) -> list[str]:
        """Describe each case in which one guest answered between two replies of another guest."""
        overlaps, replies = [], sorted(s for s in list(self.replies) if s[0] >= since)
        for (sent_at, received_at, name), (other_sent_at, _, other), (_, resumed_at, next_name) in zip(
            replies, replies[1:], replies[2:], strict=False
        ):
            if name == next_name != other and received_at <= other_sent_at:
                overlaps.append(f"{name} and {other} between {sent_at:.3f} and {resumed_at:.3f}")
        return overlaps


class VmEnv:
    """A cluster of the guests n1 and n2 and the witness w, with an address observer."""

    INIT_PROGRAM = "/vml/guest-init"
    """The init program of each guest."""
    PRELOADED_MODULES: tuple[str, ...] = ()
    """The modules that the step server (tests/e2e/vm/steps.py) imports in advance."""
    LONG_TIMEOUTS = False
    """Whether the members use long connection timeouts (tests/e2e/vm/patient.py), for tests that assert no timing."""
    GUEST_MEMORY_MIB = MEMORY_MIB
    PREFER_UML = False
    """Whether to use User Mode Linux (tests/e2e/vm/uml.py) on a host without KVM, provided that it boots there.

    Such guests support neither a watchdog nor a group with an address.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._build_image()  # This needs the host's network, which the process is about to leave.
        self.uses_uml = self.PREFER_UML and should_use_uml()
        self._create_network()
        self.client = directory / "cluster" / "client" / "client.yaml"
        self._etcd = EtcdServer(directory, address=HOST) if USE_ETCD else None
        self._configure_members(directory / "cluster")
        self.guests = {name: self._create_guest(name, number) for number, name in enumerate(NODES, 1)}
        self.boot_counts = dict.fromkeys(NODES, 0)
        self.watchdog_conformance = ""
        """The output of the watchdog conformance checks, which run before anything else uses the device."""
        self.witness: subprocess.Popen[bytes] | None = None

    @cached_property
    def observer(self) -> AddressObserver:
        """The observer of the address. It starts at the first access."""
        return AddressObserver({name: qemu.mac(name, 0) for name in NODES})

    def _build_image(self) -> None:
        build_image()

    def _configure_members(self, directory: Path) -> None:
        """Write the configuration of each member, as an administrator would."""
        run(
            *hasys_command(), "init", "--cluster", "vm", "--profile", "wan", "--save-to", str(directory),
            "--node", f"n1={NET}.1", "--node", f"n2={NET}.2", "--witness", f"w={HOST}", *self._start_store(),
            timeout=READY_TIMEOUT,
        )  # fmt: skip
        watchdog = "" if self.uses_uml else f"watchdog: {{mode: required, timeout: {WATCHDOG_SECONDS}s}}\n"
        for name in NODES:
            with (directory / name / "node.yaml").open("a") as file:
                file.write(f"{watchdog}{REBOOT_CONFIG}")
        with (directory / "w" / "node.yaml").open("a") as file:
            file.write(f"runDir: {directory.parent}/w\n")

    def _start_store(self) -> list[str]:
        """Start etcd next to the witness if the tests use it, and return the store options for ``hasys init``."""
        if self._etcd is None:
            return []
        asyncio.run(self._etcd.start())
        files = self._etcd.issue("hasys")
        tls = [f"--etcd-ca={files.ca}", f"--etcd-cert={files.certificate}", f"--etcd-key={files.key}"]
        return ["--store=etcd", f"--etcd={self._etcd.endpoint}", *tls]

    def _create_network(self) -> None:
        """Move this thread and its future children into a new network namespace with the bridge and the tap devices."""
        self._original_netns = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        if _LIBC.unshare(_CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "unshare")
        run("ip", "link", "set", "lo", "up")
        # Without an address of its own, the bridge borrows that of a port, and changes it when that port leaves.
        run("ip", "link", "add", "br0", "address", "02:00:00:77:00:fe", "type", "bridge")
        run("ip", "addr", "add", f"{HOST}/24", "dev", "br0")
        run("ip", "link", "set", "br0", "up")
        for name in NODES:
            run("ip", "tuntap", "add", f"tap-{name}", "mode", "tap")
            run("ip", "link", "set", f"tap-{name}", "master", "br0", "up")

    def _create_guest(self, name: str, number: int) -> Any:
        return create_guest(
            name, {f"tap-{name}": f"{NET}.{number}/24"}, self._create_disks(name), self.GUEST_MEMORY_MIB,
            self.directory, self.INIT_PROGRAM, use_uml=self.uses_uml,
        )  # fmt: skip

    def _create_disks(self, name: str) -> list[str]:
        """Create the disk images of a guest, for /dev/vda and so on. The first one holds its state."""
        disk = self.directory / f"{name}.img"
        with disk.open("wb") as file:
            file.truncate(96 << 20)
        # The file system needs a journal, because the crash note and the log must survive a power cut.
        run("mkfs.ext4", "-q", "-F", str(disk))
        return [str(disk)]

    # ------------------------------------------------------------ Power and startup
    def power_on(self, *names: str) -> None:
        """Boot the guests, then start hasys in each as a service would."""
        for name in names:
            self.guests[name].start()
            self.boot_counts[name] = 0
        for name in names:
            self.start_after_boot(name)

    def start_after_boot(self, name: str) -> float:
        """Wait for the next boot of a guest and start hasys in it.

        Return the monotonic time at which the boot ended.
        """
        booted_at = self.wait_boot(name)
        self.run_node(name)
        return booted_at

    def wait_boot(self, name: str) -> float:
        """Wait for the next boot of a guest, and return the monotonic time at which it ended."""
        guest = self.guests[name]
        self.boot_counts[name] += 1
        guest.wait_boot(self.boot_counts[name], BOOT_TIMEOUT)
        return time.monotonic()

    def run_node(self, name: str) -> None:
        """Set up the configuration, watchdog and firewall as a boot would, then start hasys."""
        guest = self.guests[name]
        guest.sh(f"mkdir -p /state/{name}; cp -n /cluster/{name}/* /state/{name}/; chmod 600 /state/{name}/*")
        if not self.uses_uml:
            guest.sh("modprobe softdog && ls /dev/watchdog")
            guest.sh("nft -f -", stdin=FIREWALL_RULES)
        if name == NODES[0] and not self.watchdog_conformance:
            self.watchdog_conformance = guest.sh(
                f"cd {ROOT} && {sys.executable} -m tests.conformance.watchdog", timeout=120
            )
        patient = " patient" * self.LONG_TIMEOUTS
        command = f"{sys.executable} -m tests.e2e.vm.node /state/{name}/node.yaml '{' ' * 200}'{patient}"
        guest.sh(f"cd {ROOT}; setsid {command} >>/state/log 2>&1 </dev/null & echo started")

    def start_witness(self) -> None:
        """Start only the store process of the witness, without a supervisor that would outlive or restart it."""
        log = (self.directory / "w.log").open("ab")
        hasys = [sys.executable, "-m", "tests.e2e.vm.patient"] if self.LONG_TIMEOUTS else hasys_command()
        self.witness = subprocess.Popen(
            [*hasys, "store", "run", "--config", str(self.directory / "cluster" / "w" / "node.yaml")],
            stdout=log, stderr=log, preexec_fn=lambda: _LIBC.prctl(_PDEATHSIG, signal.SIGKILL),
        )  # fmt: skip

    def stop_witness(self) -> None:
        """Kill the witness without warning, as a power loss would."""
        assert self.witness is not None
        self.witness.kill()
        self.witness.wait()

    def close(self) -> None:
        for guest in self.guests.values():
            guest.stop()
        if self.witness is not None and self.witness.poll() is None:
            self.stop_witness()
        if self._etcd is not None:
            asyncio.run(self._etcd.stop())
        restore_netns(self._original_netns)

    # ------------------------------------------------------------ Commands in a guest
    def sh(self, name: str, command: str, stdin: str = "") -> str:
        return str(self.guests[name].sh(command, timeout=SLOW_TIMEOUT, stdin=stdin)).strip()

    def start_step_server(self, name: str) -> None:
        """Start the step server in a guest, in the background. Call this once after each boot."""
        command = " ".join([sys.executable, "-m", "tests.e2e.vm.steps", *self.PRELOADED_MODULES])
        self.sh(name, f"cd {ROOT}; setsid {command} >/run/steps.log 2>&1 </dev/null &")

    def run_step(self, name: str, *args: str) -> tuple[str, int]:
        """Run a step in a guest, and return its output and exit status."""
        command = f"socat -t{SLOW_TIMEOUT:g} - UNIX-CONNECT:{SOCKET},retry={SLOW_TIMEOUT:g},interval=1"
        output, _, status = self.sh(name, command, stdin=json.dumps(args) + "\n").rpartition("\n")
        return output.strip(), int(status)

    # ------------------------------------------------------------ Observation
    def hasys(self, *argv: str, timeout: float = 60.0) -> str:
        return run(*hasys_command(), "--context", str(self.client), *argv, timeout=timeout)

    def status(self) -> dict[str, Any]:
        """Return the cluster status, or an empty dictionary while no server answers."""
        try:
            status: dict[str, Any] = json.loads(self.hasys("status", "-o", "json"))
        except Exception:
            return {}
        return status if status.get("groups") else {}

    def settle(self) -> str:
        """Wait until both nodes are ready with an armed watchdog and the group is running. Return the Active.

        After a cold start, the status shows stale data until the agent reports, which takes long under emulation. The
        wait for the address therefore has the same timeout as the rest.
        """

        def find_active() -> str:
            status = self.status()
            nodes = [n for n in status.get("nodes", ()) if n["role"] == "Voter"]
            healthy = [
                n for n in nodes if n["state"] == "Ready" and n["guard"]["watchdog"] == f"watchdog {WATCHDOG_SECONDS}s"
            ]
            group: dict[str, Any] = next((g for g in status.get("groups", ()) if g["name"] == "web"), {})
            return (
                group["active"] if len(healthy) == 2 and group.get("phase") == "Running" and group["redundant"] else ""
            )

        active_node = until(find_active, READY_TIMEOUT, "two ready nodes and a running group", every=1.0)
        until(lambda: self.observer.holders() == {active_node}, READY_TIMEOUT, "the address")
        return active_node

    def other(self, name: str) -> str:
        return next(n for n in NODES if n != name)

    def wait_active(self, name: str, timeout: float, group: str = "web") -> None:
        def is_active() -> bool:
            groups = [g for g in self.status().get("groups", ()) if g["name"] == group]
            return any(g["active"] == name and g["phase"] == "Running" for g in groups)

        until(is_active, timeout, f"group {group} on {name}", every=0.5)

    def wait_for_event(self, reason: str, *fragments: str | re.Pattern[str], timeout: float = READY_TIMEOUT) -> str:
        """Wait for an event with this reason whose message contains all ``fragments``, and return the message.

        A fragment is literal text or a compiled regular expression. The default timeout includes the startup of a
        guest, because a node reports its reset only when its guard and agent run again.
        """
        patterns = [re.compile(re.escape(item)) if isinstance(item, str) else item for item in fragments]

        def message() -> str:
            events = json.loads(self.hasys("events", "--limit", "200", "-o", "json"))
            texts = [e["message"] for e in events if e["reason"] == reason]
            return next((t for t in reversed(texts) if all(pattern.search(t) for pattern in patterns)), "")

        return until(message, timeout, f"an event {reason} with {fragments}", every=1.0)

    def log(self, name: str) -> str:
        return str(self.guests[name].sh("tail -n 40 /state/log", check=False)[1])
