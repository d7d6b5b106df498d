"""Read, look up and set SELinux labels. Where SELinux is not enabled, there are no labels and nothing is changed.

A label (security context) has the form ``user:role:type:level``. Only its type decides what a service may access.
"""

import ctypes
import os
import stat
from contextlib import suppress
from functools import cache
from pathlib import Path

XATTR = "security.selinux"
SELINUXFS = Path("/sys/fs/selinux")
_DISK_FILE_SYSTEM = "system_u:object_r:fs_t"
"""The label that the reference policy and Red Hat's give to a file system such as ext4 or XFS, without its level."""
_UNLABELED_TYPES = ("unlabeled_t", "file_t")
_FILE_CONTEXTS_BACKEND = 0


def mode() -> str:
    """Return ``enforcing`` or ``permissive``, or an empty string if SELinux is not enabled."""
    try:
        return "enforcing" if (SELINUXFS / "enforce").read_text("ascii").strip() == "1" else "permissive"
    except OSError:
        return ""


def label_of(target: int | str | Path) -> str:
    """Return the label of a path or an open file, or an empty string if it has none."""
    if not mode():
        return ""
    try:
        return os.getxattr(target, XATTR, follow_symlinks=isinstance(target, int)).rstrip(b"\0").decode()
    except OSError:
        return ""


def type_of(label: str) -> str:
    """Return the type of a label, such as ``mysqld_db_t``."""
    return "".join(label.split(":")[2:3])


def is_defined(label: str) -> bool:
    """Return whether the loaded policy accepts a label. The kernel answers this only to privileged callers."""
    try:
        with (SELINUXFS / "context").open("r+b", buffering=0) as query:
            query.write(label.encode() + b"\0")
    except OSError:
        return False
    return True


def _with_level(label: str) -> str:
    """Add the lowest level to a label if the policy has levels. Return an empty string if it lacks the label."""
    return next(filter(is_defined, (f"{label}:s0", label)), "")


def mount_options(label: str) -> str:
    """Return the options, each after a comma, that give ``label`` to every file of a new mount.

    ``context`` alone would also label the file system itself. The policies neither let hasys mount such a file system
    nor let a service call statfs(2) on it, so it gets the label of an ordinary disk. The quotes protect the commas in a
    level such as ``s0:c1,c2``.
    """
    if not label or not is_defined(label):
        return ""
    disk = _with_level(_DISK_FILE_SYSTEM)
    return f',context="{label}"' + (f",fscontext={disk}" if disk else "")


def set_label(path: str | Path, label: str) -> None:
    """Label a file, unless ``label`` is empty or its file system has a single label for all files."""
    if label:
        with suppress(OSError):
            os.setxattr(path, XATTR, label.encode() + b"\0", follow_symlinks=False)


def set_type(path: Path, file_type: str) -> None:
    """Label one of hasys's own files with a type such as ``postgresql_etc_t``, if the policy defines that type."""
    if mode():
        set_label(path, _with_level(f"system_u:object_r:{file_type}"))


def label_replacement(new: Path, path: Path, *, use_policy: bool) -> None:
    """Label the file ``new``, which is about to be renamed to ``path``.

    It gets the label of the file that it replaces, or else, with ``use_policy``, the policy's label for the path.
    """
    if mode():
        set_label(new, label_of(path) or (default_label(path, stat.S_IFREG) if use_policy else ""))


def make_directories(path: Path) -> None:
    """Create a directory and its missing parents with the labels that the policy assigns. Raises ``OSError``."""
    missing = [directory for directory in (path, *path.parents) if not directory.exists()] if mode() else []
    path.mkdir(parents=True, exist_ok=True)
    for directory in missing:
        set_label(directory, default_label(directory.resolve(), stat.S_IFDIR))


def label_if_unlabeled(directory: Path) -> None:
    """Give the policy's label to a directory that has none, such as the root of a new file system."""
    if type_of(label_of(directory)) in _UNLABELED_TYPES:
        set_label(directory, default_label(directory, stat.S_IFDIR))


def default_label(path: str | Path, file_mode: int) -> str:
    """Return the label that restorecon would give to a path, or an empty string if there is none."""
    with FileContexts() as contexts:
        return contexts.lookup(path, file_mode)


class FileContexts:
    """The policy's rules for the labels of paths, including those from ``semanage fcontext``, as they are now."""

    def __enter__(self) -> FileContexts:
        library = _libselinux() if mode() else None
        self._library = library
        self._handle = ctypes.c_void_p(library.selabel_open(_FILE_CONTEXTS_BACKEND, None, 0) if library else None)
        return self

    def __exit__(self, *_: object) -> None:
        if self._library and self._handle:
            self._library.selabel_close(self._handle)

    def lookup(self, path: str | Path, file_mode: int) -> str:
        """Return the label for a path with the file type in ``file_mode``, or an empty string if there is none."""
        label = ctypes.c_char_p()
        if not self._library or not self._handle:
            return ""
        if self._library.selabel_lookup_raw(self._handle, ctypes.byref(label), os.fsencode(path), file_mode):
            return ""
        try:
            return (label.value or b"").decode()
        finally:
            self._library.freecon(label)


@cache
def _libselinux() -> ctypes.CDLL | None:
    try:
        library = ctypes.CDLL("libselinux.so.1")
    except OSError:
        return None
    library.selabel_open.restype = ctypes.c_void_p
    return library
