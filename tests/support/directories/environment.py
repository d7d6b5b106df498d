"""A test environment for replicated directories on one machine.

Each node has a directory, a real worker, a replication listener and a fake agent that the test controls. All nodes
share one fake store.
"""

import hashlib
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from anyio.from_thread import BlockingPortal, start_blocking_portal

from hasys.directories import control_protocol
from hasys.directories.fuse import mount
from hasys.directories.paths import control_socket_path
from hasys.directories.replication_listener import ReplicationListener
from hasys.directories.storage import standby_read_only_mount
from hasys.model.errors import Refused
from hasys.model.in_sync_set import CopySet, apply_change, initial_set
from tests.support.certs import ClusterCa, issue, make_ca
from tests.support.directories.proxy import FaultProxy
from tests.support.ports import free_port
from tests.support.volatile_disk import shut_down

GROUP = "shop"
CAPABILITY = "security.capability"
BIND_LOW_PORTS = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)
NOBODY_UID = 65534
TIMEOUT_SECONDS = float(os.environ.get("HASYS_DIRECTORY_TIMEOUT", "30"))
"""The timeout for anything that should happen promptly. An emulated guest needs a longer one."""


class FakeStore:
    """A store that holds one replica set record and changes it by the same rules as the real store."""

    def __init__(self) -> None:
        self.replica_set = CopySet()
        self.epoch = 0
        self.reachable = True
        self.without_quorum: set[str] = set()
        """The nodes that cannot reach a leader but are allowed to continue without quorum."""
        self._lock = threading.Lock()

    def handle_request(
        self, node: str, epoch: int, request: control_protocol.StoreRequest
    ) -> control_protocol.StoreReply:
        """Apply a change that a worker requests, and return the response that the agent on ``node`` would receive."""
        with self._lock:
            if node in self.without_quorum:
                return control_protocol.StoreReply(request.number, alone=True)
            if not self.reachable:
                return control_protocol.StoreReply(request.number)
            try:
                self.replica_set = apply_change(self.replica_set, request.change, node, epoch, request.generation)
            except Refused as e:
                return control_protocol.StoreReply(request.number, self.replica_set, str(e))
            return control_protocol.StoreReply(request.number, self.replica_set)


