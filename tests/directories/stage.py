"""Nodes on one machine, each with a directory, a worker, a door and an agent that does as it is told; and one store."""

from __future__ import annotations

import fcntl
import hashlib
import os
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

from hasys.directories import exposure, talk
from hasys.directories.door import ReplicationListener
from hasys.fuse import mount
from hasys.model.copyset import CopySet, apply_change, initial_set
from hasys.model.errors import Refused
from tests.certs import ClusterCa, issue, make_ca
from tests.directories.cables import FaultProxy
from tests.ports import free_port

GROUP = "shop"
_EXT4_IOC_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, 2
"""_IOR('X', 125, __u32), fs/ext4/ioctl.c: as if the power was cut."""
TIMEOUT_SECONDS = 30.0
"""Seconds for anything that should happen soon."""


class FakeStore:
    """One record, changed by the rules of the real one."""

    def __init__(self) -> None:
        self.replica_set = CopySet()
        self.epoch = 0
        self.reachable = True
        self.without_quorum: set[str] = set()
        """Nodes that hear no leader, and have the right to go on."""
        self._lock = threading.Lock()

    def handle_request(self, node: str, epoch: int, request: talk.Ask) -> talk.Answer:
        """What the agent on ``node`` hears."""
        with self._lock:
            if node in self.without_quorum:
                return talk.Answer(request.number, alone=True)
            if not self.reachable:
                return talk.Answer(request.number)
            try:
                self.replica_set = apply_change(self.replica_set, request.change, node, epoch, request.generation)
            except Refused as e:
                return talk.Answer(request.number, self.replica_set, str(e))
            return talk.Answer(request.number, self.replica_set)


