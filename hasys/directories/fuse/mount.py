"""Mount, unmount and abort FUSE file systems with direct system calls, so that no helper program is needed."""

import ctypes
import errno
import os
import select
from contextlib import suppress
from pathlib import Path

from hasys.directories.fuse.protocol import MAX_IO_BYTES
from hasys.linux import procfs, selinux
from hasys.linux.syscalls import call_libc
from hasys.model import mount_table as model_mount_table
from hasys.model.coded_messages import msg

_NOSUID, _NODEV, _NOEXEC = 2, 4, 8
_FORCE, _DETACH, _NOFOLLOW = 1, 2, 8
_FS_TYPE = "fuse.hasys"
_MAX_TABLE_READS = 20
DEVICE = "/dev/fuse"
_INHERITED_FLAGS = {os.ST_NOSUID: _NOSUID, os.ST_NODEV: _NODEV, os.ST_NOEXEC: _NOEXEC}
_SYNCHRONOUS, _REMOUNT, _NOSYMFOLLOW, _ST_NOSYMFOLLOW = 16, 32, 256, 0x2000
_REMOUNT_FLAGS = {**_INHERITED_FLAGS, os.ST_SYNCHRONOUS: _SYNCHRONOUS, _ST_NOSYMFOLLOW: _NOSYMFOLLOW}
"""The flags that a remount clears unless it repeats them. It keeps those for access times."""


def mount(path: str, covered_fd: int, name: str) -> int:
    """Mount a FUSE file system over ``path``, and return the descriptor on which its requests arrive.

    ``covered_fd`` is a descriptor of the directory that is being covered. The new mount inherits its nosuid, nodev and
    noexec flags, and its SELinux label for all files. ``name`` is the source that ``df`` and ``mount`` show.
    """
    device = open_device()
    restrictions = os.fstatvfs(covered_fd).f_flag
    flags = sum(flag for statvfs_flag, flag in _INHERITED_FLAGS.items() if restrictions & statvfs_flag)
    options = (
        f"fd={device},rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions,max_read={MAX_IO_BYTES}"
        + selinux.mount_options(selinux.label_of(covered_fd))
    ).encode()
    try:
        call_libc("mount", name.encode(), os.fsencode(path), _FS_TYPE.encode(), ctypes.c_ulong(flags), options)
    except OSError:
        os.close(device)
        raise
    return device


def open_device() -> int:
    """Open a new FUSE connection, which lasts until its descriptor is closed. Raises ``OSError`` with the remedy."""
    try:
        device = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError as error:
        raise OSError(
            error.errno,
            msg(
                "directory_worker.fuse_unavailable",
                "{device}: {output}: the fuse kernel module is required",
                device=DEVICE,
                output=error.strerror,
            ),
        ) from None
    return device


def remount(path: str) -> None:
    """Remount the topmost mount at the path with its current flags, if it belongs to hasys and is writable.

    Repeating the flag of a read-only mount would make all other mounts of the file system read-only too.
    """
    top = os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        if _is_owned(top) and not (current := os.fstatvfs(top).f_flag) & os.ST_RDONLY:
            flags = sum(flag for statvfs_flag, flag in _REMOUNT_FLAGS.items() if current & statvfs_flag)
            call_libc("mount", None, f"/proc/self/fd/{top}".encode(), None, ctypes.c_ulong(_REMOUNT | flags), None)
    finally:
        os.close(top)


def _is_owned(fd: int) -> bool:
    mount_id = procfs.mount_id(fd)
    return any(entry.id == mount_id and entry.type == _FS_TYPE for entry in mount_table())


def unmount(path: str) -> None:
    """Unmount a file system. Raises ``OSError`` with EBUSY while a program is using it."""
    call_libc("umount2", os.fsencode(path), _NOFOLLOW)


def abort_connection(path: str) -> None:
    """Fail all current and future requests. The mount stays, so that no program can reach the directory underneath."""
    _force_unmount_if_owned(path, 0)


def force_unmount(path: str) -> None:
    """Fail all requests and remove the mount.

    Call this only once its users are dead, because they would otherwise write to the directory underneath.
    """
    _force_unmount_if_owned(path, _DETACH)


def _force_unmount_if_owned(path: str, flags: int) -> None:
    """Force-unmount the topmost mount at the path only if it belongs to hasys, even during a concurrent unmount.

    The open descriptor keeps the mount busy, so without ``_DETACH`` the connection is aborted but the mount stays.
    """
    try:
        top = os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    try:
        if _is_owned(top):
            call_libc("umount2", f"/proc/self/fd/{top}".encode(), _FORCE | flags)
    except OSError as e:
        if e.errno not in (errno.EINVAL, errno.EBUSY):  # another process was faster, or the mount stays as intended
            raise
    finally:
        os.close(top)


def mount_points(inside: str = "/") -> list[str]:
    """Return the mount points of hasys file systems at or below ``inside``, deepest first."""
    return [entry.point for entry in model_mount_table.mounts_under(mount_table(), inside) if entry.type == _FS_TYPE]


def increase_read_ahead(path: str) -> None:
    """Raise the read-ahead from FUSE's default of 128 KiB to the request size.

    Call this only after the reply to INIT.
    """
    entry = model_mount_table.mount_at(mount_table(), path)
    if entry is not None and entry.type == _FS_TYPE:
        with suppress(OSError):  # not permitted in some containers; reads are then slower
            Path(f"/sys/class/bdi/{entry.device}/read_ahead_kb").write_text(str(MAX_IO_BYTES >> 10), "ascii")


def mount_table() -> tuple[model_mount_table.Mount, ...]:
    """Return the mounts of this thread's mount namespace, which may be a temporary one.

    The kernel produces the table page by page. If a mount changes in between, the lines can contradict each other, and
    an intact view would look lost. The open file signals such a change (proc_pid_mounts(5)), so it is read again.
    """
    for _ in range(_MAX_TABLE_READS):
        with Path("/proc/thread-self/mountinfo").open("rb") as file:
            content, changes = file.read(), select.poll()
            changes.register(file, select.POLLPRI)
            if not changes.poll(0):
                break
    return model_mount_table.parse_mountinfo(content.decode("utf-8", "surrogateescape"))
