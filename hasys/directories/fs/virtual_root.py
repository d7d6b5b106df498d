"""Present all directories of a group as one tree, whose virtual root has them as its entries.

They therefore share one in-sync set, one change stream and one write-intent log. An additional directory is simply
another entry of the root.
"""

import os
import stat
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from hashlib import blake2b

from hasys.directories.protocol.changes import (
    ROOT,
    STAGING,
    Attributes,
    Change,
    Created,
    Linked,
    ObjectId,
    Removed,
    Renamed,
)
from hasys.directories.protocol.object_diff import digest
from hasys.directories.protocol.storage_interfaces import (
    ApplyError,
    DigestDepth,
    DirEntry,
    Fingerprints,
    Location,
    ObjectState,
)
from hasys.directories.storage.file_access_by_id import DiskStore
from hasys.model.coded_messages import msg

_DIRECTORY_MODE = stat.S_IFDIR | 0o755


def root_id(name: str) -> ObjectId:
    """Return the ID of the replicated directory with this name.

    It is the same on every node, and older than every checkpoint.
    """
    return bytes(4) + b"\2" + blake2b(name.encode(), digest_size=11).digest()


class VirtualRoot:
    """Implements :class:`hasys.directories.protocol.storage_interfaces.ObjectStore` on top of one store for each
    directory.
    """

    def __init__(self, disks: Mapping[str, DiskStore], on_layout_mismatch: Callable[[], None] = lambda: None) -> None:
        """Combine the stores. ``on_layout_mismatch`` is called when the primary turns out to have other directories."""
        self._on_layout_mismatch = on_layout_mismatch
        self._hidden: set[ObjectId] = set()
        """The directories that the primary or the manifest does not have. They are left untouched."""
        self.skipped: set[str] = set()
        """The names of the directories that a resync has left out, because its primary did not have them."""
        self.on_skipped_changed: Callable[[], None] = lambda: None
        self._disks = tuple(disks.values())
        self._roots = {root_id(name): (name.encode(), disk) for name, disk in disks.items()}

    def set_configured_directories(self, names: Iterable[str]) -> None:
        """Set the directories that the manifest has. The others are left out of every later resync."""
        self._hidden = self._roots.keys() - {root_id(name) for name in names}

    # ---- lookup

    def locate(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        if parent != ROOT:
            self._store_with_entry(parent, name).locate(id, parent, name)
        elif id not in self._roots or self._roots[id][0] != name:
            raise self._missing_directory_error(name)
        else:
            self._hidden.discard(id)
            if name.decode() in self.skipped:
                self.skipped.remove(name.decode())
                self.on_skipped_changed()

    def retain(self, id: ObjectId) -> bool:
        if id not in self._roots:
            return any(disk.retain(id) for disk in self._disks)
        self.locate(id, ROOT, self._roots[id][0])
        return True

    def forget(self, id: ObjectId) -> None:
        if id not in self._roots:
            for disk in self._disks:
                disk.forget(id)

    def location(self, id: ObjectId) -> Location | None:
        if id == ROOT:
            return None
        return Location(ROOT, self._roots[id][0]) if id in self._roots else self._store_with_object(id).location(id)

    def entry(self, directory: ObjectId, name: bytes) -> DirEntry | None:
        if directory == ROOT:
            return next((entry for entry in self.entries(ROOT) if entry.name == name), None)
        return self._store_with_entry(directory, name).entry(directory, name)

    def inode_number(self, directory: ObjectId, name: bytes) -> int:
        return self._store_with_entry(directory, name).inode_number(directory, name)

    def list_names(self, directory: ObjectId, directories_only: bool = False) -> Sequence[bytes]:
        if directory == STAGING:
            return [name for disk in self._disks for name in disk.list_names(STAGING, directories_only)]
        if directory == ROOT:
            return [name for id, (name, _) in self._roots.items() if id not in self._hidden]
        return self._store_with_object(directory).list_names(directory, directories_only)

    def is_deleted(self, id: ObjectId) -> bool:
        return any(disk.is_deleted(id) for disk in self._disks)

    def estimate_name_count(self, directory: ObjectId) -> int:
        if directory == ROOT:
            return len(self._roots)
        return self._store_with_object(directory).estimate_name_count(directory)

    def existing_names(self, directory: ObjectId, names: Iterable[bytes]) -> Sequence[bytes]:
        if directory == ROOT:
            return [name for name in names if name in self.list_names(ROOT)]
        return self._store_with_object(directory).existing_names(directory, names)

    def entries(
        self,
        directory: ObjectId,
        names: Iterable[bytes] | None = None,
        depth: DigestDepth = DigestDepth.NONE,
        adoptable: Mapping[bytes, tuple[ObjectId, bytes]] = frozendict(),
    ) -> Sequence[DirEntry]:
        if directory == STAGING:
            return [entry for disk in self._disks for entry in disk.entries(STAGING)]
        if directory != ROOT:
            return self._store_with_object(directory).entries(directory, names, depth, adoptable)
        wanted = set(self.list_names(ROOT) if names is None else names)
        return [
            DirEntry(name, id, _DIRECTORY_MODE, digest=digest(disk.get_state(id)) if depth else b"")
            for id, (name, disk) in self._roots.items()
            if id not in self._hidden and name in wanted
        ]

    def foreign_names(self, directory: ObjectId, names: Iterable[bytes]) -> Collection[bytes]:
        return () if directory == ROOT else self._store_with_object(directory).foreign_names(directory, names)

    def contains_excluded(self, directory: ObjectId, name: bytes) -> bool:
        return directory != ROOT and self._store_with_entry(directory, name).contains_excluded(directory, name)

    def is_empty(self) -> bool:
        return all(disk.is_empty() for disk in self._disks)

    def get_state(self, id: ObjectId) -> ObjectState:
        if id == ROOT:
            return ObjectState(ROOT, _DIRECTORY_MODE, Attributes(0o755, 0, 0, None, 0, 0))
        return self._store_with_object(id).get_state(id)

    # ---- file data

    def read(self, id: ObjectId, offset: int, size: int) -> bytes:
        return self._store_with_object(id).read(id, offset, size)

    def digest(self, id: ObjectId, offset: int, size: int) -> bytes:
        return self._store_with_object(id).digest(id, offset, size)

    def seek_data(self, id: ObjectId, offset: int) -> int:
        return self._store_with_object(id).seek_data(id, offset)

    def read_data_ahead(self, id: ObjectId, ranges: Sequence[tuple[int, int]], on_done: Callable[[], None]) -> None:
        self._store_for_reading(id).read_data_ahead(id, ranges, on_done)

    def read_layout_ahead(
        self, id: ObjectId, ranges: Sequence[tuple[int, int]], blocks: int, on_done: Callable[[], None]
    ) -> None:
        self._store_for_reading(id).read_layout_ahead(id, ranges, blocks, on_done)

    def read_entries_ahead(
        self, directory: ObjectId, names: Sequence[bytes], with_data: bool, on_done: Callable[[], None]
    ) -> None:
        self._store_for_reading(directory).read_entries_ahead(directory, names, with_data, on_done)

    def list_ahead(
        self, directory: ObjectId, directories_only: bool, on_done: Callable[[list[bytes] | None], None]
    ) -> None:
        if directory == ROOT:
            return on_done(sorted(self.list_names(ROOT)))
        return self._store_for_reading(directory).list_ahead(directory, directories_only, on_done)

    def fingerprint_entries(
        self, directory: ObjectId, names: Sequence[bytes], on_done: Callable[[Fingerprints | None], None]
    ) -> None:
        self._store_for_reading(directory).fingerprint_entries(directory, names, on_done)

    def read_small_file(self, directory: ObjectId, entry: DirEntry) -> tuple[ObjectState, bytes] | None:
        return None if directory == ROOT else self._store_with_object(directory).read_small_file(directory, entry)

    # ---- changes

    def create_file(self, parent: ObjectId, name: bytes, state: ObjectState, data: bytes) -> bool:
        return self._store_with_object(parent).create_file(parent, name, state, data)

    def apply(self, change: Change) -> None:
        match change:
            case Created(parent, name, id) if parent == ROOT:
                return self.locate(id, parent, name)
            case Renamed(parent, _, to, _, id) if ROOT in (parent, to):
                self._hidden.add(id)
                self.skipped.add(os.fsdecode(change.name))
                self.on_skipped_changed()
                return self._on_layout_mismatch()
            case Renamed(parent, name, to, _):
                disk = (
                    self._store_with_entry(parent, name)
                    if to == STAGING or parent != STAGING
                    else self._store_with_object(to)
                )
            case Removed(parent, name):
                disk = self._store_with_entry(parent, name)
            case Created(parent) | Linked(_, parent):
                disk = self._store_with_object(parent)
            case _:
                disk = self._store_with_object(change.id)
        return disk.apply(change)

    def _missing_directory_error(self, name: bytes) -> ApplyError:
        self._on_layout_mismatch()
        return ApplyError(
            msg(
                "directory_replica.directory_missing",
                "directory {name} does not exist on this replica; stop the group, then start it",
                name=ascii(name)[1:],
            )
        )

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        wanted = list(names)
        return {name for disk in self._disks for name in disk.discard(wanted)}

    def clear_staging(self, backup_label: str, original_paths: Mapping[bytes, bytes]) -> Sequence[str]:
        """Empty the staging directories. Each returned path begins with the name of its replicated directory."""
        relative_paths = {name: path.partition(b"/")[2] for name, path in original_paths.items()}
        names = [os.fsdecode(name) for name, _ in self._roots.values()]
        for disk in self._disks if backup_label else ():
            disk.reserve_space_for_backup()  # no directory is moved unless all of them can be
        return [
            f"{name}/{backup}"
            for name, disk in zip(names, self._disks, strict=True)
            for backup in disk.clear_staging(backup_label, relative_paths)
        ]

    def has_backup(self, directory: str) -> bool:
        name, _, relative_path = directory.partition("/")
        return self._roots[root_id(name)][1].has_backup(relative_path)

    # ---- durability

    def sync(self, on_done: Callable[[str], None]) -> None:
        errors: list[str] = []

        def on_disk_synced(error: str) -> None:
            errors.append(error)
            if len(errors) == len(self._disks):
                on_done(next(filter(None, errors), ""))

        for disk in self._disks:
            disk.sync(on_disk_synced)

    def fsync(self, id: ObjectId, data_only: bool, on_done: Callable[[str], None]) -> None:
        self._store_with_object(id).fsync(id, data_only, on_done)

    def fsync_blocking(self, id: ObjectId) -> None:
        self._store_with_object(id).fsync_blocking(id)

    # ---- routing

    def _store_with_object(self, id: ObjectId) -> DiskStore:
        for disk in self._disks:
            if id in disk.tree.ids:
                return disk
        raise ApplyError(
            msg("directory_replica.object_missing", "object {id} does not exist on this replica", id=id.hex())
        )

    def _store_for_reading(self, id: ObjectId) -> DiskStore:
        """Return the store that has an object. Any other store completes a read of it without doing anything."""
        return next((disk for disk in self._disks if id in disk.tree.ids), self._disks[0])

    def _store_with_entry(self, directory: ObjectId, name: bytes) -> DiskStore:
        """Return the store that has a directory entry.

        Each store has its own staging directory, so those are searched.
        """
        if directory != STAGING:
            return self._store_with_object(directory)
        candidates: Iterable[DiskStore] = (disk for disk in self._disks if disk.entry(STAGING, name) is not None)
        return next(iter(candidates), self._disks[0])
