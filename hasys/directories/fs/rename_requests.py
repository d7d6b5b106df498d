"""FUSE requests that rename an object, including those between an excluded name and a replicated one.

Editors, package managers and log rotation replace files by renaming, and most of them cannot handle EXDEV. A file may
therefore cross the boundary of an exclusion. For the other replicas, such a file is removed or created.
"""

import errno
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from hasys.directories.fs import create_remove_rename
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import DIRECTORY, FILE, Node
from hasys.directories.fuse.connection import Handler
from hasys.directories.fuse.protocol import RENAME2_IN, UINT64, Op
from hasys.directories.protocol import object_diff
from hasys.directories.protocol.changes import AttributesChanged, Change, Removed, Renamed, Written
from hasys.directories.protocol.sparse import nonzero_page_runs
from hasys.directories.protocol.storage_interfaces import BLOCK_BYTES, ApplyError, ObjectState, TouchedDirectory
from hasys.model.directory_exclusions import EXCLUDED, EXCLUDED_ROOT, RENAME_PREFIX, Exclusion, child_exclusion

MAX_INCLUDED_BYTES = 64 << 20
"""The size of the largest excluded file that a rename can make replicated. No other request runs while it is sent."""


class _Name(NamedTuple):
    """One name in a directory."""

    parent: Node
    name: bytes

    def exclusion(self, node: Node) -> Exclusion:
        """Return the state that an object has under this name."""
        return child_exclusion(self.parent.inner, self.name, node.kind == DIRECTORY)


