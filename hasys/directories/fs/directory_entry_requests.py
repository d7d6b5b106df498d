"""FUSE requests for directory entries: lookup, create, remove, link and readdir."""

import errno
import os
import stat as modes
from collections.abc import Callable, Sequence
from contextlib import suppress

from hasys.directories.fs import create_remove_rename
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.inode_cache_limiter import CacheLimiter
from hasys.directories.fs.prefetch import blocks_read
from hasys.directories.fs.shared_fuse_handler_state import ChangeResult, RequestContext
from hasys.directories.fs.tree import ABSENT_XATTR_BITS, DIRECTORY, ID_XATTR, RESERVED_NAMES, Node
from hasys.directories.fuse.connection import Handler
from hasys.directories.fuse.protocol import (
    DIRENT,
    ENTRY,
    FORGET_ONE,
    MKDIR_IN,
    MKNOD_IN,
    NEGATIVE_ENTRY,
    READ_IN,
    UINT64,
    Op,
    encode_dirent,
)
from hasys.directories.protocol.changes import Change, Created, Linked, Removed
from hasys.directories.protocol.storage_interfaces import Touched, TouchedDirectory
from hasys.model.directory_exclusions import EXCLUDED, EXCLUDED_ROOT, child_exclusion

_ALL_XATTRS_ABSENT = sum(ABSENT_XATTR_BITS.values())
_EMPTY_ENTRY = bytes(ENTRY.size)
_DEFAULT_ACL_XATTR = "system.posix_acl_default"
_ENTRIES_PER_DISK_CHECK = 8
"""A reply ends early once its inodes turn out not to be cached, so that the rest is prefetched in a thread."""


