"""Process many small files with few system calls each.

These are bulk versions of operations that :class:`hasys.directories.storage.file_access_by_id.DiskStore` performs by
ID. No state is kept for a file afterwards. The next sync of the whole file system confirms the write-back, because
Linux also reports errors for files that were closed long ago.
"""

import errno
import os
import stat as modes
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress

from hasys.directories import native
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.syscalls import clamp_time
from hasys.directories.fs.tree import DIRECTORY, FILE, ID_XATTR, RESERVED_NAMES, SYMLINK, Node, Tree
from hasys.directories.protocol.acl_aliases import ALIAS_PREFIX, with_aliases
from hasys.directories.protocol.changes import Attributes, ObjectId
from hasys.directories.protocol.object_diff import digest_from_tuple
from hasys.directories.protocol.object_ids import preexisting_id
from hasys.directories.protocol.sparse import nonzero_page_runs
from hasys.directories.protocol.storage_interfaces import SMALL_FILE_BYTES, DigestDepth, DirEntry, ObjectState
from hasys.directories.storage.writeback import Writeback
from hasys.linux.file_attributes import set_attributes
from hasys.model.directory_exclusions import EXCLUDED, Excluded, Exclusion, child_exclusion

type Xattrs = tuple[tuple[bytes, bytes], ...]
PRIVATE_XATTRS = ("trusted.hasys.", "security.selinux")
"""The prefixes of extended attributes that belong to the replica or the node, and are not replicated."""
_READ_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_CREATE_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_NOT_ADOPTABLE = b"", b""
_FILES_PER_SYNC = 1 << 14
"""A background sync starts after this many new files, which shortens the final sync that everything waits for."""


