"""Defer the FUSE requests that would wait for the disk, until a thread has prefetched what they need.

A deferred request has had no effect, so it is equivalent to one that arrives later. The kernel holds its locks and its
references to the nodes until the reply.
"""

import os
import time
from collections.abc import Callable
from functools import partial

from hasys.directories.fs import allocation, deleted_files, freed_ranges, prefetch
from hasys.directories.fs.attributes import is_flush_after_unlink
from hasys.directories.fs.hard_link_search import HardLinkSearch
from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import ABSENT_XATTR_BITS, Node
from hasys.directories.fs.warm_clients import WarmClients
from hasys.directories.fuse import protocol
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.fuse.protocol import IN_HEADER, Op

STALL_SECONDS = 0.0003
"""A shorter wait for the disk costs about as much as a prefetch."""
MAX_PREFETCH_SECONDS = 5.0
"""A request then runs without its prefetch. The agent recognizes a hung disk by the event loop that waits for it."""
LARGE_RANGE_BYTES = 16 << 20
"""The extents of a smaller range are too few to be worth a prefetch."""

_END_OF_DIRECTORY = (1 << 63) - 1
"""The position after the last entry on ext4 and Btrfs. Every listing ends with a request for it."""
_QUERIES = frozenset({Op.LOOKUP, Op.GETATTR, Op.READLINK, Op.READDIR, Op.READDIRPLUS, Op.GETXATTR, Op.LISTXATTR})
"""The requests whose waits a prefetch avoids completely. A change may also read allocation bitmaps, for example."""
_OBJECT_CHANGES = frozenset({Op.WRITE, Op.SETATTR, Op.FALLOCATE, Op.SETXATTR, Op.REMOVEXATTR, Op.FSYNC})
_NAME_OFFSETS: dict[int, int] = {
    Op.LOOKUP: 0,
    Op.UNLINK: 0,
    Op.RMDIR: 0,
    Op.SYMLINK: 0,
    Op.MKNOD: protocol.MKNOD_IN.size,
    Op.MKDIR: protocol.MKDIR_IN.size,
    Op.LINK: protocol.UINT64.size,
    Op.RENAME: protocol.UINT64.size,
    Op.RENAME2: protocol.RENAME2_IN.size,
}
"""Where a request has the name that it looks up in its directory."""
_SPACE_REQUESTS = frozenset({Op.STATFS, Op.FALLOCATE})
_PREDICTED = _QUERIES | {*_NAME_OFFSETS, Op.LSEEK}
"""The requests for which a warm client skips the probe and the prefetch."""
_DEFERRABLE = _PREDICTED | _OBJECT_CHANGES | {Op.READ, Op.FSYNCDIR, Op.STATFS}


