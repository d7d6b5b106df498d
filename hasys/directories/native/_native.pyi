"""Types of the C extension in this directory.

The extension handles only the common cases. Everything else goes through the same Python objects as without it.
"""

import ssl
import threading
from collections.abc import Callable, Sized
from types import ModuleType
from typing import Any

from hasys.directories.fs.tree import Node, Tree
from hasys.directories.fuse.async_fsync import AsyncFsync
from hasys.directories.fuse.connection import FuseConnection
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.pending_writes import PendingWrites
from hasys.directories.protocol.primary import Primary
from hasys.directories.protocol.storage_interfaces import DirEntry
from hasys.directories.worker.peer_connections import TlsLink
from hasys.directories.worker.tls_socket import TlsSocket

type Files = tuple[tuple[dict[ObjectId, Node], dict[Node, int], Tree], ...]

class Pipe:
    """The fast path for one connection of a :class:`hasys.directories.worker.peer_connections.TlsLink`."""

    def __new__(
        cls,
        sock: TlsSocket,
        tls: Any,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        lock: threading.Lock,
        wire: ModuleType,
        files: Files,
        direct: Callable[[Any], object] | None,
        confirmed: Callable[[Any, int, bool], None] | None,
        pending: PendingWrites | None,
        syncs: Syncs | None,
    ) -> Pipe: ...
    def encrypt_gathered(self) -> None: ...
    def take(self) -> int: ...
    def process(self, link: TlsLink, received: Callable[[TlsLink, int, Any], None]) -> bool: ...
    def set_handler(self, link: TlsLink, received: Callable[[TlsLink, int, Any], None]) -> None: ...
    def ready(self, events: int) -> None: ...

class Requests:
    """The FUSE request handler of one mount. It replaces
    :meth:`hasys.directories.fuse.connection.FuseConnection.ready`.
    """

    def __new__(
        cls,
        connection: FuseConnection,
        nodes: dict[int, Node],
        written: dict[Node, int],
        writer: Primary,
        stream: ChangeStream,
        pending: PendingWrites,
        syncs: Syncs | None,
        tree: Tree | None = None,
        on_node_added: Callable[[], None] | None = None,
    ) -> Requests: ...
    def ready(self, _events: int) -> None: ...

class Syncs(AsyncFsync):
    """A replacement for :class:`hasys.directories.fuse.async_fsync.AsyncFsync` that runs fsync in threads."""

    def count_failures(self) -> int:
        """Wait for the fsyncs that are running, and return how many have ever failed. Any thread may call this."""

class MetadataReaders:
    """Threads for the frequent reads of :mod:`hasys.directories.fs.prefetch`. Raises ``OSError`` before Linux 5.6.

    Each read takes a descriptor, which the caller may close at once, and a path below it, which may be empty. It
    returns False if it could not be started. Otherwise, :meth:`ready` tells ``on_done`` whether a disk was read.
    """

    @property
    def fd(self) -> int: ...
    def read_entry(self, start: int, path: bytes, on_done: Callable[[bool], None], /) -> bool: ...
    def read_xattrs(self, start: int, path: bytes, on_done: Callable[[bool], None], /) -> bool: ...
    def read_listing(
        self, start: int, path: bytes, on_done: Callable[[bool], None], position: int, size: int, inodes: int, /
    ) -> bool: ...
    def ready(self, events: int, /) -> None: ...
    def close(self) -> None: ...

def is_path_cached(directory: int, path: bytes, /) -> bool:
    """Return the result of :func:`hasys.directories.fs.syscalls.is_path_cached`."""

def handle_events(
    loop: EventLoop,
    epoll_fd: int,
    handlers: dict[int, Callable[[int], None]],
    callbacks: Sized,
    timers: list[tuple[float, int, Callable[[], None]]],
    /,
) -> None:
    """Wait for events and call their handlers, until a callback or a timer is due or the loop has been stopped."""

def fingerprints(directory: int, names: list[bytes], birth_time: int, /) -> list[tuple[bytes, bytes]]:
    """Return the result of ``ObjectStore.fingerprint_entries``."""

def load_entries(directory: int, names: list[bytes], max_size: int, /) -> None:
    """Read the inodes of these entries into the kernel's cache, and the data of files of up to ``max_size`` bytes."""

def select_inodes(
    table: bytes | memoryview, record_bytes: int, record_format: int, ranges: bytes, /
) -> list[tuple[int, int]]:
    """Return the index and the ctime of each inode that has a name, and a ctime in one of the ranges."""

def select_names(directory: int, ranges: bytes, by_inode: bool, /) -> tuple[int, list[bytes]]:
    """Read the next part of a directory, as :func:`hasys.directories.storage.parallel_walk.read_names` yields it."""

def entries(
    directory: int,
    names: list[bytes],
    depth: int,
    small: int,
    device: int,
    birth: int,
    tree: tuple[dict[int, Node], dict[ObjectId, Node]],
    known: dict[bytes, tuple[ObjectId, bytes]],
    make: type[DirEntry],
    /,
) -> list[DirEntry | bytes | None]:
    """Return for each name its entry, None if it does not exist, or the name itself if Python must scan it."""