class BulkIO:
    """The bulk operations for one replicated directory."""

    def __init__(self, tree: Tree, writeback: Writeback) -> None:
        self._tree = tree
        self._writeback = writeback
        self._created_count = 0

    def list_names(self, directory: Node, directories_only: bool) -> Sequence[bytes]:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.list_names`."""
        return replicated_names(
            self._tree.open(directory), directory.inner, directory is self._tree.root, directories_only
        )

    def existing_names(self, directory: Node, names: Iterable[bytes]) -> Sequence[bytes]:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.existing_names`."""
        fd, existing = self._tree.open(directory), []
        for name in names:
            with suppress(FileNotFoundError):
                is_directory = modes.S_ISDIR(os.stat(name, dir_fd=fd, follow_symlinks=False).st_mode)
                is_reserved = directory is self._tree.root and name in RESERVED_NAMES
                if not is_reserved and child_exclusion(directory.inner, name, is_directory) is not EXCLUDED:
                    existing.append(name)
        return existing

    def entries(
        self,
        directory: Node,
        names: Iterable[bytes],
        depth: DigestDepth,
        adoptable: Mapping[bytes, tuple[ObjectId, bytes]],
    ) -> list[DirEntry]:
        """Return the entries with these names. Only regular files and directories get a digest."""
        if native.DISABLED_REASON:
            return self._read_entries_in_python(directory, names, depth, adoptable)
        tree, entries = self._tree, list[DirEntry]()
        for result in native.extension.entries(
            tree.open(directory),
            list(names),
            depth,
            SMALL_FILE_BYTES,
            tree.device,
            tree.birth_time,
            (tree.nodes, tree.ids),
            dict(adoptable),
            DirEntry,
        ):
            if isinstance(result, DirEntry):
                entries.append(result)
            elif result is not None:
                entries += self._read_entries_in_python(directory, (result,), depth, adoptable)
        return entries

    def _read_entries_in_python(
        self,
        directory: Node,
        names: Iterable[bytes],
        depth: DigestDepth,
        adoptable: Mapping[bytes, tuple[ObjectId, bytes]],
    ) -> list[DirEntry]:
        fd, entries = self._tree.open(directory), []
        opened: list[tuple[DirEntry, os.stat_result, int]] = []
        try:
            for name in names:
                try:
                    stat = self._stat_with_primary_mtime(fd, name)
                except OSError as error:
                    if error.errno in (errno.ENOENT, errno.EXDEV):  # The worker does not serve a Btrfs subvolume.
                        continue
                    raise
                kind = stat.st_mode >> 12
                links, size = (1, 0) if kind == DIRECTORY else (stat.st_nlink, stat.st_size if kind == FILE else 0)
                entry = DirEntry(name, b"", stat.st_mode, links, size)
                entries.append(entry)
                if depth and kind in (FILE, DIRECTORY):
                    opened.append((entry, stat, _open_noatime(fd, name)))
                    # let the disk read all of them in parallel
                    if depth == DigestDepth.DATA and 0 < size <= SMALL_FILE_BYTES:
                        os.posix_fadvise(opened[-1][2], 0, 0, os.POSIX_FADV_WILLNEED)
                else:
                    id, digest = adoptable.get(name, _NOT_ADOPTABLE)
                    id = id if id and _symlink_or_special_digest(fd, name, stat) == digest else b""
                    entry.id = self._object_id_of(directory, name, stat, b"/proc/self/fd/%d/%s" % (fd, name), id)
            for entry, stat, file in opened:
                entry.digest = _file_or_directory_digest(
                    stat, file, entry.size if depth == DigestDepth.DATA and entry.size <= SMALL_FILE_BYTES else 0
                )
                id, digest = adoptable.get(entry.name, _NOT_ADOPTABLE)
                entry.id = self._object_id_of(directory, entry.name, stat, file, id if digest == entry.digest else b"")
        finally:
            for _, _, file in opened:
                os.close(file)
        return entries

    def foreign_names(self, directory: Node, names: Iterable[bytes]) -> Collection[bytes]:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.foreign_names`."""
        fd, foreign = self._tree.open(directory), set()
        for name in names:
            path = b"/proc/self/fd/%d/%s" % (fd, name)
            try:
                stat = os.stat(name, dir_fd=fd, follow_symlinks=False)
            except FileNotFoundError:
                continue
            if _read_id_xattr(path, follow=False)[16:] == self._tree.inode_binding_suffix(stat.st_ino):
                continue
            # A worker that dies between creating an object and storing its ID leaves an empty one.
            if os.listdir(path) if stat.st_mode >> 12 == DIRECTORY else stat.st_size:
                foreign.add(name)
        return foreign

    def read_small_file(self, directory: Node, entry: DirEntry) -> tuple[ObjectState, bytes] | None:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.read_small_file`."""
        dir_fd = self._tree.open(directory)
        try:
            stat = self._stat_with_primary_mtime(dir_fd, entry.name)
        except FileNotFoundError:
            return None
        if stat.st_mode >> 12 != FILE or stat.st_size > SMALL_FILE_BYTES:
            return None
        fd = _open_noatime(dir_fd, entry.name)
        try:
            if self._object_id_of(directory, entry.name, stat, fd, b"") != entry.id:
                return None
            data, xattrs = os.read(fd, stat.st_size), read_xattrs(fd)
        finally:
            os.close(fd)
        mode = modes.S_IMODE(stat.st_mode)
        attributes = Attributes(
            mode, stat.st_uid, stat.st_gid, len(data), clamp_time(stat.st_atime_ns), clamp_time(stat.st_mtime_ns)
        )
        return ObjectState(entry.id, stat.st_mode, attributes, stat.st_rdev, b"", xattrs), data

    def create_file(self, parent: Node, name: bytes, state: ObjectState, data: bytes) -> bool:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.create_file`."""
        directory, attributes = self._tree.open(parent), state.attributes
        try:
            fd = os.open(name, _CREATE_FLAGS, modes.S_IMODE(state.mode), dir_fd=directory)
        except FileExistsError:
            return False
        try:
            stat = os.fstat(fd)
            # data without an ID would count as foreign
            os.setxattr(fd, ID_XATTR, state.id + self._tree.inode_binding_suffix(stat.st_ino))
            end = 0
            for offset, run in nonzero_page_runs(data):
                fs_syscalls.write_all(fd, run, offset)
                end = offset + len(run)
            if end < len(data):
                os.ftruncate(fd, len(data))
            set_initial_attributes(
                fd, attributes.uid or 0, attributes.gid or 0, state.mode, state.xattrs, attributes.mtime or 0
            )
        except OSError:
            os.unlink(name, dir_fd=directory)
            raise
        finally:
            os.close(fd)
        self._created_count += 1
        if self._created_count % _FILES_PER_SYNC == 0:
            self._writeback.sync_in_background()
        return True

    def _stat_with_primary_mtime(self, directory: int, name: bytes) -> os.stat_result:
        stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
        if stat.st_dev != self._tree.device:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        node = self._tree.nodes.get(stat.st_ino)
        if node is not None and node.file is not None:
            self._writeback.apply_primary_mtime(node)
            stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
        return stat

    def _object_id_of(
        self, parent: Node, name: bytes, stat: os.stat_result, target: int | bytes, adoptable_id: ObjectId
    ) -> ObjectId:
        """Return the ID of an object, like :meth:`hasys.directories.fs.tree.Tree.get_or_assign_id`.

        That method is called only if the stored ID is not conclusive. An object without an ID gets ``adoptable_id``, if
        there is one.
        """
        tree, follow = self._tree, isinstance(target, int)
        stored = _read_id_xattr(target, follow)
        id, suffix = stored[:16], tree.inode_binding_suffix(stat.st_ino)
        if stored[16:] != suffix and stat.st_ino not in tree.nodes:
            id = adoptable_id if len(adoptable_id) == 16 else preexisting_id(os.urandom(11))
            fs_syscalls.set_private_xattr(target, ID_XATTR, id + suffix, follow)
            return id
        if stored[16:] == suffix and id not in tree.ids:
            return id
        node, _ = tree.lookup(parent, name)
        id = tree.get_or_assign_id(node)
        tree.drop_if_unused(node)
        return id


def replicated_names(directory: int, exclusion: Exclusion, is_root: bool, directories_only: bool) -> Sequence[bytes]:
    """Return the names in a directory that are neither excluded nor reserved. Any thread may call this."""
    if isinstance(exclusion, Excluded):
        return ()
    path = b"/proc/self/fd/%d" % directory
    if directories_only or exclusion is not None:
        with os.scandir(path) as entries:
            kinds = ((entry.name, entry.is_dir(follow_symlinks=False)) for entry in entries)
            names = [
                name
                for name, is_directory in kinds
                if (is_directory or not directories_only)
                and child_exclusion(exclusion, name, is_directory) is not EXCLUDED
            ]
    else:
        names = os.listdir(path)
    return [name for name in names if name not in RESERVED_NAMES] if is_root else names


def set_initial_attributes(
    target: int | bytes, uid: int, gid: int, mode: int, xattrs: Iterable[tuple[bytes, bytes]], mtime: int
) -> None:
    """Give a new object of a replica its attributes, after its data. Raises ``OSError``."""
    values = {os.fsdecode(name): value for name, value in xattrs}
    try:
        set_attributes(target, uid=uid, gid=gid, mode=mode, xattrs=values, times=(mtime, mtime))
    except OSError as error:
        if error.filename2 is None:
            raise
        raise fs_syscalls.xattr_error(error, error.filename2, values[error.filename2]) from error


def _read_id_xattr(target: int | bytes, follow: bool) -> bytes:
    """Return the extended attribute that holds an object's ID, or empty bytes if the object has none."""
    try:
        return os.getxattr(target, ID_XATTR, follow_symlinks=follow)
    except OSError as error:
        if error.errno != errno.ENODATA:
            raise
        return b""