class RequestPrefetcher:
    """Stands between the connection and the request handlers of one mount.

    The native fast path accesses the public attributes and methods by name.
    """

    def __init__(self, context: RequestContext, loop: EventLoop) -> None:
        self._context = context
        self._connection = context.connection
        self._loop = loop
        self._hard_links = HardLinkSearch(context.tree, loop.readers)
        self.readers = loop.metadata_readers
        self.clients = WarmClients()
        self.warm_clients = self.clients.ids
        self.deadlines: dict[Callable[[], None], float] = {}
        """When each request that waits for a prefetch continues at the latest, oldest first."""
        self._is_timer_running = False

    def handle(self, request: memoryview) -> None:
        """Pass a request to its handler, now or after a prefetch."""
        _, operation, _, _, _, _, client, _, _ = IN_HEADER.unpack_from(request)
        if operation == Op.LINK and (source := self._find_nameless_source(request)) is not None:
            self._hard_links.start(source, self._continuation(request))
        elif operation in _PREDICTED and client in self.warm_clients:
            blocks, started = prefetch.blocks_read(), time.monotonic()
            self._connection.dispatch(request)
            if (seconds := time.monotonic() - started) >= STALL_SECONDS and prefetch.blocks_read() != blocks:
                self.on_stall(operation, client, seconds)
        elif operation not in _DEFERRABLE or not self.defer(request):
            self._connection.dispatch(request)

    def _find_nameless_source(self, request: memoryview) -> Node | None:
        """Return the file of a LINK if a name of it must be searched for first. The header names the directory."""
        try:
            source = self._context.node(protocol.UINT64.unpack_from(request, IN_HEADER.size)[0])
        except OSError:  # The handler reports it.
            return None
        return source if self._hard_links.is_needed(source) else None

    def on_stall(self, operation: int, client: int, seconds: float) -> None:
        """Record that the request of a warm client has waited for the disk in the event loop."""
        if operation in _QUERIES:
            self.clients.record_stall(client, seconds, time.monotonic())
        else:
            self.warm_clients.discard(client)

    def defer(self, request: memoryview | bytes) -> bool:
        """Take over a request and return True, unless it can be handled at once."""
        _, operation, _, node_id, _, _, client, _, _ = IN_HEADER.unpack_from(request)
        try:
            node, body = self._context.node(node_id), memoryview(request)[IN_HEADER.size :]
            if operation == Op.SETATTR and is_flush_after_unlink(node, body):
                return False
            read = self._missing_read(operation, node, body)
        except OSError:  # The handler reports it.
            return False
        if operation in _OBJECT_CHANGES and self._hard_links.is_needed(node):
            self._hard_links.start(node, self._continuation(request))
        elif operation in _SPACE_REQUESTS and (close := deleted_files.last_pending_close()):
            resume = self._continuation(request)
            close.add_done_callback(lambda _: self._loop.call_soon(resume))
        elif read is not None:
            resume = self._continuation(request)
            self.set_deadline(resume)
            on_done = partial(self._on_prefetched, operation, client, resume)
            if self.readers is None or not prefetch.prefetch_natively(self.readers, node, read, on_done):
                prefetch.prefetch(self._loop.readers, node, read, on_done)
        else:
            self._record(operation, client, False)
            return False
        return True

    def set_deadline(self, resume: Callable[[], None]) -> None:
        """Call ``resume`` when its prefetch is overdue, unless it has been removed from ``deadlines`` by then."""
        self.deadlines[resume] = time.monotonic() + MAX_PREFETCH_SECONDS
        if not self._is_timer_running:
            self._start_timer()

    def _continuation(self, request: memoryview | bytes) -> Callable[[], None]:
        """Return a function that dispatches a copy of the request. A view would keep a large buffer in use."""
        return partial(self._resume, bytes(request))

    def _resume(self, request: bytes) -> None:
        if self._connection.fd >= 0:
            self._connection.dispatch(memoryview(request))

    def _on_prefetched(self, operation: int, client: int, resume: Callable[[], None], has_read_disk: bool) -> None:
        self._record(operation, client, has_read_disk)
        if self.deadlines.pop(resume, None) is not None:
            resume()

    def _start_timer(self) -> None:
        if self.deadlines and not self._is_timer_running:
            self._is_timer_running = True
            self._loop.call_later(next(iter(self.deadlines.values())) - time.monotonic(), self._resume_overdue)

    def _resume_overdue(self) -> None:
        self._is_timer_running, now = False, time.monotonic()
        for resume in [resume for resume, deadline in self.deadlines.items() if deadline <= now]:
            del self.deadlines[resume]
            resume()
        self._start_timer()

    def _record(self, operation: int, client: int, has_read_disk: bool) -> None:
        if operation in _PREDICTED:
            self.clients.record(client, has_read_disk, time.monotonic())

    def _missing_read(self, operation: int, node: Node, body: memoryview) -> prefetch.Read | None:
        """Return what a request needs and may not find in the cache."""
        if operation in _NAME_OFFSETS:
            name = bytes(body[_NAME_OFFSETS[operation] :]).partition(b"\0")[0]
            return None if name == b".." or prefetch.is_cached(node, name) else partial(prefetch.read_entry, name)
        if operation in _QUERIES:
            read = self._metadata_read(operation, node, body)
        else:
            read = _data_read(operation, node, body)
        return read or (None if node.file is not None or prefetch.is_cached(node) else prefetch.read_xattrs)

    def _metadata_read(self, operation: int, node: Node, body: memoryview) -> prefetch.Read | None:
        match operation:
            case Op.READDIR | Op.READDIRPLUS:
                _, position, size, *_ = protocol.READ_IN.unpack_from(body)
                if position == _END_OF_DIRECTORY:
                    return None
                is_plus = operation == Op.READDIRPLUS
                entries = size // (protocol.DIRENT.size + 8 + (protocol.ENTRY.size if is_plus else 0))
                inodes = entries if is_plus or self._context.inode_numbers.stable else 0
                return partial(prefetch.read_listing, position, size, inodes)
            case Op.GETXATTR:
                bit = ABSENT_XATTR_BITS.get(bytes(body[protocol.GETXATTR.size : -1]), 0)
                return None if node.absent_xattrs & bit else prefetch.read_xattrs
            case Op.LISTXATTR:
                return prefetch.read_xattrs
            case Op.READLINK:
                return prefetch.read_link
        return None


def _data_read(operation: int, node: Node, body: memoryview) -> prefetch.Read | None:
    match operation:
        case Op.WRITE:
            pages = prefetch.partial_pages(*protocol.WRITE_IN.unpack_from(body)[1:3])
            if pages and (node.file is None or not prefetch.are_pages_cached(node.file, pages)):
                return partial(prefetch.read_pages, pages)
        case Op.SETATTR:
            valid, _, _, size, *_ = protocol.SETATTR_IN.unpack_from(body)
            if valid & protocol.SetattrFlag.SIZE and (
                node.file is None or os.fstat(node.file).st_size - size >= LARGE_RANGE_BYTES
            ):
                return partial(freed_ranges.prepare, size, 1 << 63)
        case Op.FALLOCATE:
            _, offset, length, mode, _ = protocol.FALLOCATE_IN.unpack_from(body)
            if length >= LARGE_RANGE_BYTES:
                return allocation.preparation(mode, offset, min(length, allocation.MIN_STEP_BYTES))
        case Op.LSEEK:
            return partial(_seek, *protocol.LSEEK_IN.unpack_from(body)[1:3])
    return None


def _seek(offset: int, whence: int, file: int) -> None:
    with prefetch.reopened(file) as fd:
        os.lseek(fd, offset, whence)
