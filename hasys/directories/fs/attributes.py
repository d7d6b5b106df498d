"""FUSE requests for attributes: owner, mode, times, size, and extended attributes including ACLs."""

import errno
import os
import stat as modes
from functools import partial

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.setid_bits import clear_setid_bits
from hasys.directories.fs.shared_fuse_handler_state import ChangeResult, RequestContext
from hasys.directories.fs.tree import ABSENT_XATTR_BITS, DIRECTORY, FILE, Node
from hasys.directories.fuse.connection import Handler
from hasys.directories.fuse.protocol import (
    GETXATTR,
    SETATTR_IN,
    SETXATTR_ACL_KILL_SGID,
    SETXATTR_EXT_IN,
    SETXATTR_IN,
    InitFlag,
    Op,
    SetattrFlag,
    to_nanoseconds,
)
from hasys.directories.protocol.acl_aliases import ALIAS_PREFIX
from hasys.directories.protocol.changes import Attributes, AttributesChanged, Change, XattrChanged
from hasys.directories.protocol.storage_interfaces import Touched, TouchedRange
from hasys.directories.storage.file_access_by_id import as_path

_HIDDEN_XATTRS = (b"trusted.hasys.", ALIAS_PREFIX)
_ACCESS_ACL_XATTR = b"system.posix_acl_access"
_CAPABILITY_XATTR = b"security.capability"


