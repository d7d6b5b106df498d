"""Set the owner, extended attributes, ACLs, mode and times of a copy, in the only order that keeps all of them.

A change of owner removes the setuid and setgid bits and the file capabilities, and an ACL changes the mode. A write
removes the capabilities too, so the data comes first. All functions raise ``OSError``.
"""

import errno
import os
import stat
from collections.abc import Mapping

type Target = int | str | bytes | os.PathLike[str]
"""A descriptor or a path. Pass a descriptor that was opened with ``O_PATH`` as its path in /proc."""
_LOCAL_XATTRS = ("trusted.hasys.", "trusted.SGI_ACL_", "security.evm")
"""These belong to one inode: the ID in a replica, the second name under which XFS shows an ACL, and a signature."""
_LABELS = ("security.selinux", "security.SMACK64", "security.ima")
"""The policy of the machine assigns these, and may refuse those of the original."""


def read_xattrs(target: Target, *, ignored: tuple[str, ...] = (), follow_symlinks: bool = True) -> dict[str, bytes]:
    """Return the extended attributes that a copy should have, except those with one of the prefixes ``ignored``."""
    values = {}
    try:
        names = os.listxattr(target, follow_symlinks=follow_symlinks)
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
        return {}
    for name in names:
        if not name.startswith(_LOCAL_XATTRS + ignored):
            try:
                values[name] = os.getxattr(target, name, follow_symlinks=follow_symlinks)
            except OSError as error:
                if error.errno != errno.ENODATA:  # It was removed in the meantime.
                    raise
    return values


def set_attributes(
    target: Target,
    *,
    uid: int | None = None,
    gid: int | None = None,
    mode: int | None = None,
    xattrs: Mapping[str, bytes] | None = None,
    times: tuple[int, int] | None = None,
    ignored: tuple[str, ...] = (),
    follow_symlinks: bool = True,
) -> bool:
    """Set what is given and differs, and return whether anything did. An equal object keeps its ctime.

    ``xattrs`` replace the present ones, including inherited ACLs, except for security labels and those with one of the
    prefixes ``ignored``. ``times`` are those of access and modification in nanoseconds; only the second is compared.
    The error for an extended attribute has its name as ``filename2``.
    """
    present = os.stat(target, follow_symlinks=follow_symlinks)
    if is_changed := uid not in (None, present.st_uid) or gid not in (None, present.st_gid):
        os.chown(target, -1 if uid is None else uid, -1 if gid is None else gid, follow_symlinks=follow_symlinks)
    if xattrs is not None:
        is_changed |= _replace_xattrs(target, xattrs, ignored, follow_symlinks)
    is_link = stat.S_ISLNK(present.st_mode)
    if mode is not None and not is_link and (is_changed or stat.S_IMODE(mode) != stat.S_IMODE(present.st_mode)):
        os.chmod(target, stat.S_IMODE(mode))
        is_changed = True
    if times is not None and times[1] != present.st_mtime_ns:
        os.utime(target, ns=times, follow_symlinks=follow_symlinks)
        is_changed = True
    return is_changed


def _replace_xattrs(target: Target, wanted: Mapping[str, bytes], ignored: tuple[str, ...], follow: bool) -> bool:
    present = read_xattrs(target, ignored=ignored, follow_symlinks=follow)
    surplus = [name for name in present if name not in wanted and not name.startswith(_LABELS)]
    missing = [name for name in wanted if present.get(name) != wanted[name] and not name.startswith(_LOCAL_XATTRS)]
    for name in surplus:
        os.removexattr(target, name, follow_symlinks=follow)
    for name in missing:
        try:
            os.setxattr(target, name, wanted[name], follow_symlinks=follow)
        except OSError as error:
            if not (name.startswith(_LABELS) and error.errno in (errno.EOPNOTSUPP, errno.EINVAL, errno.EPERM)):
                error.filename2 = name
                raise
    return bool(surplus or missing)


def remove_acls(directory: Target) -> None:
    """Remove the ACLs of a directory, so that the files that another program copies into it inherit none."""
    for name in read_xattrs(directory):
        if name.startswith("system.posix_acl_"):
            os.removexattr(directory, name)


def copy_attributes(
    status: os.stat_result,
    xattrs: Mapping[str, bytes],
    target: Target,
    *,
    ignored: tuple[str, ...] = (),
    follow_symlinks: bool = True,
) -> bool:
    """Call :func:`set_attributes` with everything that the original has."""
    return set_attributes(
        target,
        uid=status.st_uid,
        gid=status.st_gid,
        mode=status.st_mode,
        xattrs=xattrs,
        times=(status.st_atime_ns, status.st_mtime_ns),
        ignored=ignored,
        follow_symlinks=follow_symlinks,
    )
