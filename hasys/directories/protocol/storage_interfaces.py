"""The interfaces between the replication protocol, a replica's storage and the FUSE file system.

:mod:`hasys.directories.storage.file_access_by_id` implements the storage, and the simulations use a model of it. All
calls come from one thread, and all callbacks run in that thread.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Protocol

from hasys.directories.protocol.changes import Attributes, Change, ObjectId
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError

EXTENT_BYTES = 4 << 20
"""The granularity at which the write-intent log records file data."""
BLOCK_BYTES = 1 << 20
"""The size of the blocks in which a resync compares and sends file data."""
RESYNC_PAGE_BYTES = 1 << 12
"""The smallest part of a block that a resync compares and sends."""
SMALL_FILE_BYTES = 1 << 18
"""A file up to this size is compared as part of its directory listing, and is sent in one frame."""
FINGERPRINT_BYTES = 8
type Fingerprints = Sequence[tuple[ObjectId, bytes]]
"""The ID and the fingerprint of each of some directory entries."""


class ApplyError(HasysError):
    """This replica cannot perform an operation that succeeded on the primary."""


class AccessError(ApplyError):
    """The operating system has refused an operation on an object that may well exist.

    A caller that takes other errors to mean that the application has moved or removed the object must pass this one on.
    """


class NoSpaceError(AccessError):
    """The replica's disk is full."""


class ObjectMissingError(ApplyError):
    """An object does not exist on this replica. Only the primary can fix that."""

    def __init__(self) -> None:
        super().__init__(msg("directory_replica.not_found", "the object does not exist on this replica"))


class IdMismatchError(ApplyError):
    """A name belongs to a different object than it does on the primary."""


class SpoolDamagedError(HasysError):
    """A spool does not contain what was written to it."""

    def __init__(self) -> None:
        super().__init__(msg("directory_replica.spool_damaged", "the spooled changes are damaged"))


class DigestDepth(IntEnum):
    """What the digest of an object covers."""

    NONE = 0
    """No digest is computed."""
    ATTRIBUTES = 1
    """Everything except file data."""
    DATA = 2
    """The attributes, and the data of a small file."""


@dataclass(slots=True)
class DirEntry:
    """A directory entry. The native fast path passes the fields by position."""

    name: bytes
    id: ObjectId
    mode: int
    links: int = 1
    """The number of hard links, or 1 for a directory."""
    size: int = 0
    """The size of a regular file, otherwise 0."""
    digest: bytes = b""
    """A digest that is equal for equal objects."""


@dataclass(frozen=True, slots=True)
class ObjectState:
    """The complete state of an object except its data."""

    id: ObjectId
    mode: int
    attributes: Attributes
    """All attributes. Their ``mode`` excludes the file type, and only a regular file has a size."""
    device: int = 0
    target: bytes = b""
    xattrs: tuple[tuple[bytes, bytes], ...] = ()
    """The extended attributes, sorted by name, excluding those that are private to the replica."""


@dataclass(frozen=True, slots=True)
class Location:
    """The directory and the name of an object, and its number of hard links."""

    parent: ObjectId
    name: bytes
    links: int = 1


