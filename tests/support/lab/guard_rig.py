"""A test rig with one real guard, a fake leader, and a client that sends real packets.

A veth pair connects two network namespaces: ``node`` (10.77.0.1 and fd77::1 on eth0) and ``peer`` (10.77.0.2 and
fd77::2). The leader is a thread of the test with a socket in ``peer``. It grants the groups in
:attr:`FakeLeader.groups`, or nothing while granting is disabled. The test acts as the agent. It registers a cgroup that
it does not run in, because a fence kills that cgroup.
"""

import ctypes
import json
import os
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any

from hasys.lease.wire import DatagramRefused, Grant, KeepAlive, decode, encode
from hasys.linux.cgroup import is_populated, kill, mount_point, node_path, remove

CLUSTER, KEY = "rig", bytes(range(32))
TTL = 1.0
NODE4, PEER4, NODE6, PEER6 = "10.77.0.1", "10.77.0.2", "fd77::1", "fd77::2"
VIP4, VIP6 = "10.77.0.100", "fd77::100"
REALTIME_PRELUDE = """import contextlib, os
with contextlib.suppress(OSError):
    os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(1))
"""
"""Code that raises the priority as ``hasys guard run`` does, because the lease keeps running while the guard loads."""
_libc = ctypes.CDLL(None, use_errno=True)


class Namespace:
    """A network namespace that a sleeping process keeps alive."""

    def __init__(self) -> None:
        self._process = subprocess.Popen(["unshare", "-n", "sleep", "infinity"])
        host_namespace = os.readlink("/proc/self/ns/net")
        self.pid = self._process.pid
        until(lambda: os.readlink(f"/proc/{self.pid}/ns/net") != host_namespace, "namespace")

    def run(self, command: str) -> str:
        """Run a shell command in the namespace and return its output. Raises ``CalledProcessError``."""
        return subprocess.run(
            ["nsenter", "-t", str(self.pid), "-n", "sh", "-ec", command], check=True, capture_output=True, text=True
        ).stdout

    def mac(self, interface: str = "eth0") -> str:
        """Return the MAC address of an interface.

        /sys cannot be used, because it shows the network namespace in which it was mounted.
        """
        return self.run(f"ip -o link show {interface}").split("link/ether ")[1].split()[0]

    def spawn(self, *argv: str) -> subprocess.Popen[bytes]:
        return subprocess.Popen(["nsenter", "-t", str(self.pid), "-n", *argv])

    def call[T](self, function: Callable[[], T]) -> T:
        """Call a function in a thread that has entered the namespace. Sockets created by it stay in the namespace."""
        result: list[T] = []

        def work() -> None:
            fd = os.open(f"/proc/{self.pid}/ns/net", os.O_RDONLY)
            if _libc.setns(fd, 0):
                raise OSError(ctypes.get_errno(), "setns")
            os.close(fd)
            result.append(function())

        thread = threading.Thread(target=work)
        thread.start()
        thread.join()
        return result[0]

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


class FakeLeader:
    """A leader that answers every keep-alive with a grant, like a store whose leadership is never in doubt."""

    def __init__(self, peer: Namespace) -> None:
        self.groups: dict[str, tuple[int, int]] = {}
        """The epoch and version to grant for each group."""
        self.granting = True
        self.term = 1
        self.last_keepalive: KeepAlive | None = None
        self._version = 1
        self._closing = False
        self._socket = peer.call(_open_leader_socket)
        self._guard_address: tuple[str, int] | None = None
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def grant(self, groups: dict[str, tuple[int, int]]) -> None:
        """Replace the granted groups and push a grant at once, as a store does when a group becomes permitted."""
        self._version += 1
        self.groups = groups
        if self.last_keepalive is not None and self._guard_address is not None and self.granting:
            self._socket.sendto(self._encode_grant(self.last_keepalive), self._guard_address)

    @property
    def guard_address(self) -> tuple[str, int]:
        """The source address of the guard's datagrams. Waits for the first keep-alive."""
        until(lambda: self._guard_address is not None, "keep-alive")
        assert self._guard_address is not None
        return self._guard_address

    def wait_released(self, group: str, epoch: int) -> None:
        until(
            lambda: self.last_keepalive is not None and (group, epoch) in self.last_keepalive.released,
            f"release of {group}",
        )

    def _encode_grant(self, keepalive: KeepAlive) -> bytes:
        grants = tuple((group, epoch, version) for group, (epoch, version) in self.groups.items())
        return encode(
            Grant(
                CLUSTER,
                "n2",
                self.term,
                keepalive.node,
                keepalive.seq,
                keepalive.nonce,
                self._version,
                0.0,
                TTL,
                grants,
                keepalive=0.08,
            ),
            KEY,
        )

    def _serve(self) -> None:
        while not self._closing:
            try:
                data, sender = self._socket.recvfrom(65536)
            except TimeoutError:
                continue
            try:
                message = decode(data, CLUSTER, lambda _: KEY)
            except DatagramRefused:
                continue
            assert isinstance(message, KeepAlive)
            self.last_keepalive, self._guard_address = message, sender
            if self.granting:
                self._socket.sendto(self._encode_grant(message), sender)

    def close(self) -> None:
        self._closing = True
        self._thread.join()
        self._socket.close()


