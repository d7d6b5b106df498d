"""The on-disk implementation of the object store, which addresses the files of one directory by ID."""

import errno
import os
import stat as modes
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from hashlib import blake2b

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.create_remove_rename import (
    create,
    quote_name,
    remove,
    rename,
    undo_create,
    validate_entry_name,
)
from hasys.directories.fs.deleted_files import with_reclaimed_space
from hasys.directories.fs.tree import DIRECTORY, FILE, ID_XATTR, SYMLINK, Node, Tree
from hasys.directories.fuse.thread_pool import Threads
from hasys.directories.protocol import object_diff
from hasys.directories.protocol.acl_aliases import ALIAS_PREFIX
from hasys.directories.protocol.changes import (
    STAGING,
    Allocated,
    Attributes,
    AttributesChanged,
    Change,
    Created,
    Linked,
    ObjectId,
    Removed,
    Renamed,
    Written,
    XattrChanged,
)
from hasys.directories.protocol.storage_interfaces import (
    AccessError,
    ApplyError,
    DigestDepth,
    DirEntry,
    Fingerprints,
    IdMismatchError,
    Location,
    NoSpaceError,
    ObjectState,
)
from hasys.directories.storage.background_reads import BackgroundReads, read_data, read_layout
from hasys.directories.storage.bulk_io import BulkIO, read_xattrs, set_initial_attributes
from hasys.directories.storage.excluded_files import ExcludedFileBackup, contains_excluded
from hasys.directories.storage.resync_backups import StagingDirectory
from hasys.directories.storage.writeback import Executor, Writeback
from hasys.linux import selinux
from hasys.linux.file_attributes import set_attributes
from hasys.model.coded_messages import msg
from hasys.model.directory_exclusions import EXCLUDED, child_exclusion

DISK_ERROR_PREFIX = "the disk answers"
"""The start of the message for an operation that failed because of the replica's disk."""
DISK_FAILURE_ERRNOS = {errno.EIO, errno.EROFS, errno.ENODEV, errno.ENXIO, 117}
"""The errors that indicate a failed disk rather than an invalid change. 117 (EUCLEAN) means a corrupt file system."""
_ERROR_TYPES: Mapping[int | None, type[ApplyError]] = {
    errno.ENOSPC: NoSpaceError,
    errno.EDQUOT: NoSpaceError,
    errno.ENOENT: ApplyError,
    errno.ESTALE: ApplyError,  # The tree's error for an object that has lost its last name.
}
_MIN_ENTRY_BYTES = 16
"""About what a short name adds to the size of a directory on ext4, XFS and btrfs."""


