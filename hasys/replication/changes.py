"""All that can happen to what lies in a directory: the writer does it here, and sends the same to the others.

Objects are named by ids, never by paths: an object keeps its id whatever it is called. Names are bytes, as the kernel
has them. Times are nanoseconds of the writer's clock.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

ObjectId: TypeAlias = bytes
"""16 bytes that grow with time: the writer's generation, what it drew at random, and a number (:mod:`.ids`)."""
ROOT: ObjectId = bytes(16)
"""The directory itself. A group with several has one tree: then the root lies on no disk, and they are its entries."""
STAGING: ObjectId = bytes(15) + b"\1"
"""A directory of the copy's own, hidden: what a join finds in the wrong place waits there. It is reached by renames."""


@dataclass(frozen=True, slots=True)
class Attributes:
    """None: as it was."""

    mode: int | None = None
    """Permissions alone; the type of an object never changes."""
    uid: int | None = None
    gid: int | None = None
    size: int | None = None
    atime: int | None = None
    mtime: int | None = None


@dataclass(frozen=True, slots=True)
class Created:
    """A new object, with all that it began with."""

    parent: ObjectId
    name: bytes
    id: ObjectId
    mode: int
    """Type and permissions."""
    uid: int
    gid: int
    mtime: int
    device: int = 0
    target: bytes = b""
    """Of a symbolic link."""
    xattrs: tuple[tuple[bytes, bytes], ...] = ()
    """Extended attributes that it got at once: an inherited ACL."""


@dataclass(frozen=True, slots=True)
class Linked:
    """One more name for an object."""

    id: ObjectId
    parent: ObjectId
    name: bytes


@dataclass(frozen=True, slots=True)
class Removed:
    """A name is gone, and its object with it, if that was the last one."""

    parent: ObjectId
    name: bytes
    id: ObjectId
    """Of what had the name: a copy that is being joined may have something else there."""


@dataclass(frozen=True, slots=True)
class Renamed:
    """What was at the new place is gone, or with ``exchange`` at the old one."""

    parent: ObjectId
    name: bytes
    to: ObjectId
    new: bytes
    id: ObjectId
    """Of what had the name."""
    replaced: ObjectId = b""
    """Of what was at the new place, if anything was."""
    exchange: bool = False


@dataclass(frozen=True, slots=True)
class Written:
    """Bytes of a file."""

    id: ObjectId
    offset: int
    data: bytes | memoryview
    mtime: int = 0
    """That the file has now: the other copies have it at the next fsync or checkpoint at the latest. 0: nobody said."""


@dataclass(frozen=True, slots=True)
class Allocated:
    """As fallocate(2) has it: room, holes, zeros."""

    id: ObjectId
    mode: int
    offset: int
    length: int
    mtime: int = 0


@dataclass(frozen=True, slots=True)
class AttributesChanged:
    """Attributes of an object."""

    id: ObjectId
    attributes: Attributes


@dataclass(frozen=True, slots=True)
class XattrChanged:
    """An extended attribute has a new value; None: it is gone."""

    id: ObjectId
    name: bytes
    value: bytes | None


Change: TypeAlias = Created | Linked | Removed | Renamed | Written | Allocated | AttributesChanged | XattrChanged