class GuardSession:
    """A blocking client for the guard's socket."""

    def __init__(self, path: Path) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.settimeout(5)
        until(lambda: path.exists() and self._socket.connect_ex(str(path)) == 0, "guard socket")
        self._file = self._socket.makefile("rwb", buffering=0)
        self._id = 0
        self.events: list[dict[str, Any]] = []

    def request(self, op: str, **fields: Any) -> dict[str, Any]:
        """Send a request and return the reply, even if it is a refusal. Events that arrive meanwhile are queued."""
        self._id += 1
        self._file.write(json.dumps({"id": self._id, "op": op, **fields}).encode() + b"\n")
        while True:
            message = self._receive()
            if message.get("id") == self._id:
                return message

    def wait_event(self, **fields: Any) -> dict[str, Any]:
        """Return the next event that has these field values."""
        while True:
            for event in self.events:
                if all(event.get(k) == v for k, v in fields.items()):
                    self.events.remove(event)
                    return event
            self._receive()

    def _receive(self) -> dict[str, Any]:
        line = self._file.readline()
        if not line:
            raise EOFError("the guard closed the connection")
        message: dict[str, Any] = json.loads(line)
        if message.get("event") == "ping":
            self._file.write(b'{"id":0,"op":"alive"}\n')
        elif "event" in message:
            self.events.append(message)
        return message

    def close(self) -> None:
        self._file.close()
        self._socket.close()