def _file_or_directory_digest(stat: os.stat_result, fd: int, size: int) -> bytes:
    """Return the digest of a regular file or a directory, including the first ``size`` bytes of its data."""
    is_file = stat.st_mode >> 12 == FILE
    size_and_mtime = (stat.st_size, clamp_time(stat.st_mtime_ns)) if is_file else (None, None)
    fields = (stat.st_mode, stat.st_uid, stat.st_gid, *size_and_mtime, stat.st_rdev, b"", read_xattrs(fd))
    return digest_from_tuple(fields, os.read(fd, size) if size else b"")


def _symlink_or_special_digest(directory: int, name: bytes, stat: os.stat_result) -> bytes:
    """Return the digest of a symbolic link or a special file, as :func:`hasys.directories.protocol.object_diff.digest`
    computes it.
    """
    fd = fs_syscalls.open_beneath(directory, name, os.O_PATH)
    try:
        target = os.readlink(b"", dir_fd=fd) if stat.st_mode >> 12 == SYMLINK else b""
        xattrs = read_xattrs(b"/proc/self/fd/%d" % fd)
    finally:
        os.close(fd)
    return digest_from_tuple(
        (stat.st_mode, stat.st_uid, stat.st_gid, None, clamp_time(stat.st_mtime_ns), stat.st_rdev, target, xattrs)
    )


def read_xattrs(target: int | bytes) -> Xattrs:
    """Return the extended attributes of an object, sorted by name, excluding the private ones."""
    names = os.listxattr(target)
    if not names or names == [ID_XATTR]:
        return ()
    xattrs = tuple(
        (os.fsencode(name), os.getxattr(target, name)) for name in sorted(names) if not name.startswith(PRIVATE_XATTRS)
    )
    # An earlier release has stored the aliases of XFS on other file systems too, where they become outdated.
    return with_aliases(xattrs) if any(name.startswith(ALIAS_PREFIX) for name, _ in xattrs) else xattrs


def _open_noatime(directory: int, name: bytes) -> int:
    """Open a file for reading, without updating its access time if that is permitted."""
    try:
        return os.open(name, _READ_FLAGS | os.O_NOATIME, dir_fd=directory)
    except PermissionError:
        return os.open(name, _READ_FLAGS, dir_fd=directory)
