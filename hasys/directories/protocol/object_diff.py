"""Compare the states of an object on two replicas, and compute the changes that make them equal."""

from collections.abc import Iterator
from hashlib import blake2b
from stat import S_ISDIR, S_ISREG

from hasys.directories.protocol.acl_aliases import without_aliases
from hasys.directories.protocol.changes import Attributes, AttributesChanged, Change, Created, ObjectId, XattrChanged
from hasys.directories.protocol.storage_interfaces import ObjectState

CAPABILITY_XATTR = b"security.capability"
"""The kernel removes this extended attribute whenever a file is written, truncated or passed to ``chown``."""


def comparable_attributes(state: ObjectState) -> Attributes:
    """Return the attributes that are equal on identical replicas.

    The access time is left out, and so are the size and the modification time of a directory.
    """
    attributes = state.attributes
    size = attributes.size if S_ISREG(state.mode) else None
    return Attributes(
        attributes.mode, attributes.uid, attributes.gid, size, None, None if S_ISDIR(state.mode) else attributes.mtime
    )


def digest(state: ObjectState, data: bytes = b"") -> bytes:
    """Return a digest that is equal for equal states. Pass ``data`` to include the contents of a file."""
    attributes = comparable_attributes(state)
    return digest_from_tuple(
        (
            state.mode,
            attributes.uid,
            attributes.gid,
            attributes.size,
            attributes.mtime,
            state.device,
            state.target,
            state.xattrs,
        ),
        data,
    )


def digest_from_tuple(fields: tuple[object, ...], data: bytes = b"") -> bytes:
    """Return the same digest as :func:`digest` from a plain tuple, which saves building an ``ObjectState``."""
    hasher = blake2b(repr(fields).encode(), digest_size=8)
    hasher.update(data)
    return hasher.digest()


def creation_change(parent: ObjectId, name: bytes, state: ObjectState) -> Created:
    """Return the change that creates an object in this state. :func:`corrective_changes` adds the rest."""
    attributes = state.attributes
    return Created(
        parent,
        name,
        state.id,
        state.mode,
        attributes.uid or 0,
        attributes.gid or 0,
        attributes.mtime or 0,
        state.device,
        state.target,
        state.xattrs,
    )


def corrective_changes(current: ObjectState, wanted: ObjectState) -> Iterator[Change]:
    """Yield the changes that turn the state ``current`` into ``wanted``."""
    current_xattrs, wanted_xattrs = dict(without_aliases(current.xattrs)), dict(without_aliases(wanted.xattrs))
    for name in current_xattrs.keys() - wanted_xattrs.keys():
        yield XattrChanged(current.id, name, None)
    for name, value in wanted_xattrs.items():
        if current_xattrs.get(name) != value:
            yield XattrChanged(current.id, name, value)
    if comparable_attributes(current) != comparable_attributes(wanted):
        yield AttributesChanged(current.id, comparable_attributes(wanted))
        yield from capability_restore_changes(wanted)
    if S_ISDIR(wanted.mode) and current.attributes.mtime != wanted.attributes.mtime:
        yield AttributesChanged(current.id, Attributes(mtime=wanted.attributes.mtime))


def capability_restore_changes(wanted: ObjectState) -> Iterator[Change]:
    """Yield the change that gives a file its capabilities back, if it has any, after a resync has modified it."""
    for name, value in wanted.xattrs:
        if name == CAPABILITY_XATTR:
            yield XattrChanged(wanted.id, name, value)
