"""Open, compare and copy single objects in trees that an intruder may have prepared.

Every name is resolved relative to an open directory, and no symbolic link is followed. All functions raise ``OSError``.
"""

import errno
import fcntl
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

from hasys.linux import file_attributes
from hasys.model.directory_exclusions import EXCLUDED, Exclusion, child_exclusion
from hasys.util.altered_names import alter

CHUNK_BYTES = 256 << 10
"""The unit in which files are compared and written. A chunk of zeros becomes a hole."""
_FICLONE = 0x40049409
_LOCAL_XATTRS = ("trusted.hasys", "security.selinux")
"""Object IDs, the restore marker and labels belong to a replica and not to its data."""


@contextmanager
def opened(parent: int | None, name: str, kind: int = stat.S_IFDIR, access: int = os.O_RDONLY) -> Iterator[int]:
    """Open an object that must have the file type ``kind``. Links and special files are only referred to."""
    flags = {stat.S_IFDIR: os.O_DIRECTORY, stat.S_IFREG: access | os.O_NONBLOCK}.get(kind, os.O_PATH)
    fd = os.open(name, flags | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600, dir_fd=parent)
    try:
        if stat.S_IFMT(os.fstat(fd).st_mode) != kind:
            raise OSError(errno.ESTALE, os.strerror(errno.ESTALE), name)
        yield fd
    finally:
        os.close(fd)


@contextmanager
def opened_below(root: int, names: Sequence[str]) -> Iterator[int]:
    """Open the directory to which the path components ``names`` lead."""
    with ExitStack() as stack:
        for name in names:
            root = stack.enter_context(opened(root, name))
        yield root


@contextmanager
def created_like(source_parent: int, source_name: str, parent: int, name: str) -> Iterator[int]:
    """Create and open an empty, private object of the same type as another one."""
    status = os.lstat(source_name, dir_fd=source_parent)
    kind = stat.S_IFMT(status.st_mode)
    if kind == stat.S_IFDIR:
        os.mkdir(name, 0o700, dir_fd=parent)
    elif kind == stat.S_IFLNK:
        os.symlink(os.readlink(source_name, dir_fd=source_parent), name, dir_fd=parent)
    elif kind != stat.S_IFREG:
        os.mknod(name, kind | 0o600, status.st_rdev, dir_fd=parent)
    with opened(parent, name, kind, os.O_RDWR | os.O_CREAT | os.O_EXCL) as fd:
        yield fd


def find(parent: int, name: str) -> os.stat_result | None:
    """Return the status of an entry, or None if there is none."""
    try:
        return os.lstat(name, dir_fd=parent)
    except FileNotFoundError:
        return None


def list_replicated(directory: int, exclusion: Exclusion) -> Iterator[tuple[str, os.stat_result, Exclusion]]:
    """Yield the name, status and exclusion state of each entry that is not excluded."""
    for name in sorted(os.listdir(directory)):
        if (status := find(directory, name)) is not None:
            inner = child_exclusion(exclusion, os.fsencode(name), stat.S_ISDIR(status.st_mode))
            if inner is not EXCLUDED:
                yield name, status, inner


def is_same_type(first_parent: int, second_parent: int, name: str) -> bool:
    """Return whether both directories have the entry, with the same file type, device number and link target.

    The first may come from a backup, which may have altered the target.
    """
    first, second = find(first_parent, name), find(second_parent, name)
    if first is None or second is None or stat.S_IFMT(first.st_mode) != stat.S_IFMT(second.st_mode):
        return False
    if stat.S_ISLNK(first.st_mode):
        present = os.readlink(name, dir_fd=second_parent)
        return os.readlink(name, dir_fd=first_parent) in (present, alter(present))
    return first.st_rdev == second.st_rdev


def is_privileged(status: os.stat_result) -> bool:
    """Return whether this is a setuid or setgid program. A file that others can write must not become one."""
    return stat.S_ISREG(status.st_mode) and bool(status.st_mode & (stat.S_ISUID | stat.S_ISGID))


def is_same_content(first: int, second: int) -> bool:
    return os.fstat(first).st_size == os.fstat(second).st_size and not any(_differences(first, second, lambda _: None))


def try_reflink(source: int, target: int) -> bool:
    """Make ``target`` share the data of ``source``, and return whether their file system can do that."""
    with suppress(OSError):
        fcntl.ioctl(target, _FICLONE, source)
        return True
    return False


def copy_content(source: int, target: int, on_offset: Callable[[int], None] = lambda _: None) -> bool:
    """Write the chunks that differ, and return whether anything did. Equal sizes and times prove nothing."""
    size = os.fstat(source).st_size
    if is_changed := os.fstat(target).st_size != size:
        os.ftruncate(target, size)
    for offset, data in _differences(source, target, on_offset):
        is_changed = True
        if data == bytes(len(data)):  # The rest becomes a hole, and later chunks fill what they need.
            os.ftruncate(target, offset)
            os.ftruncate(target, size)
            continue
        written = 0
        while written < len(data):
            written += os.pwrite(target, data[written:], offset + written)
    return is_changed


def _differences(source: int, target: int, on_offset: Callable[[int], None]) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the data of each chunk of ``source`` that differs in a file of the same size."""
    offset, size = 0, os.fstat(source).st_size
    while offset < size:
        data = os.pread(source, CHUNK_BYTES, offset)
        if data != os.pread(target, CHUNK_BYTES, offset):
            yield offset, data
        offset += CHUNK_BYTES
        if offset < size:
            on_offset(offset)
            if (hole_end := _next_data(source, offset, size)) > offset:
                offset = min(hole_end, _next_data(target, offset, size))


def _next_data(fd: int, offset: int, size: int) -> int:
    try:
        return os.lseek(fd, offset, os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return size


def copy_attributes(source: int, target: int, replaced: int | None = None) -> bool:
    """Copy the owner, extended attributes, ACLs, mode and modification time. Return whether any of them differed.

    ``replaced`` is the object whose place a new ``target`` will take.
    """
    xattrs = _keep_originals(_read_xattrs(source), _read_xattrs(target if replaced is None else replaced))
    return file_attributes.copy_attributes(os.fstat(source), xattrs, f"/proc/self/fd/{target}", ignored=_LOCAL_XATTRS)


def _keep_originals(wanted: dict[str, bytes], present: dict[str, bytes]) -> dict[str, bytes]:
    """Keep the attributes whose names a backup has altered. Many names have one altered form, so no value is moved."""
    originals = {name: value for name, value in present.items() if name not in wanted and alter(name) in wanted}
    duplicates = {(alter(name), value) for name, value in originals.items()}
    return dict(wanted.items() - duplicates) | originals


def _read_xattrs(fd: int) -> dict[str, bytes]:
    return file_attributes.read_xattrs(f"/proc/self/fd/{fd}", ignored=_LOCAL_XATTRS)