class AttributeHandlers:
    """Handles the FUSE requests that read or change the attributes of an object."""

    def __init__(self, context: RequestContext) -> None:
        self._context = context
        self._tree = context.tree
        self.handlers: dict[int, Handler] = {
            Op.GETATTR: self.get_attributes,
            Op.SETATTR: self.set_attributes,
            Op.GETXATTR: self.get_xattr,
            Op.LISTXATTR: self.list_xattrs,
            Op.SETXATTR: self.set_xattr,
            Op.REMOVEXATTR: self.remove_xattr,
        }

    def get_attributes(self, unique: int, node_id: int, _body: memoryview, _uid: int, _gid: int) -> None:
        """Handle GETATTR: reply with the result of stat(2)."""
        node = self._context.node(node_id)
        self._context.connection.reply(unique, self._context.attr_reply(node, self._tree.stat(node)))

    def set_attributes(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle SETATTR, which covers chmod, chown, truncate and utimensat."""
        valid, _, _, size, _, atime_sec, mtime_sec, _, atime_nsec, mtime_nsec, _, mode, _, uid, gid, _ = (
            SETATTR_IN.unpack_from(body)
        )
        node = self._context.node(node_id)
        before = self._tree.stat(node)
        if is_flush_after_unlink(node, body):
            self._context.connection.reply(unique, self._context.attr_reply(node, before))
            return
        touched = self._context.attribute_write_intents(node, before.st_nlink if node.kind == FILE else 1)
        if valid & SetattrFlag.SIZE:
            first, last = sorted((before.st_size, size))
            touched += (TouchedRange(self._tree.get_or_assign_id(node), first, last - first),)

        def apply() -> ChangeResult:
            target = self._tree.fd_or_path(node)
            if valid & (SetattrFlag.UID | SetattrFlag.GID):
                os.chown(target, uid if valid & SetattrFlag.UID else -1, gid if valid & SetattrFlag.GID else -1)
            if valid & SetattrFlag.MODE:
                os.chmod(target, modes.S_IMODE(mode))
            atime = _setattr_time_ns(valid, SetattrFlag.ATIME, SetattrFlag.ATIME_NOW, atime_sec, atime_nsec)
            mtime = _setattr_time_ns(valid, SetattrFlag.MTIME, SetattrFlag.MTIME_NOW, mtime_sec, mtime_nsec)
            if valid & SetattrFlag.SIZE:
                if mtime is None and self._context.connection.write_back:  # Only the kernel changes the time.
                    mtime = self._tree.stat(node).st_mtime_ns
                self._context.disk.record_write(node)  # The rest of the last page is filled with zeros.
                os.truncate(target, size)
                if valid & SetattrFlag.KILL_SUIDGID and isinstance(target, int):
                    clear_setid_bits(target, self._tree.get_or_assign_id(node), before)
            if atime is not None or mtime is not None:
                fs_syscalls.set_times(as_path(target), atime, mtime)
            after = self._tree.stat(node)
            attributes = Attributes(
                modes.S_IMODE(after.st_mode),
                after.st_uid,
                after.st_gid,
                after.st_size if valid & SetattrFlag.SIZE else None,
                fs_syscalls.clamp_time(after.st_atime_ns) if valid & SetattrFlag.ATIME else None,
                fs_syscalls.clamp_time(after.st_mtime_ns),
            )
            return (AttributesChanged(self._tree.get_or_assign_id(node), attributes),), self._context.attr_reply(
                node, after
            )

        self._context.log_apply_and_replicate(unique, self._context.replicator_for_object(node), touched, apply, node)

    def get_xattr(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle GETXATTR: reply with one value or with its size."""
        size, _ = GETXATTR.unpack_from(body)
        name = bytes(body[GETXATTR.size : -1])
        node, bit = self._context.node(node_id), ABSENT_XATTR_BITS.get(name, 0)
        if node.absent_xattrs & bit or name.startswith(_HIDDEN_XATTRS):
            self._context.connection.refuse(unique, errno.ENODATA)
            return
        try:
            value = os.getxattr(self._tree.fd_or_path(node), name)
        except OSError as error:
            if error.errno == errno.ENODATA:
                node.absent_xattrs |= bit
            raise
        self._reply_value_or_length(unique, size, value)

    def list_xattrs(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle LISTXATTR: reply with the names or with their total size."""
        size, _ = GETXATTR.unpack_from(body)
        names = map(os.fsencode, os.listxattr(self._tree.fd_or_path(self._context.node(node_id))))
        self._reply_value_or_length(
            unique, size, b"".join(name + b"\0" for name in names if not name.startswith(_HIDDEN_XATTRS))
        )

    def _reply_value_or_length(self, unique: int, size: int, value: bytes) -> None:
        """Reply with a value, or with only its length if the caller passed a size of 0."""
        if not size:
            self._context.connection.reply(unique, GETXATTR.pack(len(value), 0))
        elif len(value) > size:
            self._context.connection.refuse(unique, errno.ERANGE)
        else:
            self._context.connection.reply(unique, value)

    def set_xattr(self, unique: int, node_id: int, body: memoryview, uid: int, gid: int) -> None:
        """Handle SETXATTR. Setting an ACL also changes the mode."""
        size, flags = SETXATTR_IN.unpack_from(body)
        start, extra_flags = SETXATTR_IN.size, 0
        if self._context.connection.features & InitFlag.SETXATTR_EXT:
            _, _, extra_flags, _ = SETXATTR_EXT_IN.unpack_from(body)
            start = SETXATTR_EXT_IN.size
        name, _, rest = bytes(body[start:]).partition(b"\0")
        value = rest[:size]
        clear_setgid = bool(extra_flags & SETXATTR_ACL_KILL_SGID)
        if name == _ACCESS_ACL_XATTR and uid and not self._context.connection.features & InitFlag.SETXATTR_EXT:
            # Before Linux 5.13, a request does not show whether the caller is a member of the file's group. An ACL must
            # not let anyone else make a setgid program executable.
            node = self._context.node(node_id)
            clear_setgid = node.kind == FILE and self._tree.stat(node).st_gid != gid
        change = partial(self._change_xattr, unique, node_id, name, value, flags, clear_setgid)
        if name == _CAPABILITY_XATTR:  # Writing back an earlier write would remove the capabilities again.
            self._context.after_dirty_pages(unique, self._context.node(node_id), change)
        else:
            change()

    def remove_xattr(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle REMOVEXATTR. It fails with ENODATA if the attribute does not exist."""
        self._change_xattr(unique, node_id, bytes(body[:-1]), None, 0, False)

    def _change_xattr(
        self, unique: int, node_id: int, name: bytes, value: bytes | None, flags: int, clear_setgid: bool
    ) -> None:
        if name.startswith(_HIDDEN_XATTRS):  # restored from a backup of another replica; meaningless here
            if value is None:
                raise OSError(errno.ENODATA, "hidden")
            self._context.connection.reply(unique)
            return
        node = self._context.node(node_id)

        def apply() -> ChangeResult:
            target = self._tree.fd_or_path(node)
            node.absent_xattrs = 0
            if value is None:
                os.removexattr(target, name)
            else:
                os.setxattr(target, name, value, flags)
            id = self._tree.get_or_assign_id(node)
            changes: tuple[Change, ...] = (XattrChanged(id, name, value),)
            if clear_setgid:
                mode = modes.S_IMODE(self._tree.stat(node).st_mode) & ~modes.S_ISGID
                os.chmod(target, mode)
                changes += (AttributesChanged(id, Attributes(mode=mode)),)
            return changes, b""

        partial_target = node if clear_setgid else None
        self._context.log_apply_and_replicate(
            unique, self._context.replicator_for_object(node), self._write_intents_for(node), apply, partial_target
        )

    def _write_intents_for(self, node: Node) -> tuple[Touched, ...]:
        return self._context.attribute_write_intents(node, self._tree.stat(node).st_nlink if node.kind == FILE else 1)


def is_flush_after_unlink(node: Node, body: memoryview) -> bool:
    """Return whether a SETATTR changes nothing but the ctime of a file whose remaining names are unknown.

    In write-back mode, the kernel sends the times of a file whenever it has removed one of its names. The removal has
    already set the ctime on every replica, and replicating the request would need a search for another name.
    """
    if node.parent is not None or node.name != b"" or node.kind == DIRECTORY or node.file is None:
        return False
    valid, _, _, _, _, _, seconds, _, _, nanoseconds, *_ = SETATTR_IN.unpack_from(body)
    has_only_times = valid | SetattrFlag.FH == SetattrFlag.MTIME | SetattrFlag.CTIME | SetattrFlag.FH
    return has_only_times and to_nanoseconds(seconds, nanoseconds) == os.fstat(node.file).st_mtime_ns


def _setattr_time_ns(
    valid: int, set_flag: SetattrFlag, now_flag: SetattrFlag, seconds: int, nanoseconds: int
) -> int | None:
    """Return the time that a SETATTR sets in nanoseconds, or None if it leaves that time unchanged."""
    if valid & now_flag:
        return fs_syscalls.TIME_NOW
    return fs_syscalls.clamp_time(to_nanoseconds(seconds, nanoseconds)) if valid & set_flag else None