class Node:
    """One server, with a real worker process and a fake agent."""

    def __init__(self, name: str, base_dir: Path, store: FakeStore, ca: ClusterCa, port: int) -> None:
        self.name = name
        self.port = port
        self.proxy = FaultProxy(port)
        """The proxy through which other nodes reach this one."""
        self.path = base_dir / "data"
        self.run_dir = base_dir / "run"
        self.path.mkdir(parents=True)
        self._tls_files = issue(ca, base_dir / "tls", name)
        self._base_dir = base_dir
        self._store = store
        self.epoch = 0
        self.worker: subprocess.Popen[bytes] | None = None
        self.state = control_protocol.State("")
        self.events: list[control_protocol.Event] = []
        self.settings: control_protocol.Settings | None = None
        self._socket: socket.socket | None = None
        self._image = base_dir / "disk.img"
        self.closed = False
        self.command_prefix: Sequence[str] = ()
        """A program that starts the worker, such as :func:`tests.support.old_kernel.prefix`."""

    def configure(
        self,
        others: Sequence[Node],
        directories: Mapping[str, Mapping[str, Any]] | None = None,
        direct: bool = False,
        **settings: Any,
    ) -> None:
        """Build the settings that the agent sends to the worker first.

        ``directories`` maps each directory name to its options; the default is one directory named "data". With
        ``direct``, the worker bypasses the proxies, which add latency.
        """
        specs = directories or {"data": {}}
        for name in specs:
            self.path.with_name(name).mkdir(exist_ok=True)
        configured = (
            control_protocol.Directory(name, str(self.path.with_name(name)), **options)
            for name, options in specs.items()
        )
        peers = {
            other.name: control_protocol.Peer(("127.0.0.1",), other.port if direct else other.proxy.port)
            for other in others
        }
        self.settings = control_protocol.Settings(
            "cluster/shop", GROUP, self.name, tuple(configured), peers,
            str(self._tls_files.ca), str(self._tls_files.certificate), str(self._tls_files.key),
            str(self._base_dir / "lib"), **settings,
        )  # fmt: skip

    # ---- Worker

    def start(self) -> None:
        """Start a worker and wait until it has opened its replica."""
        self.launch()
        wait_until(lambda: self.state.role == control_protocol.Role.RECEIVING, f"{self.name} has its copy", self)

    def launch(self) -> None:
        """Start a worker and connect the fake agent to it, without waiting for the replica."""
        command = [sys.executable, "-m", "hasys.directories", "--run-dir", str(self.run_dir), "--group", GROUP]
        self.worker = subprocess.Popen([*self.command_prefix, *command])
        self.connect_agent()
        threading.Thread(target=self._supervise, args=(self.worker,), daemon=True).start()

    def _supervise(self, worker: subprocess.Popen[bytes]) -> None:
        """Restart the worker if it exits with an error status."""
        if worker.wait() > 0 and self.worker is worker and not self.closed:
            time.sleep(0.2)
            self.launch()

    def connect_agent(self) -> None:
        """Connect to the worker as a newly started agent, and send the settings."""
        assert self.settings is not None
        self.state = control_protocol.State("")
        self.disconnect_agent()
        sock = socket.socket(socket.AF_UNIX)
        path = str(control_socket_path(self.run_dir, GROUP))
        wait_until(lambda: _try_connect(sock, path), f"the worker of {self.name} listens")
        self._socket = sock
        threading.Thread(target=self._listen, args=(sock,), daemon=True).start()
        self.send(self.settings)

    def disconnect_agent(self) -> None:
        """Close the control connection, as if the agent had died."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def send(self, message: control_protocol.ToWorker) -> None:
        """Send a control message to the worker."""
        assert self._socket is not None
        self._socket.sendall(control_protocol.encode_line(message))

    def _listen(self, sock: socket.socket) -> None:
        lines = control_protocol.MessageDecoder(control_protocol.ToAgent)
        with suppress(OSError):
            while data := sock.recv(65536):
                for message in lines.feed(data):
                    if isinstance(message, control_protocol.State):
                        self.state = message
                    elif isinstance(message, control_protocol.Event):
                        self.events.append(message)
                    else:
                        sock.sendall(
                            control_protocol.encode_line(self._store.handle_request(self.name, self.epoch, message))
                        )

    def promote(self, **flags: bool) -> None:
        """Make this node the primary and wait until the directory is mounted.

        ``flags`` are fields of :class:`hasys.directories.control_protocol.Promote`.
        """
        self._store.epoch += 1
        self.epoch = self._store.epoch
        self.send(control_protocol.Promote(self._store.replica_set, self.epoch, **flags))  # type: ignore[arg-type]
        wait_until(lambda: self.state.role == control_protocol.Role.WRITING, f"{self.name} writes", self)

    @property
    def is_alive(self) -> bool:
        """Whether the worker process is running."""
        return self.worker is not None and self.worker.poll() is None

    def event_log(self) -> str:
        """Return the text of all events that the worker has reported, one per line."""
        return "\n".join(event.text for event in self.events)

    def corrupt(self, name: str) -> None:
        """Change one byte of a file without the worker's knowledge, as silent disk corruption does."""
        directory, _ = standby_read_only_mount.open_underlying_directory(str(self.path))
        file = os.open(name, os.O_WRONLY, dir_fd=directory)
        os.pwrite(file, b"!", 1000)
        os.close(file)
        os.close(directory)

    def stop(self) -> None:
        """Stop the worker gracefully and assert that it exits with status 0."""
        assert self.worker is not None
        self.send(control_protocol.Stop())
        assert self.worker.wait(TIMEOUT_SECONDS) == 0

    def kill(self) -> None:
        """Kill the worker as a fence does, aborting its FUSE connection first."""
        worker, self.worker = self.worker, None  # Prevent the automatic restart.
        assert worker is not None
        for path in mount.mount_points(str(self._base_dir)):
            mount.abort_connection(path)
        worker.send_signal(signal.SIGCONT)
        worker.kill()
        worker.wait()

    # ---- Disk

    def create_disk(self, megabytes: int, fs_type: str = "ext4") -> None:
        """Mount a dedicated file system at the directory, so that :meth:`lose_power` can drop unsynced data."""
        with self._image.open("wb") as file:
            file.truncate(megabytes << 20)
        options = ["-F", "-m", "0", "-E", "lazy_itable_init=0"] if fs_type == "ext4" else ["-f"]
        subprocess.run([f"mkfs.{fs_type}", "-q", *options, self._image], check=True)
        self.mount_disk()

    def lose_power(self) -> None:
        """Simulate a power loss: kill the worker and discard everything that has not reached the disk."""
        if self.is_alive:
            self.kill()
        standby_read_only_mount.unmount(str(self.path))
        shut_down(self.path)
        self.unmount_disk()
        # Labs that started in the meantime have inherited all mounts, so the dead file system may still be mounted
        # there. Continue with a new image file.
        new_image = self._image.with_name(f"disk-{time.monotonic_ns()}.img")
        subprocess.run(["cp", "--sparse=always", self._image, new_image], check=True)
        self._image.unlink()
        self._image = new_image
        self.mount_disk()

    def take_snapshot(self) -> Path:
        """Copy the disk and the data directory of the running node, as a hypervisor does."""
        assert self.worker is not None
        snapshot = self._base_dir.with_name(f"{self.name}-snapshot")
        snapshot.mkdir()
        self.worker.send_signal(signal.SIGSTOP)
        subprocess.run(["cp", "-a", self._base_dir / "lib", snapshot], check=True)
        directory, _ = standby_read_only_mount.open_underlying_directory(str(self.path))
        subprocess.run(["sync", "-f", f"/proc/{os.getpid()}/fd/{directory}"], check=True)
        os.close(directory)
        subprocess.run(["cp", "--sparse=always", self._image, snapshot / "disk.img"], check=True)
        self.worker.send_signal(signal.SIGCONT)
        return snapshot

    def revert(self, snapshot: Path) -> None:
        """Return the node, which has lost power, to a result of :meth:`take_snapshot`."""
        self.unmount_disk()
        shutil.rmtree(self._base_dir / "lib")
        (snapshot / "lib").rename(self._base_dir / "lib")
        self._image = snapshot / "disk.img"
        self.mount_disk()

    def unmount_disk(self) -> None:
        """Unmount the disk. No worker may be using it."""
        standby_read_only_mount.unmount(str(self.path))
        subprocess.run(["umount", self.path], check=True)

    def mount_disk(self) -> None:
        """Mount the disk with its existing contents."""
        subprocess.run(["mount", "-o", "loop", self._image, self.path], check=True)

    def close(self) -> None:
        """Kill the worker and remove the node's proxy and mounts."""
        self.closed = True
        self.proxy.close()
        if self.is_alive:
            self.kill()
        for name in os.listdir(self._base_dir):  # Include directories that are no longer configured.
            standby_read_only_mount.unmount(str(self._base_dir / name))
        self.disconnect_agent()
        if os.path.ismount(self.path):
            subprocess.run(["umount", self.path], check=True)


