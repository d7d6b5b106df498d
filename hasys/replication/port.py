"""What the rules need of a copy, and what the file system needs of the rules.

The real copy is :mod:`hasys.directories.disk`; the simulations have a model of one. All calls come from one thread, and
all callbacks return to it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from types import MappingProxyType
from typing import Protocol, TypeAlias

from hasys.model.errors import HasysError
from hasys.replication.changes import Attributes, Change, ObjectId

EXTENT_BYTES = 4 << 20
"""Bytes of a file that are listed together."""
BLOCK_BYTES = 1 << 20
"""Bytes of a file that are compared and sent together."""
SMALL_FILE_BYTES = 1 << 18
"""A file that has no more bytes is compared with the names of its directory, and sent in one frame."""


class ApplyError(HasysError):
    """This copy cannot do what the writer's copy did."""


class NoSpaceError(ApplyError):
    """Its disk is full."""


class IdMismatchError(ApplyError):
    """A name belongs to another object than it does on the writer."""


class DigestDepth(IntEnum):
    """What a digest of an object speaks for."""

    NONE = 0
    """There is none."""
    ATTRIBUTES = 1
    """All but its bytes."""
    DATA = 2
    """The bytes of a small file, too."""


@dataclass(slots=True)
class DirEntry:
    """A name in a directory."""

    name: bytes
    id: ObjectId
    mode: int
    links: int = 1
    """How many names the object has; of a directory: 1."""
    size: int = 0
    """Of a regular file."""
    digest: bytes = b""
    """Equal for equal objects."""


@dataclass(frozen=True, slots=True)
class ObjectState:
    """All of an object but its bytes."""

    id: ObjectId
    mode: int
    attributes: Attributes
    """All of them; ``mode`` again without the type, and no size but of a regular file."""
    device: int = 0
    target: bytes = b""
    xattrs: tuple[tuple[bytes, bytes], ...] = ()
    """In the order of their names, without those that are the copy's own."""


@dataclass(frozen=True, slots=True)
class Location:
    """Where an object lies."""

    parent: ObjectId
    name: bytes
    links: int = 1


