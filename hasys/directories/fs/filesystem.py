"""The FUSE file system that covers a replicated directory and serves requests from the directory underneath."""

import os
from collections.abc import Callable
from functools import partial

from hasys.directories import native
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.attributes import AttributeHandlers
from hasys.directories.fs.directory_entry_requests import NamespaceHandlers
from hasys.directories.fs.dirty_pages import DirtyPageFlusher, Pages
from hasys.directories.fs.file_io import FileHandlers
from hasys.directories.fs.inode_cache_limiter import CacheLimiter
from hasys.directories.fs.inode_numbers import LocalInodeNumbers, StableInodeNumbers
from hasys.directories.fs.prefetch import blocks_read
from hasys.directories.fs.rename_requests import RenameHandlers
from hasys.directories.fs.request_prefetcher import RequestPrefetcher
from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import FILE
from hasys.directories.fuse.connection import FuseConnection
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.fuse.mount import increase_read_ahead, mount
from hasys.directories.fuse.protocol import STATFS_OUT, Op
from hasys.directories.protocol.primary import Primary
from hasys.directories.protocol.storage_interfaces import Replicator
from hasys.directories.storage.file_access_by_id import DiskStore


class FuseFileSystem:
    """One FUSE mount. A primary that starts again creates a new one."""

    def __init__(
        self,
        path: str,
        disk: DiskStore,
        replicator: Replicator,
        loop: EventLoop,
        on_ended: Callable[[], None],
        on_disk_error: Callable[[str], bool] = lambda _reason: False,
        name: str = "hasys",
        stable_inodes: bool = False,
        write_back: bool = False,
    ) -> None:
        """Mount the file system. Requests wait until the event loop runs.

        ``on_ended`` is called when the mount has been unmounted or aborted. ``on_disk_error`` is called with each error
        of the local disk; if it returns True, another replica takes over and the request gets no reply. With
        ``stable_inodes``, files have the same inode numbers on every replica, as an NFS server needs. With
        ``write_back``, the kernel caches writes, and only a sync waits for the other replicas.
        """
        self._tree = disk.tree
        self._loop = loop
        self._on_ended = on_ended
        root = disk.tree.root.file
        assert root is not None
        fs_syscalls.enable_impersonation()
        self.connection = FuseConnection(mount(path, root, name), self._on_unmounted, write_back)
        self.connection.on_initialized = partial(increase_read_ahead, path)
        inode_numbers = StableInodeNumbers(disk.tree, loop.readers) if stable_inodes else LocalInodeNumbers(disk.tree)
        self._nodes = inode_numbers.nodes
        self._flusher = DirtyPageFlusher(self.connection, loop)
        context = RequestContext(disk, replicator, self.connection, on_disk_error, inode_numbers, self._flusher)
        cache_limiter = CacheLimiter(context, loop, path)
        for group in (
            NamespaceHandlers(context, cache_limiter),
            RenameHandlers(context),
            AttributeHandlers(context),
            FileHandlers(context, loop.readers),
        ):
            self.connection.handlers.update(group.handlers)
        self.connection.handlers[Op.STATFS] = self._statfs
        self.connection.prefetcher = RequestPrefetcher(context, loop)
        if isinstance(replicator, Primary):
            replicator.lookahead.disk_reads = blocks_read
        ready = self.connection.ready
        if isinstance(replicator, Primary) and not native.DISABLED_REASON:
            syncs = loop.syncs if isinstance(loop.syncs, native.extension.Syncs) else None
            ready = native.extension.Requests(
                self.connection,
                inode_numbers.nodes,
                disk.unsynced_files,
                replicator,
                replicator.stream,
                replicator.pending,
                syncs,
                None if stable_inodes else disk.tree,
                cache_limiter.check,
            ).ready
        loop.watch(self.connection.fd, ready)

    def flush_dirty_pages(self, on_done: Callable[[], None]) -> None:
        """Call ``on_done`` once the kernel has written back all files. It has none after a complete unmount."""
        if not self.connection.write_back or self.connection.fd < 0:
            on_done()
        else:
            # The kernel does not know the placeholders of retired IDs, whose numbers are negative.
            files = [Pages(number) for number, node in self._nodes.items() if node.kind == FILE and number > 0]
            self._flusher.flush(files, on_done)

    def close(self) -> None:
        """Close the FUSE connection. Every request that still waits for a reply fails."""
        self._loop.unwatch(self.connection.fd)
        self.connection.close()

    def _on_unmounted(self) -> None:
        self.close()
        self._on_ended()

    def _statfs(self, unique: int, _node_id: int, _body: memoryview, _uid: int, _gid: int) -> None:
        s = os.fstatvfs(self._tree.open(self._tree.root))
        self.connection.reply(
            unique,
            STATFS_OUT.pack(
                s.f_blocks, s.f_bfree, s.f_bavail, s.f_files, s.f_ffree, s.f_bsize, s.f_namemax, s.f_frsize, 0, *[0] * 6
            ),
        )
