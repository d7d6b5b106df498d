"""Create, remove and rename objects. Local FUSE requests and replicated changes share this code."""

import os
import stat as modes
from contextlib import suppress

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import DIRECTORY, Node, Tree
from hasys.directories.protocol.storage_interfaces import ApplyError
from hasys.model.coded_messages import msg


def create(directory: int, name: bytes, mode: int, device: int, target: bytes) -> None:
    """Create a directory, a symbolic link, a regular file or a special file, depending on ``mode``."""
    if modes.S_ISDIR(mode):
        os.mkdir(name, modes.S_IMODE(mode), dir_fd=directory)
    elif modes.S_ISLNK(mode):
        os.symlink(target, name, dir_fd=directory)
    else:
        os.mknod(name, mode, device, dir_fd=directory)


def undo_create(tree: Tree, parent: Node, name: bytes) -> None:
    """Remove an object whose creation could not be completed."""
    with suppress(OSError):
        remove(tree, parent, name, *tree.lookup(parent, name))


def remove(tree: Tree, parent: Node, name: bytes, node: Node, stat: os.stat_result) -> None:
    """Remove a name. Removing the last name deletes the object."""
    tree.open(node)  # keep the object usable for those that still refer to it
    is_dir = node.kind == DIRECTORY
    (os.rmdir if is_dir else os.unlink)(name, dir_fd=tree.open(parent))
    tree.record_name_removed(node, parent, name, is_dir or stat.st_nlink == 1)
    tree.drop_if_unused(node)


def rename(
    tree: Tree,
    source: tuple[Node, bytes, Node],
    target: tuple[Node, bytes, tuple[Node, os.stat_result] | None],
    flags: int,
) -> None:
    """Rename an object. An existing object at the target is removed, or gets the old name in an exchange."""
    (parent, name, node), (new_parent, new_name, existing) = source, target
    if existing is not None:
        tree.open(existing[0])
        if existing[0].inode == node.inode:  # two links to the same file: nothing happens
            return
    if flags:
        fs_syscalls.rename(tree.open(parent), name, tree.open(new_parent), new_name, flags)
    else:
        os.rename(name, new_name, src_dir_fd=tree.open(parent), dst_dir_fd=tree.open(new_parent))
    if existing is not None:
        replaced, stat = existing
        if flags == fs_syscalls.EXCHANGE:
            tree.record_rename(replaced, new_parent, new_name, parent, name)
        else:
            tree.record_name_removed(replaced, new_parent, new_name, replaced.kind == DIRECTORY or stat.st_nlink == 1)
            tree.drop_if_unused(replaced)
    tree.record_rename(node, parent, name, new_parent, new_name)
    tree.drop_if_unused(node)


def validate_entry_name(name: bytes) -> bytes:
    """Return the name if it is valid for a directory entry. Raises :class:`ApplyError` otherwise."""
    if not name or b"/" in name or b"\0" in name or name in (b".", b".."):
        raise ApplyError(
            msg("directory_replica.invalid_name", "{name} is not a valid file name", name=quote_name(name))
        )
    return name


def quote_name(name: bytes) -> str:
    """Return a name in quotes, for use in messages."""
    return repr(os.fsdecode(name))
