"""The work that a receiver does outside the ordered processing of its messages."""

import os
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial

from hasys.directories.fs import freed_ranges, prefetch
from hasys.directories.fs.deleted_files import LARGE_FILE_BYTES
from hasys.directories.fs.tree import FILE, Node
from hasys.directories.fuse.event_loop import Callback, EventLoop
from hasys.directories.protocol.changes import AttributesChanged, ObjectId, Written
from hasys.directories.protocol.messages import Located
from hasys.directories.protocol.receiver import RELEASES_PER_STEP
from hasys.directories.protocol.resync_receiver import LocatedObjects
from hasys.directories.storage.file_access_by_id import DISK_ERROR_PREFIX, DISK_FAILURE_ERRNOS, DiskStore

_RELEASE_PAUSE_SECONDS = 0.005
_MAX_ANNOUNCED = 4096
_MAX_PAGE_READS = 256
"""Each read holds a descriptor while it waits for a thread."""


class ReceiverBackground:
    """Reads and truncates in threads, and releases the objects of an ended connection in small steps."""

    def __init__(self, loop: EventLoop, disks: Iterable[DiskStore], on_disk_failed: Callable[[str], None]) -> None:
        self._loop = loop
        self._on_disk_failed = on_disk_failed
        self._disks = tuple(disks)
        self._announced: dict[ObjectId, Node] = {}
        """Placeholders for the objects whose ``Located`` may still be queued. They are not part of any tree."""
        self._page_reads = 0
        # The pools of the event loop cannot be waited for, because they start a queued job only while the loop runs.
        self._truncation_thread = ThreadPoolExecutor(1, "truncations")
        self._truncation: Future[str] | None = None

    def prefetch(self, message: Located | Written, on_done: Callback) -> bool:
        """Start to read what a message needs. Return False, and never call ``on_done``, if that is cached."""
        if isinstance(message, Written):
            return self._prefetch_pages(message, on_done)
        parent = self._find(message.parent)
        if parent is None or b"\0" in message.name:
            return False
        if len(self._announced) >= _MAX_ANNOUNCED:
            self._announced.clear()
        node = self._announced[message.id] = Node(0, 0, parent, message.name, None)
        if prefetch.is_cached(node):
            return False
        prefetch.prefetch(self._loop.readers, node, prefetch.read_xattrs, lambda _: self._loop.call_soon(on_done))
        return True

    def _find(self, id: ObjectId) -> Node | None:
        return next(filter(None, (disk.tree.ids.get(id) for disk in self._disks)), None) or self._announced.get(id)

    def _prefetch_pages(self, write: Written, on_done: Callback) -> bool:
        offsets = prefetch.partial_pages(write.offset, len(write.data))
        if not offsets or offsets[-1] >> 63 or self._page_reads >= _MAX_PAGE_READS:
            return False
        if (node := self._find(write.id)) is None:
            return False
        if node.file is not None and (node.kind != FILE or prefetch.are_pages_cached(node.file, offsets)):
            return False

        def on_read(_has_read_disk: bool) -> None:
            self._page_reads -= 1
            on_done()

        self._page_reads += 1
        prefetch.prefetch(self._loop.readers, node, partial(prefetch.read_pages, offsets), on_read)
        return True

    def start_truncation(self, change: AttributesChanged, on_done: Callback) -> Callback | None:
        """Truncate a file in a thread if that may free many blocks, and return a function that waits for it."""
        size = change.attributes.size
        tree = next((disk.tree for disk in self._disks if change.id in disk.tree.ids), None)
        if size is None or tree is None or tree.ids[change.id].kind != FILE:
            return None
        with suppress(OSError):  # The event loop then makes the change, and gets the error.
            stat = os.fstat(fd := tree.open(tree.ids[change.id]))
            if min(stat.st_size - size, stat.st_blocks * 512) >= LARGE_FILE_BYTES:
                self._truncation = self._truncation_thread.submit(_truncate_and_close, os.dup(fd), size)
                self._truncation.add_done_callback(lambda _: self._loop.call_soon(on_done))
                return self.wait_for_truncation
        return None

    @property
    def is_truncating(self) -> bool:
        """Whether a thread has begun a change that the event loop has not completed yet."""
        return self._truncation is not None

    def wait_for_truncation(self) -> None:
        """Block until no thread changes the replica."""
        truncation, self._truncation = self._truncation, None
        if truncation is not None and (failure := truncation.result()):
            self._on_disk_failed(failure)

    def release(self, located: LocatedObjects) -> None:
        """Release the objects without delaying a promotion. There can be as many as the primary had cached."""
        for disk in self._disks:
            disk.apply_primary_mtimes()
        self._release_next(located)

    def _release_next(self, located: LocatedObjects) -> None:
        if located.forget_some(RELEASES_PER_STEP):
            self._loop.call_later(_RELEASE_PAUSE_SECONDS, partial(self._release_next, located))


def _truncate_and_close(fd: int, size: int) -> str:
    """Return the reason if the disk has failed. Any other error recurs when the event loop applies the change."""
    try:
        with suppress(OSError):
            freed_ranges.prepare(size, 1 << 63, fd)
        os.ftruncate(fd, size)
    except OSError as error:
        if error.errno in DISK_FAILURE_ERRNOS:
            return f"{DISK_ERROR_PREFIX}: {error.strerror}"
    finally:
        os.close(fd)
    return ""