class Node:
    """One server."""

    def __init__(self, name: str, base_dir: Path, store: FakeStore, ca: ClusterCa, port: int) -> None:
        self.name = name
        self.port = port
        self.proxy = FaultProxy(port)
        """On which others reach it."""
        self.path = base_dir / "data"
        self.run_dir = base_dir / "run"
        self.path.mkdir(parents=True)
        self._tls_files = issue(ca, base_dir / "tls", name)
        self._base_dir = base_dir
        self._store = store
        self.epoch = 0
        self.worker: subprocess.Popen[bytes] | None = None
        self.state = talk.State("")
        self.events: list[talk.Event] = []
        self.settings: talk.Settings | None = None
        self._socket: socket.socket | None = None
        self._image = base_dir / "disk.img"
        self.closed = False

    def configure(
        self,
        others: Sequence[Node],
        directories: Mapping[str, Mapping[str, Any]] | None = None,
        direct: bool = False,
        **settings: Any,
    ) -> None:
        """What the agent says first. ``directories``: what else is said of each, by name; "data" is always there.

        ``direct``: past the cables, which take time of their own."""
        specs = directories or {"data": {}}
        for name in specs:
            self.path.with_name(name).mkdir(exist_ok=True)
        configured = (
            talk.Directory(name, str(self.path.with_name(name)), **options) for name, options in specs.items()
        )
        self.settings = talk.Settings(
            "cluster/shop", GROUP, self.name, tuple(configured),
            {other.name: talk.Peer(("127.0.0.1",), other.port if direct else other.proxy.port) for other in others},
            str(self._tls_files.ca), str(self._tls_files.certificate), str(self._tls_files.key), str(self._base_dir / "lib"), **settings,
        )  # fmt: skip

    # ---- the worker ----

    def start(self) -> None:
        """A worker that has its copy."""
        self.launch()
        wait_until(lambda: self.state.role == talk.Role.RECEIVING, f"{self.name} has its copy", self)

    def launch(self) -> None:
        """A worker, with an agent that listens to it."""
        command = [sys.executable, "-m", "hasys.directories", "--run-dir", str(self.run_dir), "--group", GROUP]
        self.worker = subprocess.Popen(command)
        self.connect_agent()
        threading.Thread(target=self._supervise, args=(self.worker,), daemon=True).start()

    def _supervise(self, worker: subprocess.Popen[bytes]) -> None:
        """One that ended by itself is started again."""
        if worker.wait() > 0 and self.worker is worker and not self.closed:
            time.sleep(0.2)
            self.launch()

    def connect_agent(self) -> None:
        """A new agent finds the worker."""
        assert self.settings is not None
        self.state = talk.State("")
        self.disconnect_agent()
        sock = socket.socket(socket.AF_UNIX)
        path = str(talk.control_socket(self.run_dir, GROUP))
        wait_until(lambda: _try_connect(sock, path), f"the worker of {self.name} listens")
        self._socket = sock
        threading.Thread(target=self._listen, args=(sock,), daemon=True).start()
        self.send(self.settings)

    def disconnect_agent(self) -> None:
        """The agent dies."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def send(self, message: talk.ToWorker) -> None:
        """To the worker."""
        assert self._socket is not None
        self._socket.sendall(talk.encode_line(message))

    def _listen(self, sock: socket.socket) -> None:
        lines = talk.Lines(talk.ToAgent)
        with suppress(OSError):
            while data := sock.recv(65536):
                for message in lines.feed(data):
                    if isinstance(message, talk.State):
                        self.state = message
                    elif isinstance(message, talk.Event):
                        self.events.append(message)
                    else:
                        sock.sendall(talk.encode_line(self._store.handle_request(self.name, self.epoch, message)))

    def promote(self, **flags: bool) -> None:
        """The group starts here: done when the directory is mounted. ``flags``: see :class:`talk.Write`."""
        self._store.epoch += 1
        self.epoch = self._store.epoch
        self.send(talk.Write(self._store.replica_set, self.epoch, **flags))  # type: ignore[arg-type]
        wait_until(lambda: self.state.role == talk.Role.WRITING, f"{self.name} writes", self)

    @property
    def is_alive(self) -> bool:
        """Is there a worker?"""
        return self.worker is not None and self.worker.poll() is None

    def event_log(self) -> str:
        """All events."""
        return "\n".join(event.text for event in self.events)

    def corrupt(self, name: str) -> None:
        """The disk gives another byte than it was given; its worker does not know."""
        directory, _ = exposure.open_past_view(str(self.path))
        file = os.open(name, os.O_WRONLY, dir_fd=directory)
        os.pwrite(file, b"!", 1000)
        os.close(file)
        os.close(directory)

    def stop(self) -> None:
        """In order: the worker ends with status 0."""
        assert self.worker is not None
        self.send(talk.End())
        assert self.worker.wait(TIMEOUT_SECONDS) == 0

    def kill(self) -> None:
        """As the fence does: the connection to the kernel first."""
        worker, self.worker = self.worker, None  # nobody starts it anew
        assert worker is not None
        for path in mount.mount_points(str(self._base_dir)):
            mount.abort_connection(path)
        worker.send_signal(signal.SIGCONT)
        worker.kill()
        worker.wait()

    # ---- its disk ----

    def create_disk(self, megabytes: int, fs_type: str = "ext4") -> None:
        """An own file system below the directory; what was not synced is gone after :meth:`lose_power`."""
        with self._image.open("wb") as file:
            file.truncate(megabytes << 20)
        options = ["-F", "-m", "0", "-E", "lazy_itable_init=0"] if fs_type == "ext4" else ["-f"]
        subprocess.run([f"mkfs.{fs_type}", "-q", *options, self._image], check=True)
        self.mount_disk()

    def lose_power(self) -> None:
        """Nothing that waits in memory reaches the disk any more."""
        if self.is_alive:
            self.kill()
        exposure.unmount(str(self.path))
        disk = os.open(self.path, os.O_RDONLY)
        fcntl.ioctl(disk, _EXT4_IOC_SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))
        os.close(disk)
        self.unmount_disk()
        # Labs that began meanwhile have copies of all mounts: the dead file system may live on there.
        new_image = self._image.with_name(f"disk-{time.monotonic_ns()}.img")
        subprocess.run(["cp", "--sparse=always", self._image, new_image], check=True)
        self._image.unlink()
        self._image = new_image
        self.mount_disk()

    def unmount_disk(self) -> None:
        """No worker has it."""
        exposure.unmount(str(self.path))
        subprocess.run(["umount", self.path], check=True)

    def mount_disk(self) -> None:
        """With what is on it."""
        subprocess.run(["mount", "-o", "loop", self._image, self.path], check=True)

    def close(self) -> None:
        """Nothing is left of it."""
        self.closed = True
        self.proxy.close()
        if self.is_alive:
            self.kill()
        for name in os.listdir(self._base_dir):  # also what is in no settings any more
            exposure.unmount(str(self._base_dir / name))
        self.disconnect_agent()
        if os.path.ismount(self.path):
            subprocess.run(["umount", self.path], check=True)


class Environment:
    """Some nodes, and who runs their doors."""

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
        """Placement does this when no whole copy was heard for a while."""
        incarnations = {other.name: other.state.life for other in self.nodes if other.state.life}
        self.store.replica_set = self.store.replica_set.permit_primary(node.name, incarnations)

    def init_replica_set(self, first: str = "n1") -> None:
        """No copy has notes yet."""
        self.store.replica_set = initial_set({node.name: None for node in self.nodes}, first)

    def start(self) -> None:
        """The copies are new, all run, and the first one writes."""
        self.init_replica_set()
        for node in self.nodes:
            node.start()
        self.nodes[0].promote()

    def assert_identical(self) -> dict[str, tuple[object, ...]]:
        """What lies in all copies alike, once they are in step. Times of written files are exact from a sync on."""
        self.wait_in_sync(*self.nodes)
        for node in self.nodes:
            if node.state.role == talk.Role.WRITING:
                fsync_files(node.path)
        self.wait_in_sync(*self.nodes)  # a copy that came back may have been left behind by that
        first, *others = (snapshot_tree(node.path) for node in self.nodes)
        for other in others:
            differences = {
                n: (first.get(n), other.get(n)) for n in first.keys() | other.keys() if first.get(n) != other.get(n)
            }
            assert not differences, ascii(differences)[:1000]
        return first

    def wait_in_sync(self, *nodes: Node) -> None:
        """Wait until the set has exactly these, as they are now."""

        def is_expected_set() -> bool:
            return dict(self.store.replica_set.members) == {node.name: node.state.life for node in nodes}

        wait_until(is_expected_set, f"the set is {', '.join(node.name for node in nodes)}", *self.nodes)

    def close(self) -> None:
        for listener in self._listeners:
            listener.cancel()
        for node in self.nodes:
            node.close()


@contextmanager
def create_environment(base_dir: Path, count: int = 2, **settings: Any) -> Iterator[Environment]:
    """With all that the agent says: see :meth:`Node.configure` and :class:`hasys.directories.talk.Settings`."""
    with start_blocking_portal() as portal:
        env = Environment(base_dir, count, portal, **settings)
        try:
            yield env
        finally:
            env.close()


def wait_until(condition: Callable[[], bool], description: str, *nodes: Node) -> None:
    """Wait for it. Fails with what the nodes say."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        details = "".join(f"\n{node.name}: {node.state} {node.events}" for node in nodes)
        assert time.monotonic() < deadline, f"not in time: {description}{details}"
        time.sleep(0.01)


def fsync_files(path: Path) -> None:
    """Each file that lies there."""
    for entry in path.rglob("*"):
        if entry.is_file() and not entry.is_symlink():
            with entry.open("rb") as file:
                os.fsync(file.fileno())


def snapshot_tree(path: Path) -> dict[str, tuple[object, ...]]:
    """All that lies in a copy, as it must be the same on every other one."""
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