class NamespaceHandlers:
    """Handles the FUSE requests that read or change the entries of a directory."""

    def __init__(self, context: RequestContext, cache_limiter: CacheLimiter) -> None:
        self._context = context
        self._cache_limiter = cache_limiter
        self._tree = context.tree
        self.handlers: dict[int, Handler] = {
            Op.LOOKUP: self.lookup,
            Op.FORGET: self.forget,
            Op.BATCH_FORGET: self.batch_forget,
            Op.READLINK: self.read_link,
            Op.READDIR: self.read_dir,
            Op.READDIRPLUS: self.read_dir_plus,
            Op.MKNOD: self.make_node,
            Op.MKDIR: self.make_directory,
            Op.SYMLINK: self.make_symlink,
            Op.LINK: self.link,
            Op.UNLINK: self.remove,
            Op.RMDIR: self.remove,
        }

    # ---- lookup

    def lookup(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle LOOKUP."""
        name = bytes(body[:-1])
        if name in (b".", b".."):  # from the kernel's NFS server, which has only the node ID
            self._lookup_by_id(unique, node_id, want_parent=name == b"..")
            return
        try:
            node, stat = self._tree.lookup(self._context.node(node_id), name)
        except FileNotFoundError:
            self._context.connection.reply(unique, NEGATIVE_ENTRY)
            return
        node.lookups += 1
        self._context.connection.reply(unique, self._context.entry_reply(node, stat))
        self._cache_limiter.check()

    def _lookup_by_id(self, unique: int, node_id: int, *, want_parent: bool) -> None:
        """Look up a node, or its parent, by an ID that the kernel has forgotten or that another replica issued."""

        def on_found(node: Node | None) -> None:
            node = node.parent or node if node is not None and want_parent else node
            try:
                if node is None:
                    raise OSError(errno.ESTALE, "removed")
                reply = self._context.entry_reply(node, self._tree.stat(node))
            except OSError as error:
                self._context.connection.refuse(unique, error.errno or errno.EIO)
                return
            node.lookups += 1
            self._context.connection.reply(unique, reply)
            self._cache_limiter.check()

        try:
            node = self._context.node(node_id)
        except OSError:
            self._context.inode_numbers.find(node_id, on_found)
        else:
            on_found(node)

    def forget(self, _unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle FORGET: the kernel releases a number of lookups of one node."""
        self._forget(node_id, UINT64.unpack_from(body)[0])

    def batch_forget(self, _unique: int, _node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle BATCH_FORGET, which is FORGET for several nodes."""
        count = int.from_bytes(body[:4], "little")
        for node_id, lookups in FORGET_ONE.iter_unpack(body[8 : 8 + count * FORGET_ONE.size]):
            self._forget(node_id, lookups)

    def _forget(self, node_id: int, count: int) -> None:
        node = self._context.inode_numbers.nodes.get(node_id, self._tree.root)
        if node is self._tree.root:
            return
        node.lookups -= count
        if not node.lookups:
            if node.id is not None:
                self._context.replicator.forget(node.id)
            self._tree.drop_if_unused(node)

    def read_link(self, unique: int, node_id: int, _body: memoryview, _uid: int, _gid: int) -> None:
        """Handle READLINK."""
        fd = self._tree.open(self._context.node(node_id))
        self._context.connection.reply(unique, os.readlink(b"", dir_fd=fd))

    def read_dir(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle READDIR. The positions are those of the underlying file system."""
        self._read_dir(unique, node_id, body, self._encode_dirent)

    def read_dir_plus(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle READDIRPLUS, which also looks up each entry."""
        self._read_dir(unique, node_id, body, self._encode_dirent_plus)

    def _read_dir(
        self, unique: int, node_id: int, body: memoryview, encode_entry: Callable[[Node, int, int, int, bytes], bytes]
    ) -> None:
        _, position, size, _, _, _, _ = READ_IN.unpack_from(body)
        directory = self._context.node(node_id)
        reply, progressed = bytearray(), True
        while progressed and not reply:
            progressed = False
            entries, blocks = fs_syscalls.read_directory(self._tree.open(directory), position, size), 0
            for number, (inode, next_position, kind, name) in enumerate(entries, 1):
                if number == 1:  # The directory itself has been read now.
                    blocks = blocks_read()
                elif number % _ENTRIES_PER_DISK_CHECK == 0 and blocks_read() != blocks:
                    break
                progressed = True
                if name not in RESERVED_NAMES or directory is not self._tree.root:
                    if len(reply) + ENTRY.size + DIRENT.size + len(name) + 8 > size:
                        break
                    reply += encode_entry(directory, inode, next_position, kind, name)
                position = next_position
        self._context.connection.reply_zero_copy(unique, memoryview(reply))
        self._cache_limiter.check()

    def _encode_dirent(self, directory: Node, inode: int, next_position: int, kind: int, name: bytes) -> bytes:
        if self._context.inode_numbers.stable and name not in (b".", b".."):
            with suppress(OSError):
                node, _ = self._tree.lookup(directory, name)
                inode = self._context.number(node)
                self._tree.drop_if_unused(node)
        return encode_dirent(inode, next_position, kind, name)

    def _encode_dirent_plus(self, directory: Node, inode: int, next_position: int, kind: int, name: bytes) -> bytes:
        entry = _EMPTY_ENTRY
        if name not in (b".", b".."):
            with suppress(OSError):
                node, stat = self._tree.lookup(directory, name)
                node.lookups += 1
                entry = self._context.entry_reply(node, stat)
                inode = self._context.number(node) if self._context.inode_numbers.stable else inode
        return entry + encode_dirent(inode, next_position, kind, name)

    # ---- creation

    def make_node(self, unique: int, node_id: int, body: memoryview, uid: int, gid: int) -> None:
        """Handle MKNOD: create a regular file, a named pipe, a socket or a device.

        The kernel also uses it for ``O_CREAT``, because CREATE has no handler. CREATE would cost a RELEASE per file.
        """
        mode, device, umask, _ = MKNOD_IN.unpack_from(body)
        self._create_object(unique, node_id, bytes(body[MKNOD_IN.size : -1]), mode, umask, (uid, gid), device)

    def make_directory(self, unique: int, node_id: int, body: memoryview, uid: int, gid: int) -> None:
        """Handle MKDIR."""
        mode, umask = MKDIR_IN.unpack_from(body)
        self._create_object(unique, node_id, bytes(body[MKDIR_IN.size : -1]), mode | modes.S_IFDIR, umask, (uid, gid))

    def make_symlink(self, unique: int, node_id: int, body: memoryview, uid: int, gid: int) -> None:
        """Handle SYMLINK."""
        name, target, _ = bytes(body).split(b"\0", 2)
        self._create_object(unique, node_id, name, modes.S_IFLNK | 0o777, 0, (uid, gid), target=target)

    def _create_object(
        self,
        unique: int,
        node_id: int,
        name: bytes,
        mode: int,
        umask: int,
        owner: tuple[int, int],
        device: int = 0,
        target: bytes = b"",
    ) -> None:
        """Create an object of any type with the caller's identity, give it an ID, and replicate it."""
        parent = self._context.node(node_id)
        replicator = self._context.replicator_for_entries(parent)
        parent_id = self._tree.get_or_assign_id(parent)
        self._context.refuse_reserved_name(parent, name)

        def apply() -> ChangeResult:
            id = replicator.new_id()
            directory = self._tree.open(parent)
            _create_as_caller(owner, umask, directory, name, mode, device, target)
            try:
                node, stat = self._tree.lookup(parent, name)
                id_value = self._tree.id_xattr_value(node, id)
                os.setxattr(b"/proc/self/fd/%d/%s" % (directory, name), ID_XATTR, id_value, follow_symlinks=False)
                xattrs = self._inherited_xattrs(parent, node)
            except OSError:
                create_remove_rename.undo_create(self._tree, parent, name)
                raise
            node.lookups += 1
            node.id = id
            node.absent_xattrs = 0 if xattrs else _ALL_XATTRS_ABSENT
            self._tree.ids[id] = node
            change = Created(
                parent_id,
                name,
                id,
                stat.st_mode,
                stat.st_uid,
                stat.st_gid,
                stat.st_mtime_ns,
                stat.st_rdev,
                target,
                xattrs,
            )
            return self._entry_changes(change, parent, node), self._context.entry_reply(node, stat)

        self._context.log_apply_and_replicate(unique, replicator, (TouchedDirectory(parent_id),), apply)
        self._cache_limiter.check()

    def _inherited_xattrs(self, parent: Node, node: Node) -> tuple[tuple[bytes, bytes], ...]:
        """Return the extended attributes of a new object if its directory has a default ACL."""
        if _DEFAULT_ACL_XATTR not in os.listxattr(self._tree.open(parent)):
            return ()
        return self._context.disk.read_xattrs(node)

    def link(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle LINK."""
        node, parent = self._context.node(UINT64.unpack_from(body)[0]), self._context.node(node_id)
        name = bytes(body[UINT64.size : -1])
        self._context.refuse_reserved_name(parent, name)
        if node.name == b"":  # The other replicas can find the file only by a name that they already have.
            self._tree.find_other_hard_link(node)
        is_local = node.inner is EXCLUDED or node.name is None
        if is_local != (child_exclusion(parent.inner, name, is_directory=False) is EXCLUDED):
            raise OSError(errno.EXDEV, "excluded")
        id, parent_id = self._tree.get_or_assign_id(node), self._tree.get_or_assign_id(parent)
        touched: tuple[Touched, ...] = (TouchedDirectory(parent_id),)
        if node.parent is not None and not is_local:
            touched += (TouchedDirectory(self._tree.get_or_assign_id(node.parent)),)

        def apply() -> ChangeResult:
            path = b"/proc/self/fd/%d" % self._tree.open(node)
            os.link(path, name, dst_dir_fd=self._tree.open(parent), follow_symlinks=True)
            self._tree.add_name(node, parent, name)
            node.lookups += 1
            reply = self._context.entry_reply(node, self._tree.stat(node))
            return self._entry_changes(Linked(id, parent_id, name), parent, node), reply

        self._context.log_apply_and_replicate(unique, self._context.replicator_for_entries(parent), touched, apply)

    # ---- removal

    def remove(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle UNLINK and RMDIR. Removing the last name deletes the object."""
        parent, name = self._context.node(node_id), bytes(body[:-1])
        parent_id = self._tree.get_or_assign_id(parent)

        def apply() -> ChangeResult:
            node, stat = self._tree.lookup(parent, name)
            if node.inner is EXCLUDED_ROOT:
                raise OSError(errno.EBUSY, "excluded")
            id = self._tree.get_or_assign_id(node)
            create_remove_rename.remove(self._tree, parent, name, node, stat)
            return self._entry_changes(Removed(parent_id, name, id), parent, node), b""

        self._context.log_apply_and_replicate(
            unique, self._context.replicator_for_entries(parent), (TouchedDirectory(parent_id),), apply
        )

    def _entry_changes(self, change: Created | Linked | Removed, parent: Node, node: Node) -> Sequence[Change]:
        """Return the changes for a name that was added or removed. An excluded name changes only its directory."""
        is_local = child_exclusion(parent.inner, change.name, node.kind == DIRECTORY) is EXCLUDED
        mtime_change = self._context.mtime_change(parent)
        return (mtime_change,) if is_local else (change, mtime_change)


def _create_as_caller(
    owner: tuple[int, int], umask: int, directory: int, name: bytes, mode: int, device: int, target: bytes
) -> None:
    """Create an object as the caller, so that the underlying file system decides its group, mode and ACL as usual."""
    old_umask = os.umask(umask)
    fs_syscalls.set_fs_identity(*owner)
    try:
        create_remove_rename.create(directory, name, mode, device, target)
    finally:
        fs_syscalls.set_fs_identity(0, 0)
        os.umask(old_umask)