class Environment:
    """A set of nodes with their replication listeners and a shared store."""

    def __init__(self, base_dir: Path, count: int, portal: BlockingPortal, **settings: Any) -> None:
        self.store = FakeStore()
        ca = make_ca()
        self.nodes = [Node(f"n{i}", base_dir / f"n{i}", self.store, ca, free_port()) for i in range(1, count + 1)]
        self._listeners = []
        for node in self.nodes:
            node.configure([other for other in self.nodes if other is not node], **settings)
            listener = ReplicationListener(node.run_dir)
            self._listeners.append(portal.start_task_soon(listener.serve, ["127.0.0.1"], node.port))

    def permit(self, node: Node) -> None:
        """Allow a node to become primary, as placement does when no in-sync replica has been reachable for a while."""
        incarnations = {other.name: other.state.life for other in self.nodes if other.state.life}
        self.store.replica_set = self.store.replica_set.permit_out_of_sync_primary(node.name, incarnations)

    def init_replica_set(self, first: str = "n1") -> None:
        """Create the initial replica set record, for replicas that have no metadata yet."""
        self.store.replica_set = initial_set({node.name: None for node in self.nodes}, first)

    def start(self) -> None:
        """Start all nodes with new replicas and make the first node the primary."""
        self.init_replica_set()
        for node in self.nodes:
            node.start()
        self.nodes[0].promote()

    def assert_identical(self) -> dict[str, tuple[object, ...]]:
        """Wait until all replicas are in sync, assert that they are identical, and return their contents.

        The primary's files are synced first, because the times of written files are exact only after a sync.
        """
        self.wait_in_sync(*self.nodes)
        for node in self.nodes:
            if node.state.role == control_protocol.Role.WRITING:
                fsync_files(node.path)
        self.wait_in_sync(*self.nodes)  # The sync may have dropped a replica that had just rejoined.
        first, *others = (snapshot_tree(node.path) for node in self.nodes)
        for other in others:
            differences = {
                n: (first.get(n), other.get(n)) for n in first.keys() | other.keys() if first.get(n) != other.get(n)
            }
            assert not differences, ascii(differences)[:1000]
        return first

    def wait_in_sync(self, *nodes: Node) -> None:
        """Wait until the in-sync set consists of exactly these nodes, in their current incarnations.

        The primary learns of a change after the store, so a running primary must have reported the set too.
        """

        def is_expected_set() -> bool:
            stored = self.store.replica_set
            running = [node.state for node in nodes if node.is_alive]
            reported = [state.copies for state in running if state.role == control_protocol.Role.WRITING]
            expected = {node.name: node.state.life for node in nodes}
            return all(copies is not None and dict(copies.members) == expected for copies in (stored, *reported))

        wait_until(is_expected_set, f"the set is {', '.join(node.name for node in nodes)}", *self.nodes)

    def close(self) -> None:
        for listener in self._listeners:
            listener.cancel()
        for node in self.nodes:
            node.close()


