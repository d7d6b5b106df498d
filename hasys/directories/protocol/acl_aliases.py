"""XFS shows each ACL a second time, in its own format and under a name of its own.

These aliases are part of the states and digests that replicas exchange, because an earlier release on XFS would remove
the ACL together with a missing alias. A replica never applies them, and takes a state with them to equal one without.
"""

from collections.abc import Iterable
from struct import Struct

ALIAS_PREFIX = b"trusted.SGI_ACL_"
_ALIASES = {b"system.posix_acl_access": ALIAS_PREFIX + b"FILE", b"system.posix_acl_default": ALIAS_PREFIX + b"DEFAULT"}
_HEADER_BYTES, _ENTRY, _XFS_ENTRY = 4, Struct("<HHI"), Struct(">IIH2x")


def without_aliases(xattrs: Iterable[tuple[bytes, bytes]]) -> tuple[tuple[bytes, bytes], ...]:
    """Return extended attributes as other file systems show them."""
    return tuple(item for item in xattrs if not item[0].startswith(ALIAS_PREFIX))


def with_aliases(xattrs: Iterable[tuple[bytes, bytes]]) -> tuple[tuple[bytes, bytes], ...]:
    """Return extended attributes as XFS shows them."""
    own = without_aliases(xattrs)
    return tuple(sorted((*own, *((_ALIASES[name], _to_xfs(value)) for name, value in own if name in _ALIASES))))


def _to_xfs(acl: bytes) -> bytes:
    entries = [_XFS_ENTRY.pack(tag, id, rights) for tag, rights, id in _ENTRY.iter_unpack(acl[_HEADER_BYTES:])]
    return len(entries).to_bytes(_HEADER_BYTES, "big") + b"".join(entries)