class GuardRig:
    """A node with a guard, its leader, and the link between them."""

    def __init__(self, tmp: Path) -> None:
        self.tmp = tmp
        self.instance = f"rig{os.getpid()}-n1"
        self.node, self.peer = Namespace(), Namespace()
        self.node.run("ip link set lo up")
        self.peer.run(f"ip link set lo up; ip link add eth0 type veth peer name eth0 netns {self.node.pid}")
        for ns, v4, v6 in ((self.node, NODE4, NODE6), (self.peer, PEER4, PEER6)):
            ns.run(
                f"sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set eth0 up;"
                f"ip addr add {v4}/24 dev eth0; ip -6 addr add {v6}/64 dev eth0 nodad"
            )
        root = mount_point()
        assert root is not None, "no cgroup v2 hierarchy is mounted"
        self.cgroups = node_path(root, self.instance)
        (self.cgroups / "agent").mkdir(parents=True)
        self.config = self._write_config()
        self.leader = FakeLeader(self.peer)
        self.guard: subprocess.Popen[bytes] | None = None
        self.sessions: list[GuardSession] = []
        self.processes: list[subprocess.Popen[bytes]] = []

    def _write_config(self) -> Path:
        for name in ("ca.crt", "node.crt", "node.key", "lease.secret", "node.secret"):
            (self.tmp / name).write_text(KEY.hex())
            (self.tmp / name).chmod(0o600)
        members = [
            {"name": "n1", "role": "Voter", "addresses": [NODE4]},
            {"name": "n2", "role": "Voter", "addresses": [PEER4]},
        ]
        path = self.tmp / "node.yaml"
        cluster, _, _ = self.instance.rpartition("-")
        run_dir = str(self.tmp / "run")
        raw = {"cluster": cluster, "clusterId": CLUSTER, "node": "n1", "members": members, "runDir": run_dir}
        raw["lastResort"] = "none"  # This guard runs on the host itself, not on a lab machine.
        path.write_text(json.dumps(raw))  # JSON is valid YAML.
        return path

    def start_guard(self, *, periodic_check: bool = True) -> GuardSession:
        """Start the guard and connect to it as its agent.

        Without ``periodic_check``, the guard never polls its address filter for changes, and learns of them only from
        kernel notifications.
        """
        (self.tmp / "run" / "guard.sock").unlink(missing_ok=True)
        self.guard = self.spawn_guard(periodic_check=periodic_check)
        return self.connect_agent()

    def spawn_guard(self, *, periodic_check: bool = True) -> subprocess.Popen[bytes]:
        code = "import sys; from hasys.config.node_yaml_parser import load; from hasys.guard.main import run; "
        code += "run(load(sys.argv[1]))"
        if not periodic_check:
            # The value is read first, so that a wrong name fails instead of leaving the check enabled.
            code = f"from hasys.guard import core; core.RECONCILE_INTERVAL_SECONDS += 1e6; {code}"
        return self.node.spawn(sys.executable, "-c", REALTIME_PRELUDE + code, str(self.config))

    def spawn_in_cgroup(self, cgroup: Path) -> subprocess.Popen[bytes]:
        """Start a process in a cgroup. Only SIGKILL ends the process."""
        cgroup.mkdir(parents=True, exist_ok=True)
        script = f"echo $$ > {cgroup}/cgroup.procs; trap '' TERM INT HUP; exec sleep infinity"
        process = subprocess.Popen(["sh", "-c", script])
        until(lambda: is_populated(cgroup), "process in its cgroup")
        self.processes.append(process)
        return process

    def connect_agent(self) -> GuardSession:
        session = GuardSession(self.tmp / "run" / "guard.sock")
        self.sessions.append(session)
        hello = session.request("hello", pid=os.getpid(), cgroup=str(self.cgroups / "agent"))
        assert hello["ok"], hello
        return session

    def serve(self, session: GuardSession, epoch: int = 1) -> None:
        """Plan the group ``web``, add both of its addresses, and wait until the guard permits it."""
        self.leader.grant({"web": (epoch, 1)})
        reply = session.request("plan", group="web", epoch=epoch, version=1, entries=ENTRIES)
        assert reply["ok"], reply
        self.add_addresses()
        if reply["state"] == "pending":
            session.wait_event(event="permitted", group="web", epoch=epoch)

    def add_addresses(self) -> None:
        self.node.run(f"ip addr replace {VIP4}/24 dev eth0; ip -6 addr replace {VIP6}/64 dev eth0 nodad")

    def add_static_neighbors(self) -> None:
        """Give the peer static neighbor entries for both virtual addresses, so that it needs neither ARP nor NDP."""
        mac = self.node.mac()
        for address in (VIP4, VIP6):
            self.peer.run(f"ip neigh replace {address} lladdr {mac} dev eth0 nud permanent")

    def listen(self, port: int) -> socket.socket:
        """Start a TCP server on the node that sends a greeting to every client."""
        server = self.node.call(lambda: socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True))
        threading.Thread(target=_greet, args=(server,), daemon=True).start()
        return server

    def signal(self, number: int) -> None:
        assert self.guard is not None
        self.guard.send_signal(number)

    def close(self) -> None:
        if self.guard is not None:
            self.guard.kill()
            self.guard.wait()
        for session in self.sessions:
            session.close()
        kill(self.cgroups)
        for process in self.processes:
            process.wait()
        remove(self.cgroups)
        self.leader.close()
        self.node.close()
        self.peer.close()

    def __enter__(self) -> GuardRig:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


ENTRIES = [
    {"kind": "address", "interface": "eth0", "address": VIP4, "resource": "web-ip"},
    {"kind": "address", "interface": "eth0", "address": VIP6, "resource": "web-ip6"},
]