class ObjectStore(Protocol):
    """The files and directories of a replica, addressed by ID.

    An operation has taken effect when it returns, but is not yet durable.

    An object is *located* between :meth:`locate` and :meth:`forget`, whatever happens to its names in between, even if
    the last one is removed. An object that :meth:`apply` has created is located too. ``ROOT`` and ``STAGING`` are
    always located.
    """

    def locate(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        """Make an object addressable by its ID until a matching :meth:`forget`.

        Raises :class:`ApplyError` if the name does not belong to that object.
        """

    def retain(self, id: ObjectId) -> bool:
        """Like :meth:`locate` for an object that is addressable already, but with no system call that could fail.

        Return False, and take no reference, if the object is unknown or deleted.
        """

    def forget(self, id: ObjectId) -> None:
        """Release the reference from one :meth:`locate` or :meth:`retain`, or from the creation of the object."""

    def location(self, id: ObjectId) -> Location | None:
        """Return the location of a located object or of one of its ancestors, or None if it has no name or is the root.

        For an object with several names, this is the name by which it was located, for as long as that name exists.
        """

    def apply(self, change: Change) -> None:
        """Apply a change. Raises :class:`ApplyError`, in which case nothing has changed."""

    def entry(self, directory: ObjectId, name: bytes) -> DirEntry | None:
        """Return the entry with this name, or None if there is none."""

    def inode_number(self, directory: ObjectId, name: bytes) -> int:
        """Return the local inode number of a file. Raises :class:`ApplyError`."""

    def list_names(self, directory: ObjectId, directories_only: bool = False) -> Sequence[bytes]:
        """Return the names in a directory, excluding the replica's private files."""

    def is_deleted(self, id: ObjectId) -> bool:
        """Return whether a located object has lost its last name. Unlike :meth:`location`, it never searches."""

    def estimate_name_count(self, directory: ObjectId) -> int:
        """Return roughly how many names a located directory has, without listing it. Raises :class:`ApplyError`."""

    def existing_names(self, directory: ObjectId, names: Iterable[bytes]) -> Sequence[bytes]:
        """Return those of the names that :meth:`list_names` would return, without listing the directory."""

    def entries(
        self,
        directory: ObjectId,
        names: Iterable[bytes] | None = None,
        depth: DigestDepth = DigestDepth.NONE,
        adoptable: Mapping[bytes, tuple[ObjectId, bytes]] = frozendict(),
    ) -> Sequence[DirEntry]:
        """Return the entries with these names, or all entries of the directory.

        An object without an ID gets one. It adopts the ID that ``adoptable`` has for its name if the ``ATTRIBUTES``
        digest there matches its own. Otherwise it gets a new ID from
        :func:`hasys.directories.protocol.object_ids.preexisting_id`.
        """

    def foreign_names(self, directory: ObjectId, names: Iterable[bytes]) -> Collection[bytes]:
        """Return the names whose objects have no ID yet and are not empty. Replication did not create them."""

    def contains_excluded(self, directory: ObjectId, name: bytes) -> bool:
        """Return whether an entry is excluded from replication, or contains anything that is.

        Raises :class:`ApplyError`.
        """

    def is_empty(self) -> bool:
        """Return whether the replica holds no object at all, including in the staging directory."""

    def get_state(self, id: ObjectId) -> ObjectState:
        """Return the state of a located object. Raises :class:`ApplyError` if there is no such object."""

    def read(self, id: ObjectId, offset: int, size: int) -> bytes:
        """Read file data. The result is shorter than ``size`` at the end of the file."""

    def digest(self, id: ObjectId, offset: int, size: int) -> bytes:
        """Return a 16-byte digest of the data that :meth:`read` would return. The disk implementation uses BLAKE2b."""

    def seek_data(self, id: ObjectId, offset: int) -> int:
        """Return the first offset at or after ``offset`` that is not in a hole, or the end of the file if there is
        none.
        """

    def read_data_ahead(self, id: ObjectId, ranges: Sequence[tuple[int, int]], on_done: Callable[[], None]) -> None:
        """Load ranges of a file, each given by its start and its end, into the cache in the background.

        Like the next three methods, this never raises, and always calls ``on_done``, possibly at once.
        """

    def read_layout_ahead(
        self, id: ObjectId, ranges: Sequence[tuple[int, int]], blocks: int, on_done: Callable[[], None]
    ) -> None:
        """Load what :meth:`seek_data` needs for the first ``blocks`` blocks of data in these ranges."""

    def read_entries_ahead(
        self, directory: ObjectId, names: Sequence[bytes], with_data: bool, on_done: Callable[[], None]
    ) -> None:
        """Load the attributes of these entries and, with ``with_data``, the data of small files."""

    def list_ahead(
        self, directory: ObjectId, directories_only: bool, on_done: Callable[[list[bytes] | None], None]
    ) -> None:
        """Run :meth:`list_names` in the background. ``on_done`` gets the sorted names, or None after an error.

        A name that changes in the meantime may be missing, obsolete or repeated.
        """

    def fingerprint_entries(
        self, directory: ObjectId, names: Sequence[bytes], on_done: Callable[[Fingerprints | None], None]
    ) -> None:
        """Compute digests of the name, the ID and the attributes of entries in the background, without changing any.

        An entry has an empty ID and a fingerprint of zeros if it is missing, lacks an ID, has hard links, or is unusual
        in any other way. ``on_done`` gets None after an error, or if this store computes no fingerprints.
        """

    def read_small_file(self, directory: ObjectId, entry: DirEntry) -> tuple[ObjectState, bytes] | None:
        """Return the state and the data of a small file, or None if it is not one or its name now belongs to another
        object.
        """

    def create_file(self, parent: ObjectId, name: bytes, state: ObjectState, data: bytes) -> bool:
        """Create a file with this state and data, without locating it. Return False if the name is in use.

        Raises :class:`ApplyError`.
        """

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        """Delete the named objects from the staging directory, and return the names that are no longer there.

        An object that is located, or that contains a located object, is skipped. The deletion may finish in the
        background.
        """

    def clear_staging(self, backup_label: str, original_paths: Mapping[bytes, bytes]) -> Sequence[str]:
        """Empty the staging directory, and return the backup directories that now hold its contents.

        The contents are preserved for the administrator under ``backup_label``, or deleted if the label is empty.
        ``original_paths`` maps staged names to the paths that the objects had before.

        After the next :meth:`sync`, none of the contents can reappear in the staging directory, although the deletion
        may take longer. Located objects lose the names that they had there. Raises :class:`ApplyError`, in which case
        nothing has moved.
        """

    def has_backup(self, directory: str) -> bool:
        """Return whether a backup directory that :meth:`clear_staging` returned still exists."""

    def fsync_blocking(self, id: ObjectId) -> None:
        """Write a file and its name to disk before returning. Raises :class:`ApplyError`."""

    def sync(self, on_done: Callable[[str], None]) -> None:
        """Start to flush all earlier changes to disk.

        ``on_done`` receives an error message, or an empty string on success.
        """

    def fsync(self, id: ObjectId, data_only: bool, on_done: Callable[[str], None]) -> None:
        """Start to flush one object, like fsync(2) or fdatasync(2). ``on_done`` is called as for :meth:`sync`."""


@dataclass(frozen=True, slots=True)
class TouchedDirectory:
    """The entries of a directory, and the attributes of the objects directly in it."""

    directory: ObjectId


@dataclass(frozen=True, slots=True)
class TouchedRange:
    """A byte range of a file, together with the file's size and times. A length of 0 covers only the attributes."""

    id: ObjectId
    offset: int
    length: int


type Touched = TouchedDirectory | TouchedRange
"""The part of a replica that a change is about to modify.

* Adding or removing a name touches its directory. A rename touches both directories.
* A hard link also touches the directory in which the object was located.
* A write touches its range. A change of size touches the range between the old and the new size.
* A change of attributes or extended attributes touches the object's directory. If the object has several names, it also
  touches ``TouchedRange(id, 0, 0)``.
"""


class Replicator(Protocol):
    """The replication hooks that the file system calls around each change."""

    def new_id(self) -> ObjectId:
        """Return the ID for an object that is about to be created."""

    def before_change(self, touched: Sequence[Touched], proceed: Callable[[], None]) -> None:
        """Call ``proceed`` once the write-intent log durably lists the directories and ranges about to change.

        That is usually at once.

        ``proceed`` makes the change on the local disk and calls :meth:`after_change` before it returns.
        """

    def after_change(self, changes: Sequence[Change], reply: Callable[[], None]) -> None:
        """Replicate the changes that were actually made, and call ``reply`` once every required replica has them.

        Changes to objects without a name are not reported. An operation that failed without changing anything needs no
        call.
        """

    def after_change_early(self, changes: Sequence[Change], reply: Callable[[], None]) -> None:
        """Like :meth:`after_change`, but call ``reply`` at once unless the required replicas are too far behind."""

    def resend_range(self, id: ObjectId, offset: int, length: int, reply: Callable[[], None]) -> None:
        """Resend the attributes and a range of a file after a change has failed partway, and then call ``reply``."""

    def flush(self, id: ObjectId, data_only: bool, reply: Callable[[str], None]) -> None:
        """Fsync an object on every required replica.

        ``reply`` receives an empty string once all earlier changes to the object are on their disks, or else an error
        message.
        """

    def forget(self, id: ObjectId) -> None:
        """Report that the kernel has forgotten an object. It is not referred to again until its next lookup."""
