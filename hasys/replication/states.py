"""Is an object the same on two copies, and what makes it so?"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import blake2b
from stat import S_ISDIR, S_ISREG

from hasys.replication.changes import Attributes, Change, Changed, Id, Made, Tagged
from hasys.replication.port import Present

CAPABILITY = b"security.capability"
"""The kernel removes this extended attribute whenever a file is written, truncated or passed to ``chown``."""


def compared(present: Present) -> Attributes:
    """What is the same on equal copies: not when it was read, and of a directory neither size nor time."""
    a = present.attributes
    size = a.size if S_ISREG(present.mode) else None
    return Attributes(a.mode, a.uid, a.gid, size, None, None if S_ISDIR(present.mode) else a.mtime)


def digest(present: Present, data: bytes = b"") -> bytes:
    """Equal for equal states; ``data``: of a file whose bytes are compared, too."""
    a = compared(present)
    return summed((present.mode, a.uid, a.gid, a.size, a.mtime, present.device, present.target, present.tags), data)


def summed(state: tuple[object, ...], data: bytes = b"") -> bytes:
    """The same from its parts, for who has no time to put them together first."""
    found = blake2b(repr(state).encode(), digest_size=8)
    found.update(data)
    return found.digest()


def making(parent: Id, name: bytes, present: Present) -> Made:
    """The change that makes an object like this; its size and what else is missing follow by :func:`correcting`."""
    a = present.attributes
    return Made(
        parent,
        name,
        present.id,
        present.mode,
        a.uid or 0,
        a.gid or 0,
        a.mtime or 0,
        present.device,
        present.target,
        present.tags,
    )


def correcting(now: Present, wanted: Present) -> Iterator[Change]:
    """The changes that make ``now`` like ``wanted``."""
    have, want = dict(now.tags), dict(wanted.tags)
    for name in have.keys() - want.keys():
        yield Tagged(now.id, name, None)
    for name, value in want.items():
        if have.get(name) != value:
            yield Tagged(now.id, name, value)
    if compared(now) != compared(wanted):
        yield Changed(now.id, compared(wanted))
        yield from restoring_capability(wanted)
    if S_ISDIR(wanted.mode) and now.attributes.mtime != wanted.attributes.mtime:
        yield Changed(now.id, Attributes(mtime=wanted.attributes.mtime))


def restoring_capability(wanted: Present) -> Iterator[Change]:
    """Yield the change that gives a file its capabilities back, if it has any, after a resync has modified it."""
    for name, value in wanted.tags:
        if name == CAPABILITY:
            yield Tagged(wanted.id, name, value)