class ObjectStore(Protocol):
    """What lies in the directory. Each call is done when it returns, though not yet on the disk.

    An object is *found* between :meth:`locate` and :meth:`forget`, whatever happens to its names in between: also when
    the last one is removed. What :meth:`apply` made is found too. ROOT and ASIDE always are.
    """

    def locate(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        """From now on ``id`` is found, until its own :meth:`forget`. Raises :class:`ApplyError` if it is not there."""

    def forget(self, id: ObjectId) -> None:
        """Undo one :meth:`locate`, or that it was made here."""

    def location(self, id: ObjectId) -> Location | None:
        """Where something that is found lies, or a directory above it; None: it has no name, or is the root.

        Of several names it is the one by which it was found; another one only when that is gone.
        """

    def apply(self, change: Change) -> None:
        """Raises :class:`ApplyError`, and has changed nothing then."""

    def entry(self, directory: ObjectId, name: bytes) -> DirEntry | None:
        """What has this name."""

    def list_names(self, directory: ObjectId, directories_only: bool = False) -> Sequence[bytes]:
        """Without what belongs to the copy itself; ``directories_only``: only those of directories."""

    def entries(
        self,
        directory: ObjectId,
        names: Iterable[bytes] | None = None,
        depth: DigestDepth = DigestDepth.NONE,
        adoptable: Mapping[bytes, tuple[ObjectId, bytes]] = MappingProxyType({}),
    ) -> Sequence[DirEntry]:
        """What has these names, or all. What has no id gets one: the ``adoptable`` one of its name if the digest there
        (``ATTRIBUTES``) is its own, else a new one (:func:`.ids.found`)."""

    def foreign_names(self, directory: ObjectId, names: Iterable[bytes]) -> Collection[bytes]:
        """Return the names whose objects have no id yet and are not empty. Replication did not create them."""

    def is_empty(self) -> bool:
        """Return whether the replica holds no object at all, ASIDE included."""

    def get_state(self, id: ObjectId) -> ObjectState:
        """Raises :class:`ApplyError` when there is no such object."""

    def read(self, id: ObjectId, offset: int, size: int) -> bytes:
        """Shorter at the end of the file."""

    def digest(self, id: ObjectId, offset: int, size: int) -> bytes:
        """16 bytes that stand for what :meth:`read` would give: BLAKE2b on the disk."""

    def seek_data(self, id: ObjectId, offset: int) -> int:
        """Where a file has something else than a hole, from there on; its end if there is nothing more."""

    def prefetch(self, directory: ObjectId, names: Iterable[bytes]) -> None:
        """:meth:`read_small_file` will be asked for these files: the disk may begin to read."""

    def read_small_file(self, directory: ObjectId, entry: DirEntry) -> tuple[ObjectState, bytes] | None:
        """A small file with all of its bytes; None: it is none, or something else has that name now."""

    def create_file(self, parent: ObjectId, name: bytes, state: ObjectState, data: bytes) -> bool:
        """Make such a file, which is not found then; False: something has that name. Raises :class:`ApplyError`."""

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        """Delete what lies in ASIDE under these names, which may take its time, but for what is found or has something
        in it that is. Returns what is not in ASIDE any more."""

    def clear_staging(self, backup_label: str, original_paths: Mapping[bytes, bytes]) -> Sequence[str]:
        """Empty ASIDE. What lies there is kept under this name for the operator, or deleted if the name is empty.
        ``original_paths``: where it lay, by the names that it has in ASIDE. Returns the folders that have it now.

        Once the next :meth:`sync` is done, nothing of it is ever found in ASIDE again; deleting may take its time.
        Located objects lose the names that they had there. Raises :class:`ApplyError`, and has moved nothing then.
        """

    def has_backup(self, directory: str) -> bool:
        """Return whether a directory that :meth:`clear_staging` returned still exists."""

    def fsync_blocking(self, id: ObjectId) -> None:
        """Write a file and its name to the disk before returning. Raises :class:`ApplyError`."""

    def sync(self, on_done: Callable[[str], None]) -> None:
        """Write back everything that was done so far; ``on_done`` hears "" or what failed. Returns at once."""

    def fsync(self, id: ObjectId, data_only: bool, on_done: Callable[[str], None]) -> None:
        """The same for one object, as fsync(2) and fdatasync(2) do."""


@dataclass(frozen=True, slots=True)
class TouchedDirectory:
    """Names in a directory, and the attributes of what lies directly in it."""

    directory: ObjectId


@dataclass(frozen=True, slots=True)
class TouchedRange:
    """Bytes of a file, and with them its size and its times. Length 0: its attributes alone."""

    id: ObjectId
    offset: int
    length: int


Touched: TypeAlias = TouchedDirectory | TouchedRange
"""What a change is about to make different.

====================================  ======================================================================
a name comes or goes                  ``TouchedDirectory`` of the directory, of both for a rename
another name for an object (link)     also ``TouchedDirectory`` of the directory where the object was found
bytes, size                           ``TouchedRange``: for a new size everything between the old one and the new one
attributes, extended attributes       ``TouchedDirectory`` of its directory; also ``Bytes(id, 0, 0)`` if it has more names than one
====================================  ======================================================================
"""


class Replicator(Protocol):
    """The other copies, as the file system sees them around each change."""

    def new_id(self) -> ObjectId:
        """For an object that is about to be made."""

    def before_change(self, touched: Sequence[Touched], proceed: Callable[[], None]) -> None:
        """Before a change. ``proceed`` is called once the disk knows that this may differ, mostly at once.

        It makes the change on the disk and calls :meth:`after_change` before it returns.
        """

    def after_change(self, changes: Sequence[Change], reply: Callable[[], None]) -> None:
        """After it was done here, with what really happened: ``reply`` is called when every needed copy has it.

        Nothing is told of objects without a name. What failed and changed nothing needs no call.
        """

    def unsure(self, id: ObjectId, offset: int, length: int, reply: Callable[[], None]) -> None:
        """A change of a file failed halfway: its present state, and that of these bytes, is sent before the answer."""

    def flush(self, id: ObjectId, data_only: bool, reply: Callable[[str], None]) -> None:
        """fsync: ``reply`` hears "" when all that went before is on the disk of every needed copy."""

    def forget(self, id: ObjectId) -> None:
        """The kernel has forgotten the object: it will not be named again before it is looked up anew."""
