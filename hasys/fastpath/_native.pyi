"""Types of the C extension in this directory.

The extension handles only the common cases. Everything else goes through the same Python objects as without it.
"""

import ssl
import threading
from collections.abc import Callable
from types import ModuleType
from typing import Any, TypeAlias

from hasys.directories.links import Link
from hasys.directories.secured import Secured
from hasys.directories.tree import Node
from hasys.fuse.connection import Connection
from hasys.fuse.syncs import Syncs as Reference
from hasys.replication.changes import Id
from hasys.replication.pending import Pending
from hasys.replication.port import Entry
from hasys.replication.stream import Stream
from hasys.replication.writer import Writer

Files: TypeAlias = tuple[tuple[dict[Id, Node], dict[Node, int]], ...]

class Pipe:
    """The fast path for one connection of a :class:`hasys.directories.links.Link`."""

    def __new__(
        cls,
        sock: Secured,
        tls: Any,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        lock: threading.Lock,
        wire: ModuleType,
        files: Files,
        direct: Callable[[Any], object] | None,
        confirmed: Callable[[Any, int, bool], None] | None,
        pending: Pending | None,
        syncs: Syncs | None,
    ) -> Pipe: ...
    def take(self) -> int: ...
    def hear(self, link: Link, received: Callable[[Link, int, Any], None]) -> bool: ...
    def attend(self, link: Link, received: Callable[[Link, int, Any], None]) -> None: ...
    def ready(self, events: int) -> None: ...

class Requests:
    """The FUSE request handler of one mount. It replaces :meth:`hasys.fuse.connection.Connection.ready`."""

    def __new__(
        cls,
        connection: Connection,
        nodes: dict[int, Node],
        written: dict[Node, int],
        writer: Writer,
        stream: Stream,
        pending: Pending,
        syncs: Syncs | None,
    ) -> Requests: ...
    def ready(self, _events: int) -> None: ...

class Syncs(Reference):
    """A replacement for :class:`hasys.fuse.syncs.Syncs` that runs fsync in threads."""

def entries(
    directory: int,
    names: list[bytes],
    depth: int,
    small: int,
    device: int,
    birth: int,
    tree: tuple[dict[int, Node], dict[Id, Node]],
    known: dict[bytes, tuple[Id, bytes]],
    make: type[Entry],
    /,
) -> list[Entry | bytes | None]:
    """Return for each name its entry, None if it does not exist, or the name itself if Python must scan it."""