NEVER_DROPPED: Mapping[str, Any] = {"loss_timeout": 30.0, "slow_timeout": 30.0}
"""The settings for a test that asserts that a replica stays in sync, which a busy machine must not disturb."""


@contextmanager
def create_environment(base_dir: Path, count: int = 2, **settings: Any) -> Iterator[Environment]:
    """Yield an environment of ``count`` nodes whose workers are not started yet.

    For ``settings``, see :meth:`Node.configure` and :class:`hasys.directories.control_protocol.Settings`.
    """
    with start_blocking_portal() as portal:
        env = Environment(base_dir, count, portal, **settings)
        try:
            yield env
        finally:
            env.close()


def wait_until(condition: Callable[[], bool], description: str, *nodes: Node) -> None:
    """Wait until the condition holds. On timeout, fail with the state and events of ``nodes``."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        details = "".join(f"\n{node.name}: {node.state} {node.events}" for node in nodes)
        assert time.monotonic() < deadline, f"not in time: {description}{details}"
        time.sleep(0.01)


def fsync_files(path: Path) -> None:
    """Call fsync on every regular file under a directory."""
    for entry in path.rglob("*"):
        if entry.is_file() and not entry.is_symlink():
            with entry.open("rb") as file:
                os.fsync(file.fileno())


def snapshot_tree(path: Path) -> dict[str, tuple[object, ...]]:
    """Return the contents and metadata of a replica that must be identical on every other replica."""
    snapshot: dict[str, tuple[object, ...]] = {}
    for parent, directories, files in os.walk(path):
        if Path(parent) == path:
            directories[:] = set(directories) - {".hasys", "lost+found"}
        for name in (*directories, *files):
            entry = Path(parent) / name
            stat = entry.lstat()
            content = os.readlink(entry) if entry.is_symlink() else _digest(entry) if entry.is_file() else ""
            times = () if name in directories else (stat.st_size, stat.st_mtime_ns)
            names = [
                xattr for xattr in os.listxattr(entry, follow_symlinks=False) if not xattr.startswith("trusted.hasys.")
            ]
            xattrs = {xattr: os.getxattr(entry, xattr, follow_symlinks=False) for xattr in names}
            snapshot[str(entry.relative_to(path))] = (
                stat.st_mode,
                stat.st_uid,
                stat.st_gid,
                *times,
                content,
                str(xattrs),
            )
    return snapshot


def _digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "blake2b").hexdigest()[:16]


def _try_connect(sock: socket.socket, path: str) -> bool:
    with suppress(OSError):
        sock.connect(path)
        return True
    return False