class RenameHandlers:
    """Handles the FUSE requests that rename an object."""

    def __init__(self, context: RequestContext) -> None:
        self._context = context
        self._tree = context.tree
        self.handlers: dict[int, Handler] = {Op.RENAME: self.rename, Op.RENAME2: self.rename_with_flags}

    def rename(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle RENAME, which replaces an existing target."""
        self._rename(unique, node_id, UINT64.unpack_from(body)[0], 0, body[UINT64.size :])

    def rename_with_flags(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle RENAME2, which supports RENAME_NOREPLACE and RENAME_EXCHANGE."""
        target_node_id, flags, _ = RENAME2_IN.unpack_from(body)
        if flags not in (0, fs_syscalls.NOREPLACE, fs_syscalls.EXCHANGE):
            raise OSError(errno.EINVAL, "unsupported rename flags")
        self._rename(unique, node_id, target_node_id, flags, body[RENAME2_IN.size :])

    def _rename(self, unique: int, node_id: int, target_node_id: int, flags: int, names: memoryview) -> None:
        context = self._context
        name, new_name, _ = bytes(names).split(b"\0", 2)
        source, target = _Name(context.node(node_id), name), _Name(context.node(target_node_id), new_name)
        context.refuse_reserved_name(*target)
        proceed = partial(self._check_and_move, unique, source, target, flags)
        if context.connection.write_back and (source.parent.inner is not None or self._exists(target)):
            # As on ext4, a file that replaces another one must not be empty after a crash, even without an fsync.
            context.after_dirty_pages(unique, self._tree.lookup(*source)[0], proceed)
        else:
            proceed()

    def _exists(self, entry: _Name) -> bool:
        return os.access(entry.name, os.F_OK, dir_fd=self._tree.open(entry.parent), follow_symlinks=False)

    def _check_and_move(self, unique: int, source: _Name, target: _Name, flags: int) -> None:
        context = self._context
        if source.parent.inner is not None or target.parent.inner is not None:
            node = self._check_boundary(source, target, flags)
            if flags == fs_syscalls.EXCHANGE:
                self._check_boundary(target, source, flags)
            if source.exclusion(node) is EXCLUDED and target.exclusion(node) is not EXCLUDED:
                self._include(unique, node, source, target, flags)
                return
        context.log_apply_and_replicate(
            unique,
            context.replicator_for_entries(source.parent),
            self._write_intents(source, target),
            lambda: (self._move(source, target, flags), b""),
        )

    def _check_boundary(self, source: _Name, target: _Name, flags: int) -> Node:
        """Return the object to rename. Raise EXDEV, on which ``mv`` copies, if the rename cannot be replicated."""
        node, stat = self._tree.lookup(*source)
        before, after = source.exclusion(node), target.exclusion(node)
        can_cross = (
            node.kind != DIRECTORY
            and stat.st_nlink == 1
            and flags != fs_syscalls.EXCHANGE
            and (after is EXCLUDED or stat.st_size <= MAX_INCLUDED_BYTES)
        )
        if (
            self._context.is_excluded(source.parent) != self._context.is_excluded(target.parent)
            or before is EXCLUDED_ROOT
            or (before != after and not can_cross)
        ):
            raise OSError(errno.EXDEV, "excluded")
        return node

    def _write_intents(self, source: _Name, target: _Name) -> Sequence[TouchedDirectory]:
        return [TouchedDirectory(self._tree.get_or_assign_id(parent)) for parent in _parents(source, target)]

    def _move(self, source: _Name, target: _Name, flags: int) -> Sequence[Change]:
        """Rename an object locally, and return the changes for the other replicas. Raises ``OSError``."""
        tree = self._tree
        parent_id, new_parent_id = tree.get_or_assign_id(source.parent), tree.get_or_assign_id(target.parent)
        node, _ = tree.lookup(*source)
        id, replaced_id = tree.get_or_assign_id(node), b""
        try:
            existing = tree.lookup(*target)
            replaced_id = tree.get_or_assign_id(existing[0])
        except FileNotFoundError:
            existing = None
        create_remove_rename.rename(tree, (*source, node), (*target, existing), flags)
        if replaced_id == id:
            return ()
        self._context.inode_numbers.on_renamed(node)
        if existing is not None and flags == fs_syscalls.EXCHANGE:
            self._context.inode_numbers.on_renamed(existing[0])
        changes: list[Change] = []
        if target.exclusion(node) is not EXCLUDED:
            is_exchange = flags == fs_syscalls.EXCHANGE
            changes.append(Renamed(parent_id, source.name, new_parent_id, target.name, id, replaced_id, is_exchange))
        elif source.exclusion(node) is not EXCLUDED:
            tree.retire_id(node)
            self._context.replicator.forget(id)
            changes.append(Removed(parent_id, source.name, id))
        return [*changes, *map(self._context.mtime_change, _parents(source, target))]

    # ---- from an excluded name to a replicated one

    def _include(self, unique: int, node: Node, source: _Name, target: _Name, flags: int) -> None:
        """Replicate an excluded file under a temporary name, sync it on every replica, and then rename it.

        After a crash, the target is therefore either the old file or the complete new one, on every replica. The kernel
        locks both directories until the reply, so no program sees the temporary name.
        """
        context, replicator = self._context, self._context.replicator
        temporary = _Name(source.parent, RENAME_PREFIX + os.urandom(8).hex().encode())
        touched = self._write_intents(source, target)

        def send() -> None:
            try:
                changes = self._create_on_replicas(node, source, temporary)
            except OSError as error:
                context.refuse(unique, error, replicator, None)
                return
            if node.kind == FILE:
                replicator.after_change(changes, lambda: None)  # The fsync waits for these changes.
                replicator.flush(self._tree.get_or_assign_id(node), False, on_synced)
            else:  # Links and special files have no data, and cannot be synced.
                replicator.after_change(changes, partial(on_synced, ""))

        def on_synced(sync_error: str) -> None:
            replicator.before_change(touched, partial(finish, sync_error))

        def finish(sync_error: str) -> None:
            changes: Sequence[Change] = ()
            try:
                if sync_error:
                    raise OSError(errno.EIO, sync_error)
                changes = self._move(temporary, target, flags)
            except OSError as error:
                with suppress(OSError):  # The file then keeps its temporary name on every replica.
                    changes = self._move(temporary, source, 0)
                replicator.after_change(changes, partial(context.refuse, unique, error, replicator, None))
            else:
                replicator.after_change(changes, partial(context.connection.reply, unique, b""))

        replicator.before_change(touched, send)

    def _create_on_replicas(self, node: Node, source: _Name, temporary: _Name) -> Sequence[Change]:
        """Give an excluded file a new ID and the temporary name, and return the changes that create it elsewhere."""
        tree, id = self._tree, self._context.replicator.new_id()
        tree.retire_id(node)
        tree.assign_id(node, id)
        try:
            state = self._context.disk.get_state(id)
        except ApplyError as error:
            raise OSError(errno.EIO, str(error)) from error
        changes = [
            object_diff.creation_change(tree.get_or_assign_id(temporary.parent), temporary.name, state),
            *self._content_changes(node, state),
        ]
        create_remove_rename.rename(tree, (*source, node), (*temporary, None), fs_syscalls.NOREPLACE)
        return changes

    def _content_changes(self, node: Node, state: ObjectState) -> Iterator[Change]:
        """Yield the changes that give a new, empty file the data and the attributes of this one."""
        if node.kind != FILE:
            return
        for start in range(0, state.attributes.size or 0, BLOCK_BYTES):
            for offset, run in nonzero_page_runs(os.pread(self._tree.open(node), BLOCK_BYTES, start)):
                yield Written(state.id, start + offset, run, state.attributes.mtime or 0)
        yield AttributesChanged(state.id, object_diff.comparable_attributes(state))
        yield from object_diff.capability_restore_changes(state)


def _parents(source: _Name, target: _Name) -> Sequence[Node]:
    return (source.parent,) if target.parent is source.parent else (source.parent, target.parent)
