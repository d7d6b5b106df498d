"""One table of file types, modes, owners, ACLs, extended attributes, holes and links, for every way to copy a file."""

import os
import stat
import struct
import zlib
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path

from hasys.directories.protocol.storage_interfaces import SMALL_FILE_BYTES

ACCESS_ACL, DEFAULT_ACL = "system.posix_acl_access", "system.posix_acl_default"
_SPARSE_BYTES = 4 << 20
_SIZES = {"empty": 0, "small": 5000, "large": SMALL_FILE_BYTES + 5000, "sparse": _SPARSE_BYTES}
_SPECIAL_TYPES = {"fifo": stat.S_IFIFO, "socket": stat.S_IFSOCK, "character": stat.S_IFCHR, "block": stat.S_IFBLK}
_UNASSIGNED_DEVICE = os.makedev(60, 300)
_CAPABILITY = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)


def acl(user: int) -> bytes:
    """Return an ACL that lets this user read and execute."""
    return struct.pack("<I" + "HHi" * 5, 2, 1, 7, -1, 2, 5, user, 4, 5, -1, 16, 5, -1, 32, 0, -1)


@dataclass(frozen=True)
class _Row:
    mode: int
    owner: tuple[int, int] = (0, 0)
    xattrs: Mapping[str, bytes] = field(default_factory=dict)


_ROWS = (
    _Row(0o644),
    _Row(0o4755),
    _Row(0o4755, (33, 33)),
    _Row(0o2755, (0, 8)),
    _Row(0o6750, (33, 8), {ACCESS_ACL: acl(1234)}),
    _Row(0o1777, (70000, 70001), {"user.note": b"\xff\0", "user.empty": b"", "trusted.note": b"x"}),
    _Row(0o750, (33, 33), {"security.capability": _CAPABILITY}),
    _Row(0o2640, (7, 7), {ACCESS_ACL: acl(7), DEFAULT_ACL: acl(8)}),
    _Row(0o000, (33, 0)),
)


def _entries(root: Path) -> Iterator[tuple[Path, str, int]]:
    for kind, number in product((*_SIZES, "directory", "symlink", *_SPECIAL_TYPES), range(len(_ROWS))):
        yield root / f"{kind}-{number}", kind, number
    for kind, number in product(("small", "large", "directory"), range(len(_ROWS))):
        yield root / f"directory-{number}" / kind, kind, 0  # It must not inherit a group or an ACL.


def create_table(root: Path) -> None:
    """Create the directory ``root``, with an object of each type for each row. This needs root."""
    root.mkdir()
    for path, kind, _ in _entries(root):
        if kind in _SIZES:
            with path.open("xb") as file:
                file.write(b"x" * (5000 if kind == "sparse" else _SIZES[kind]))
                file.truncate(_SIZES[kind])
        elif kind == "directory":
            path.mkdir()
        elif kind == "symlink":
            path.symlink_to("../없는 파일")
        else:
            os.mknod(path, _SPECIAL_TYPES[kind], _UNASSIGNED_DEVICE)
    for kind in ("empty", "small", "large", "symlink", "fifo"):
        os.link(root / f"{kind}-3", root / "directory-7" / f"link-{kind}", follow_symlinks=False)
    set_rows(root, 0)


def set_rows(root: Path, shift: int, *, writes: bool = False) -> None:
    """Give each object the attributes of the row that is ``shift`` rows below its own, and perhaps other data."""
    _set_row(root, "directory", _ROWS[0])
    for path, kind, number in _entries(root):
        if writes and _SIZES.get(kind):
            with path.open("r+b") as file:
                file.write(b"%d" % shift)
        _set_row(path, kind, _ROWS[(number + shift) % len(_ROWS)])
    for path in (root, *root.rglob("*")):
        os.utime(path, ns=(0, 1_500_000_000_123_456_789 + writes * shift), follow_symlinks=False)


def _set_row(path: Path, kind: str, row: _Row) -> None:
    os.lchown(path, *row.owner)
    for name in _read_xattrs(path):
        os.removexattr(path, name, follow_symlinks=False)
    for name, value in row.xattrs.items():
        is_allowed = {
            ACCESS_ACL: kind != "symlink",
            DEFAULT_ACL: kind == "directory",
            "security.capability": kind in _SIZES,
            "trusted.note": True,
        }.get(name, kind in (*_SIZES, "directory"))
        if is_allowed:
            os.setxattr(path, name, value, follow_symlinks=False)
    if kind != "symlink":
        path.chmod(row.mode)


def _read_xattrs(path: Path) -> dict[str, bytes]:
    hidden = ("trusted.hasys.", "trusted.SGI_ACL_", "security.selinux")
    names = [name for name in os.listxattr(path, follow_symlinks=False) if not name.startswith(hidden)]
    return {name: os.getxattr(path, name, follow_symlinks=False) for name in names}


def describe_table(root: Path) -> dict[tuple[str, str], object]:
    """Return each property of each object, by the path of the object and the name of the property."""
    found, first_names = dict[tuple[str, str], object](), dict[int, str]()
    for path in (root, *sorted(root.rglob("*"))):
        status, name = path.lstat(), str(path.relative_to(root))
        properties: dict[str, object] = {
            "mode": stat.filemode(status.st_mode),
            "owner": (status.st_uid, status.st_gid),
            "time": status.st_mtime_ns,
            "device": status.st_rdev,
            "links": (status.st_nlink, first_names.setdefault(status.st_ino, name)),
            **_read_xattrs(path),
        }
        if stat.S_ISREG(status.st_mode):
            properties["data"] = status.st_size, zlib.crc32(path.read_bytes())
            properties["has holes"] = status.st_size - status.st_blocks * 512 > _SPARSE_BYTES // 2
        elif stat.S_ISLNK(status.st_mode):
            properties["target"] = os.readlink(path)
        found |= {(name, key): value for key, value in properties.items()}
    return found


def differences(expected: Path, actual: Path, without: Collection[str] = ()) -> dict[tuple[str, str], str]:
    """Say what differs between two tables. ``without`` names the types of objects that ``actual`` must lack."""
    wanted = {key: value for key, value in describe_table(expected).items() if key[0].partition("-")[0] not in without}
    found = describe_table(actual)
    return {
        key: f"{key}: {found.get(key)!r} instead of {wanted.get(key)!r}"
        for key in sorted(wanted.keys() | found.keys())
        if wanted.get(key) != found.get(key)
    }


def assert_same(expected: Path, actual: Path, way: str = "", without: Collection[str] = ()) -> None:
    """Fail with the first few :func:`differences`."""
    found = list(differences(expected, actual, without).values())
    assert not found, "\n".join((f"{way}: {len(found)} differences", *found[:20]))