class DiskStore:
    """Implements :class:`hasys.directories.protocol.storage_interfaces.ObjectStore` for one replicated directory."""

    def __init__(
        self,
        tree: Tree,
        executor: Executor,
        on_failed: Callable[[str], None] = lambda _reason: None,
        readers: Threads | None = None,
    ) -> None:
        """Create the store. ``on_failed`` is called after a disk failure, which ends the incarnation of the replica."""
        self.tree = tree
        self._executor = executor
        self._on_failed = on_failed
        self._writeback = Writeback(tree, executor, on_failed)
        self._bulk = BulkIO(tree, self._writeback)
        self._reads = BackgroundReads(tree, readers or executor)
        self._appliers: dict[type, Callable[..., None]] = {
            Created: self._create,
            Linked: self._link,
            Removed: self._remove,
            Renamed: self._rename,
            Written: self._write,
            Allocated: self._allocate,
            AttributesChanged: self._set_attributes,
            XattrChanged: self._set_xattr,
        }
        self._staging = StagingDirectory(tree, executor, self._writeback.sync_in_background)
        self.excluded_file_backup = ExcludedFileBackup(tree)

    def close(self) -> None:
        """Close the descriptors that the store itself holds."""
        self._writeback.close()

    # ---- lookup

    def locate(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        with self._translating_errors():
            node, _ = self.tree.lookup(self._require_node(parent), validate_entry_name(name))
            if self.tree.get_or_assign_id(node) != id:
                self.tree.drop_if_unused(node)
                raise IdMismatchError(
                    msg(
                        "directory_replica.id_mismatch",
                        "{name} refers to another object on this replica",
                        name=quote_name(name),
                    )
                )
            node.refs += 1

    def retain(self, id: ObjectId) -> bool:
        node = self.tree.ids.get(id)
        if node is None or node.name is None:
            return False
        node.refs += 1
        return True

    def forget(self, id: ObjectId) -> None:
        node = self.tree.ids.get(id)
        if node is not None and id != STAGING and node is not self.tree.root:
            self._writeback.apply_primary_mtime(node)
            self.tree.unref(node)

    def location(self, id: ObjectId) -> Location | None:
        node = self._require_node(id)
        if node.parent is None and node.name == b"" and node is not self.tree.root and id != STAGING:
            self.tree.find_other_hard_link(node)
        if node.parent is None or node.name is None:
            return None
        links = 1 if node.kind == DIRECTORY else self.tree.stat(node).st_nlink
        return Location(self.tree.get_or_assign_id(node.parent), node.name, links)

    def entry(self, directory: ObjectId, name: bytes) -> DirEntry | None:
        with self._translating_errors():
            try:
                node, stat = self.tree.lookup(self._require_node(directory), validate_entry_name(name))
            except FileNotFoundError:
                return None
            return self._entry(name, node, stat)

    def inode_number(self, directory: ObjectId, name: bytes) -> int:
        with self._translating_errors():
            parent = self.tree.open(self._require_node(directory))
            return os.stat(validate_entry_name(name), dir_fd=parent, follow_symlinks=False).st_ino

    def list_names(self, directory: ObjectId, directories_only: bool = False) -> Sequence[bytes]:
        parent = self._require_node(directory)
        with self._translating_errors():
            return self._bulk.list_names(parent, directories_only)

    def is_deleted(self, id: ObjectId) -> bool:
        return id in self.tree.ids and self.tree.ids[id].name is None

    def estimate_name_count(self, directory: ObjectId) -> int:
        with self._translating_errors():
            return self.tree.stat(self._require_node(directory)).st_size // _MIN_ENTRY_BYTES

    def existing_names(self, directory: ObjectId, names: Iterable[bytes]) -> Sequence[bytes]:
        parent = self._require_node(directory)
        with self._translating_errors():
            return self._bulk.existing_names(parent, map(validate_entry_name, names))

    def entries(
        self,
        directory: ObjectId,
        names: Iterable[bytes] | None = None,
        depth: DigestDepth = DigestDepth.NONE,
        adoptable: Mapping[bytes, tuple[ObjectId, bytes]] = frozendict(),
    ) -> Sequence[DirEntry]:
        selected = self.list_names(directory) if names is None else names
        parent = self._require_node(directory)
        with self._translating_errors():
            entries = self._bulk.entries(parent, selected, depth, adoptable)
        if parent.inner is not None:  # The log may have names that were excluded later.
            entries = [
                e for e in entries if child_exclusion(parent.inner, e.name, modes.S_ISDIR(e.mode)) is not EXCLUDED
            ]
        for entry in entries if depth else ():
            if not entry.digest:
                self.locate(entry.id, directory, entry.name)
                entry.digest = object_diff.digest(self.get_state(entry.id))
                self.forget(entry.id)
        return entries

    def foreign_names(self, directory: ObjectId, names: Iterable[bytes]) -> Collection[bytes]:
        parent = self._require_node(directory)
        with self._translating_errors():
            return self._bulk.foreign_names(parent, names)

    def contains_excluded(self, directory: ObjectId, name: bytes) -> bool:
        parent = self._require_node(directory)
        if parent.inner is None:
            return False
        with self._translating_errors():
            path = b"/proc/self/fd/%d/%s" % (self.tree.open(parent), validate_entry_name(name))
            return contains_excluded(path, child_exclusion(parent.inner, name, modes.S_ISDIR(os.lstat(path).st_mode)))

    def is_empty(self) -> bool:
        return not self.list_names(self.tree.get_or_assign_id(self.tree.root)) and not self.list_names(STAGING)

    def _entry(self, name: bytes, node: Node, stat: os.stat_result) -> DirEntry:
        links = 1 if node.kind == DIRECTORY else stat.st_nlink
        entry = DirEntry(name, self.tree.get_or_assign_id(node), stat.st_mode, links)
        self.tree.drop_if_unused(node)
        return entry

    # ---- reading ----

    def get_state(self, id: ObjectId) -> ObjectState:
        node = self._require_node(id)
        with self._translating_errors():
            self._writeback.apply_primary_mtime(node)
            stat = self.tree.stat(node)
            attributes = Attributes(
                modes.S_IMODE(stat.st_mode),
                stat.st_uid,
                stat.st_gid,
                stat.st_size if node.kind == FILE else None,
                fs_syscalls.clamp_time(stat.st_atime_ns),
                fs_syscalls.clamp_time(stat.st_mtime_ns),
            )
            target = os.readlink(b"", dir_fd=self.tree.open(node)) if node.kind == SYMLINK else b""
            return ObjectState(id, stat.st_mode, attributes, stat.st_rdev, target, self.read_xattrs(node))

    def read_xattrs(self, node: Node) -> tuple[tuple[bytes, bytes], ...]:
        """Return the extended attributes of a node, excluding the private ones."""
        return read_xattrs(self.tree.fd_or_path(node))

    def read(self, id: ObjectId, offset: int, size: int) -> bytes:
        with self._translating_errors():
            return os.pread(self.tree.open(self._require_file_node(id)), size, offset)

    def digest(self, id: ObjectId, offset: int, size: int) -> bytes:
        return blake2b(self.read(id, offset, size), digest_size=16).digest()

    def seek_data(self, id: ObjectId, offset: int) -> int:
        with self._translating_errors():
            return fs_syscalls.seek_data(self.tree.open(self._require_file_node(id)), offset)

    def read_data_ahead(self, id: ObjectId, ranges: Sequence[tuple[int, int]], on_done: Callable[[], None]) -> None:
        self._reads.start(id, partial(read_data, ranges), on_done)

    def read_layout_ahead(
        self, id: ObjectId, ranges: Sequence[tuple[int, int]], blocks: int, on_done: Callable[[], None]
    ) -> None:
        self._reads.start(id, partial(read_layout, ranges, blocks), on_done)

    def read_entries_ahead(
        self, directory: ObjectId, names: Sequence[bytes], with_data: bool, on_done: Callable[[], None]
    ) -> None:
        self._reads.load_entries(directory, names, with_data, on_done)

    def list_ahead(
        self, directory: ObjectId, directories_only: bool, on_done: Callable[[list[bytes] | None], None]
    ) -> None:
        self._reads.list_names(directory, directories_only, on_done)

    def fingerprint_entries(
        self, directory: ObjectId, names: Sequence[bytes], on_done: Callable[[Fingerprints | None], None]
    ) -> None:
        self._reads.fingerprint_entries(directory, names, on_done)

    def read_small_file(self, directory: ObjectId, entry: DirEntry) -> tuple[ObjectState, bytes] | None:
        parent = self._require_node(directory)
        with self._translating_errors():
            return self._bulk.read_small_file(parent, entry)

    # ---- changes

    def create_file(self, parent: ObjectId, name: bytes, state: ObjectState, data: bytes) -> bool:
        if (watcher := self.tree.watcher) is not None:
            watcher.record_name(parent, name)
        is_created = self._create_file(parent, name, state, data)
        if is_created and watcher is not None:
            watcher.record_new_file(parent, self.inode_number(parent, name))
        return is_created

    def _create_file(self, parent: ObjectId, name: bytes, state: ObjectState, data: bytes) -> bool:
        directory = self._require_node(parent)
        self._writeback.require_full_sync()  # The file is closed at once.
        with self._translating_errors():
            try:
                return with_reclaimed_space(self._bulk.create_file, directory, validate_entry_name(name), state, data)
            except PermissionError:
                if not fs_syscalls.clear_immutable(self.tree.open(directory)):
                    raise
                return self._bulk.create_file(directory, validate_entry_name(name), state, data)

    def apply(self, change: Change) -> None:
        """Apply a change. If an immutable or append-only flag prevents it, clear the flag and retry."""
        if self.tree.watcher is not None:  # This comes first, because a change may fail partway.
            self.tree.watcher.on_change(change)
        with self._translating_errors():
            try:
                with_reclaimed_space(self._appliers[type(change)], change)
            except PermissionError:
                if not self._clear_immutable(change):
                    raise
                self._appliers[type(change)](change)

    def _clear_immutable(self, change: Change) -> bool:
        """Clear the immutable and append-only flags of everything that a change touches, and return whether any was
        set.

        A user may have set them on this node only.
        """
        nodes = [self.tree.ids.get(getattr(change, field, b"")) for field in ("id", "parent", "to")]
        for directory, field in ((nodes[1], "name"), (nodes[2], "new")):
            with suppress(OSError):
                if directory is not None:
                    nodes.append(self.tree.lookup(directory, validate_entry_name(getattr(change, field)))[0])
        return bool([node for node in nodes if node is not None and fs_syscalls.clear_immutable(self.tree.open(node))])

    def _create(self, change: Created) -> None:
        name = validate_entry_name(change.name)
        parent = self._require_node(change.parent)
        directory = self.tree.open(parent)
        create(directory, name, change.mode, change.device, change.target)
        try:
            node, _ = self.tree.lookup(parent, name)
            set_initial_attributes(
                self.tree.fd_or_path(node), change.uid, change.gid, change.mode, change.xattrs, change.mtime
            )
            id_value = self.tree.id_xattr_value(node, change.id)
            os.setxattr(b"/proc/self/fd/%d/%s" % (directory, name), ID_XATTR, id_value, follow_symlinks=False)
        except OSError:
            undo_create(self.tree, parent, name)
            raise
        node.refs += 1
        node.id = change.id
        self.tree.ids[change.id] = node
        if self.tree.watcher is not None:
            self.tree.watcher.record_object(change.id, 0)

    def _link(self, change: Linked) -> None:
        node, parent, name = (
            self._require_node(change.id),
            self._require_node(change.parent),
            validate_entry_name(change.name),
        )
        target = b"/proc/self/fd/%d" % self.tree.open(node)
        os.link(target, name, dst_dir_fd=self.tree.open(parent), follow_symlinks=True)
        self.tree.add_name(node, parent, name)

    def _remove(self, change: Removed) -> None:
        parent, name = self._require_node(change.parent), validate_entry_name(change.name)
        node, stat = self._lookup_and_verify_id(parent, name, change.id)
        self._back_up_excluded_entries(node)
        remove(self.tree, parent, name, node, stat)

    def _back_up_excluded_entries(self, node: Node) -> None:
        """Empty a directory that is about to be removed, if it holds files that exist only on this node."""
        if node.kind == DIRECTORY and node.inner is not None:
            self.excluded_file_backup.empty_directory(node)

    def _rename(self, change: Renamed) -> None:
        parent, name = self._require_node(change.parent), validate_entry_name(change.name)
        to, new = self._require_node(change.to), validate_entry_name(change.new)
        node, _ = self._lookup_and_verify_id(parent, name, change.id)
        replaced = self._lookup_and_verify_id(to, new, change.replaced) if change.replaced else None
        if replaced and not change.exchange:
            self._back_up_excluded_entries(replaced[0])
        flags = fs_syscalls.EXCHANGE if change.exchange else 0 if replaced else fs_syscalls.NOREPLACE
        rename(self.tree, (parent, name, node), (to, new, replaced), flags)

    def _write(self, change: Written) -> None:
        node = self._require_file_node(change.id)
        fs_syscalls.write_all(self.tree.open(node), change.data, change.offset)
        self._writeback.record_write(node, change.mtime)

    def _allocate(self, change: Allocated) -> None:
        node = self._require_file_node(change.id)
        fs_syscalls.allocate(self.tree.open(node), change.mode, change.offset, change.length)
        self._writeback.record_write(node, change.mtime)

    def _set_attributes(self, change: AttributesChanged) -> None:
        node, wanted = self._require_node(change.id), change.attributes
        target = self.tree.fd_or_path(node)
        set_attributes(target, uid=wanted.uid, gid=wanted.gid, mode=wanted.mode)
        if wanted.size is not None:
            os.truncate(target, wanted.size)
            self._writeback.record_write(node)
        if wanted.atime is not None or wanted.mtime is not None:
            fs_syscalls.set_times(as_path(target), wanted.atime, wanted.mtime)
            if wanted.mtime is not None:
                self._writeback.record_explicit_mtime(node, wanted.mtime)

    def _set_xattr(self, change: XattrChanged) -> None:
        # Labels follow the policy of each node, and an alias follows its ACL.
        if change.name == selinux.XATTR.encode() or change.name.startswith(ALIAS_PREFIX):
            return
        target = self.tree.fd_or_path(self._require_node(change.id))
        if change.value is not None:
            fs_syscalls.set_xattr(target, change.name, change.value)
            return
        try:
            os.removexattr(target, change.name)
        except OSError as error:
            if error.errno != errno.ENODATA:
                raise

    def _lookup_and_verify_id(self, parent: Node, name: bytes, id: ObjectId) -> tuple[Node, os.stat_result]:
        """Look up a name, and raise :class:`IdMismatchError` unless it belongs to the object with this ID."""
        node, stat = self.tree.lookup(parent, name)
        if self.tree.get_or_assign_id(node) != id:
            self.tree.drop_if_unused(node)
            raise IdMismatchError(
                msg(
                    "directory_replica.id_mismatch",
                    "{name} refers to another object on this replica",
                    name=quote_name(name),
                )
            )
        return node, stat

    # ---- durability

    @property
    def unsynced_files(self) -> dict[Node, int]:
        """The files that were written since the last sync."""
        return self._writeback.written

    def record_write(self, node: Node) -> None:
        """Record that the FUSE file system has written to a file directly."""
        self._writeback.record_write(node)

    def apply_primary_mtimes(self) -> None:
        """Give all written files the modification times that they have on the primary."""
        for node in list(self._writeback.written):
            self._writeback.apply_primary_mtime(node)

    def enable_selective_sync(self, count_failed_fsyncs: Callable[[], int], *, is_synced: bool) -> None:
        """See :meth:`hasys.directories.storage.writeback.Writeback.enable_selective_sync`."""
        self._writeback.enable_selective_sync(count_failed_fsyncs, is_synced=is_synced)

    def sync(self, on_done: Callable[[str], None]) -> None:
        self._writeback.sync(on_done)

    def fsync(self, id: ObjectId, data_only: bool, on_done: Callable[[str], None]) -> None:
        self._writeback.fsync(self._require_node(id), data_only, on_done)

    def fsync_blocking(self, id: ObjectId) -> None:
        node = self._require_node(id)
        with self._translating_errors():
            for item in (node, node.parent or self.tree.root):
                os.fsync(self.tree.open(item))

    # ---- staging directory

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        return self._staging.discard(names)

    def clear_staging(self, backup_label: str, original_paths: Mapping[bytes, bytes]) -> Sequence[str]:
        with self._translating_errors():
            if backup_label:  # The preserved files leave the tree, and may have unsynced data.
                self._writeback.require_full_sync()
            return self._staging.clear(backup_label, original_paths)

    def reserve_space_for_backup(self) -> None:
        """Make sure that :meth:`clear_staging` needs no free space. Raises :class:`ApplyError`."""
        with self._translating_errors():
            self._staging.create_spare_backup_directory()

    def has_backup(self, directory: str) -> bool:
        return self._staging.has_backup(directory)

    # ---- helpers ----

    def _require_node(self, id: ObjectId) -> Node:
        node = self.tree.ids.get(id)
        if node is None:
            raise ApplyError(
                msg("directory_replica.object_missing", "object {id} does not exist on this replica", id=id.hex())
            )
        return node

    def _require_file_node(self, id: ObjectId) -> Node:
        node = self._require_node(id)
        if node.kind != FILE:
            raise ApplyError(
                msg("directory_replica.not_a_file", "object {id} is not a file on this replica", id=id.hex())
            )
        return node

    @contextmanager
    def _translating_errors(self) -> Iterator[None]:
        """Turn an ``OSError`` into an :class:`ApplyError`."""
        try:
            yield
        except OSError as error:
            raise self._translate_error(error) from error

    def _translate_error(self, error: OSError) -> ApplyError:
        if error.errno in DISK_FAILURE_ERRNOS:
            self._on_failed(f"{DISK_ERROR_PREFIX}: {error.strerror}")
        if error.errno != errno.ENOENT:
            self._writeback.require_full_sync()  # A write may have failed partway, before it was recorded.
        return _ERROR_TYPES.get(error.errno, AccessError)(f"{DISK_ERROR_PREFIX}: {error.strerror}")


def as_path(target: int | bytes) -> bytes:
    """Return a path for the result of :meth:`hasys.directories.fs.tree.Tree.fd_or_path`, for calls that take no
    descriptor.
    """
    return target if isinstance(target, bytes) else b"/proc/self/fd/%d" % target
