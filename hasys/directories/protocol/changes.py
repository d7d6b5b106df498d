"""The changes that can happen in a replicated directory.

The primary applies each change locally and sends the same change to the other replicas. Objects are identified by IDs,
never by paths, and keep their IDs when they are renamed. Names are bytes, as in the kernel. Times are nanoseconds
according to the primary's clock.
"""

from dataclasses import dataclass

type ObjectId = bytes
"""16 bytes that increase over time: the primary's generation, a random value and a counter (see
:mod:`hasys.directories.protocol.object_ids`).
"""
ROOT: ObjectId = bytes(16)
"""The ID of the replicated directory itself.

In a group with several directories, the root is virtual and has them as its entries.
"""
STAGING: ObjectId = bytes(15) + b"\1"
"""The ID of the hidden staging directory, ``.hasys/aside``.

A resync renames objects that it finds in the wrong place into this directory.
"""


@dataclass(frozen=True, slots=True)
class Attributes:
    """New values for the attributes of an object. None leaves an attribute unchanged."""

    mode: int | None = None
    """The permission bits only, because the type of an object never changes."""
    uid: int | None = None
    gid: int | None = None
    size: int | None = None
    atime: int | None = None
    mtime: int | None = None


@dataclass(frozen=True, slots=True)
class Created:
    """An object was created with these initial attributes."""

    parent: ObjectId
    name: bytes
    id: ObjectId
    mode: int
    """The file type and the permission bits."""
    uid: int
    gid: int
    mtime: int
    device: int = 0
    target: bytes = b""
    """The target of a symbolic link."""
    xattrs: tuple[tuple[bytes, bytes], ...] = ()
    """The extended attributes that the object got at creation, such as an inherited ACL."""


@dataclass(frozen=True, slots=True)
class Linked:
    """A hard link to an object was created."""

    id: ObjectId
    parent: ObjectId
    name: bytes


@dataclass(frozen=True, slots=True)
class Removed:
    """A name was removed. If it was the last name, the object was deleted."""

    parent: ObjectId
    name: bytes
    id: ObjectId
    """The object that had the name. A replica that is being resynced may have another object there."""


@dataclass(frozen=True, slots=True)
class Renamed:
    """An object was renamed from ``name`` in ``parent`` to ``new`` in the directory ``to``.

    An object that had the new name is removed, or gets the old name if ``exchange`` is set.
    """

    parent: ObjectId
    name: bytes
    to: ObjectId
    new: bytes
    id: ObjectId
    """The object that was renamed."""
    replaced: ObjectId = b""
    """The object that had the new name, or empty if there was none."""
    exchange: bool = False


@dataclass(frozen=True, slots=True)
class Written:
    """Data was written to a file."""

    id: ObjectId
    offset: int
    data: bytes | memoryview
    mtime: int = 0
    """The file's new modification time, or 0 if it is unknown.

    The other replicas set it no later than the next fsync or checkpoint.
    """


@dataclass(frozen=True, slots=True)
class Allocated:
    """fallocate(2) was called to reserve space, punch a hole or zero a range."""

    id: ObjectId
    mode: int
    offset: int
    length: int
    mtime: int = 0


@dataclass(frozen=True, slots=True)
class AttributesChanged:
    """The attributes of an object were changed."""

    id: ObjectId
    attributes: Attributes


@dataclass(frozen=True, slots=True)
class XattrChanged:
    """An extended attribute was set, or removed if ``value`` is None."""

    id: ObjectId
    name: bytes
    value: bytes | None


type Change = Created | Linked | Removed | Renamed | Written | Allocated | AttributesChanged | XattrChanged