class Pinger:
    """Pings one address from a namespace every few milliseconds, and records which requests were answered."""

    def __init__(self, ns: Namespace, address: str, period: float = 0.005) -> None:
        self._sent: list[float] = []
        """The send time of each request, indexed by its sequence number."""
        self._answered: set[int] = set()
        self._address = address
        self._period = period
        self._v6 = ":" in address
        self._socket = ns.call(self._open)
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=t, daemon=True) for t in (self._send_loop, self._receive_loop)]
        for t in self._threads:
            t.start()

    def _open(self) -> socket.socket:
        if self._v6:
            sock = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
        else:
            sock = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        sock.settimeout(0.2)
        return sock

    def _send_loop(self) -> None:
        while not self._stop.wait(self._period):
            packet = self._echo_request(len(self._sent))
            self._sent.append(time.monotonic())
            try:
                self._socket.sendto(packet, (self._address, 0))
            except OSError:
                continue

    def _echo_request(self, number: int) -> bytes:
        """Build an echo request. The kernel fills in the checksum only for IPv6."""
        packet = struct.pack(">BBHHH", 128 if self._v6 else 8, 0, 0, 0x4841, number)
        if self._v6:
            return packet
        checksum = 0xFFFF - sum(struct.unpack(">4H", packet)) % 0xFFFF
        return struct.pack(">BBHHH", 8, 0, checksum, 0x4841, number)

    def _receive_loop(self) -> None:
        while not self._stop.is_set():
            try:
                data, (sender, *_) = self._socket.recvfrom(2048)
            except OSError:
                continue
            reply = data if self._v6 else data[20:]
            if sender == self._address and reply[0] == (129 if self._v6 else 0):
                self._answered.add(int.from_bytes(reply[6:8], "big"))

    def wait_answer(self) -> None:
        started_at = time.monotonic()
        until(lambda: self.last_answered() > started_at, f"an answer of {self._address}")

    def longest_loss(self) -> float:
        """Return the longest span of consecutive unanswered requests before the latest reply, in seconds.

        If this process stalls, it sends no requests, so a stall does not count as loss.
        """
        longest, first = 0.0, None
        for number, sent in enumerate(self._sent[min(self._answered) : max(self._answered)], min(self._answered)):
            if number in self._answered:
                first = None
                continue
            first = sent if first is None else first
            longest = max(longest, sent - first)
        return longest

    def is_silent_for(self, seconds: float) -> bool:
        """Wait for ``seconds``, and return whether no request sent in that time was answered."""
        started_at = time.monotonic()
        time.sleep(seconds)
        return self.last_answered() < started_at  # The reply to an earlier request may be read late.

    def last_answered(self) -> float:
        """Return the send time of the latest answered request. The address was active at or after that time."""
        return self._sent[max(self._answered)] if self._answered else 0.0

    def close(self) -> None:
        self._stop.set()
        for t in self._threads:
            t.join()
        self._socket.close()


def until(condition: Callable[[], object], description: str, timeout: float = 5.0) -> None:
    """Wait until the condition holds. Raises ``AssertionError`` with the description on timeout."""
    deadline = time.monotonic() + timeout
    while not condition():
        assert time.monotonic() < deadline, f"{description} did not come within {timeout:g} s"
        time.sleep(0.002)


@contextmanager
def pinging(ns: Namespace, *addresses: str) -> Iterator[list[Pinger]]:
    """Ping each address for the duration of the block."""
    pingers = [Pinger(ns, address) for address in addresses]
    try:
        yield pingers
    finally:
        for pinger in pingers:
            pinger.close()


def can_reach(ns: Namespace, address: str, port: int, timeout: float = 0.3) -> bool:
    """Return whether a client in the namespace receives the greeting of a TCP server."""

    def connect() -> bool:
        try:
            with socket.create_connection((address, port), timeout=timeout) as s:
                s.settimeout(timeout)
                return s.recv(16) == b"hello"
        except OSError:
            return False

    return ns.call(connect)


def _greet(server: socket.socket) -> None:
    while True:
        try:
            connection, _ = server.accept()
        except OSError:
            return
        with connection:
            connection.sendall(b"hello")


def _open_leader_socket() -> socket.socket:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sock.bind((PEER4, 7413))
    sock.settimeout(0.1)
    return sock


STOP, CONT, KILL = signal.SIGSTOP, signal.SIGCONT, signal.SIGKILL
