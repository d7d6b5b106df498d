"""Make the object IDs of a replica unique again after other programs have changed it.

A stored ID is valid on one inode. An object that has left the replica, for example into the quarantine, may therefore
return with the ID of its replacement. So may a copy that gets the inode number of its deleted original. A resync would
take the two objects for one.
"""

import errno
import os
import struct
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import ID_XATTR, RESERVED_NAMES
from hasys.directories.paths import METADATA_DIR
from hasys.directories.protocol.changes import ROOT, ObjectId
from hasys.directories.storage.incarnation import birth_time
from hasys.directories.storage.parallel_walk import TreeWalk
from hasys.model.directory_exclusions import EXCLUDED, Excluded, Exclusion, child_exclusion

_NO_ID = bytes(len(ROOT) + 8)
"""Valid on no inode. It has the size of a stored ID, so that it needs no free space."""
_DAMAGE_ERRNOS = (errno.EIO, errno.EUCLEAN, errno.EBADMSG)
_PACKED_OWNER = struct.Struct(f"{len(ROOT)}sQQ")


@dataclass(frozen=True, slots=True)
class SearchedDirectory:
    """One of the directories of a replica, which share their IDs."""

    root: int
    exclusion: Exclusion
    is_suspect: Callable[[int], bool]
    """Whether the next resync compares the object with this inode number. No other object may lose its ID."""


class _Owner(NamedTuple):
    id: ObjectId
    device: int
    inode: int


type _Visitor = Callable[[SearchedDirectory, _Owner, bytes], None]


def read_id(path: bytes, inode: int, replica_birth_time: int) -> ObjectId:
    """Return an object's ID, or empty bytes if it has no valid one. Raises ``OSError``."""
    try:
        value = os.getxattr(path, ID_XATTR, follow_symlinks=False)
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return b""
    return value[: len(ROOT)] if value[len(ROOT) :] == (inode ^ replica_birth_time).to_bytes(8) else b""


def remove_duplicate_ids(directories: Sequence[SearchedDirectory], on_progress: Callable[[], None]) -> bool:
    """Take each shared ID from all its objects but one, durably. Return whether there was any. Raises ``OSError``.

    An object that is no suspect keeps the ID, or else the youngest one, which is probably the replacement.
    """
    walk = partial(_visit_owners, directories, on_progress)
    shared = _find_shared_ids(walk)
    if not shared:
        return False
    keepers: dict[ObjectId, tuple[bool, int, _Owner]] = {}

    def choose(directory: SearchedDirectory, owner: _Owner, path: bytes) -> None:
        if owner.id in shared:
            rank = not directory.is_suspect(owner.inode), _birth_time_of(path), owner
            keepers[owner.id] = max(rank, keepers.get(owner.id, rank))

    def remove(directory: SearchedDirectory, owner: _Owner, path: bytes) -> None:
        if owner.id in keepers and keepers[owner.id][2] != owner and directory.is_suspect(owner.inode):
            fs_syscalls.set_private_xattr(path, ID_XATTR, _NO_ID, False)

    walk(choose)
    walk(remove)
    for directory in directories:
        fs_syscalls.sync_file_system(directory.root)
    return True


def _find_shared_ids(walk: Callable[[_Visitor], None]) -> set[ObjectId]:
    buckets = defaultdict[int, bytearray](bytearray)  # A set would take several times as much memory.
    walk(lambda _directory, owner, _path: buckets[owner.id[-1]].extend(_PACKED_OWNER.pack(*owner)))
    return {
        id
        for bucket in buckets.values()
        for id, count in Counter(owner[0] for owner in set(_PACKED_OWNER.iter_unpack(bucket))).items()
        if count > 1
    }


def _visit_owners(directories: Sequence[SearchedDirectory], on_progress: Callable[[], None], visit: _Visitor) -> None:
    """Call ``visit`` for each name of each replicated object that has an ID, in one thread at a time."""
    lock = threading.Lock()

    def read_directory(
        directory: SearchedDirectory, replica_birth_time: int, fd: int, exclusion: Exclusion
    ) -> Iterator[tuple[bytes, Exclusion]]:
        status = os.fstat(fd)
        reserved = RESERVED_NAMES if os.path.samestat(status, os.fstat(directory.root)) else ()
        with os.scandir(b"/proc/self/fd/%d" % fd) as entries:
            for entry in entries:
                is_directory = entry.is_dir(follow_symlinks=False)
                inner = child_exclusion(exclusion, entry.name, is_directory)
                if inner is EXCLUDED or entry.name in reserved:
                    continue
                try:
                    id = read_id(entry.path, entry.inode(), replica_birth_time)
                except OSError as error:
                    if error.errno not in _DAMAGE_ERRNOS:
                        raise
                    continue  # No resync can read its ID either, and the other files should stay available.
                with lock:
                    on_progress()
                    if id:
                        visit(directory, _Owner(id, status.st_dev, entry.inode()), entry.path)
                if is_directory and not isinstance(inner, Excluded):
                    yield entry.name, inner

    for directory in directories:
        read = partial(read_directory, directory, birth_time(directory.root, METADATA_DIR))
        TreeWalk[Exclusion](read).run(directory.root, directory.exclusion)


def _birth_time_of(path: bytes) -> int:
    fd = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    try:
        return birth_time(fd, "")
    finally:
        os.close(fd)
