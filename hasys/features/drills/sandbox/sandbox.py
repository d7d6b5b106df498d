"""Build the sandbox of a drill, in which all changes are discarded and nothing reaches the outside.

The machine's files are visible through an in-memory overlay (overlayfs), which receives all writes and through which
the machine's sockets cannot be reached. /run, /tmp, /var/spool, /dev and /proc are new, and the group's directories are
clones. The drill then enters a user namespace, whose root cannot change these mounts, mount a disk, or set the
machine's clock.
"""

import os
import stat
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import hasys
from hasys.directories.storage import standby_read_only_mount
from hasys.features.drills.sandbox.clone import CLONE_SUBDIR
from hasys.linux import cgroup, namespaces
from hasys.linux.namespaces import NODEV, NOEXEC, NOSUID, READONLY
from hasys.model import mount_table
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

FRESH_DIRECTORIES = {"/run": 3, "/tmp": 0, "/var/spool": 3}  # noqa: S108  # New in each drill.
"""The directories that start without files, each with the depth to which the machine's subdirectories are recreated."""
_PRIVATE_PATHS = ("/dev", "/proc", "/sys", *FRESH_DIRECTORIES)
_SYSTEM_DIRECTORIES = ("/", "/etc", "/usr", "/var", "/var/lib", "/var/log")
"""No group mounts a disk here. A mount unit, the initramfs or ZFS may mount them without an entry in /etc/fstab."""
_UNSUPPORTED_TYPES = ("vfat", "msdos", "exfat")
"""overlayfs refuses file systems that ignore case, such as that of /boot/efi."""
_DEVICE_NUMBERS = {"null": (1, 3), "zero": (1, 5), "full": (1, 7), "random": (1, 8), "urandom": (1, 9), "tty": (5, 0)}
"""Major and minor numbers from linux/Documentation/admin-guide/devices.txt."""
_DEVICE_LINKS = {"fd": "/proc/self/fd", "stdin": "fd/0", "stdout": "fd/1", "stderr": "fd/2", "ptmx": "pts/ptmx"}
_TMPFS_SIZE = "20%"
"""The share of the machine's memory that is available for files written outside the clones."""


def restrict_to_directories(directories: Iterable[str], staging: str) -> None:
    """Restrict this process to the given directories as they are on disk, so that it keeps no other disk busy.

    Raises ``OSError``.
    """
    namespaces.isolate_mounts()  # A group that starts meanwhile would otherwise cover the directories again.
    namespaces.mount("drill", staging, "tmpfs", NOSUID | NODEV, "size=1m,mode=755")
    for path in directories:
        standby_read_only_mount.unmount_in_namespace(path)
        if os.path.isdir(path):
            os.makedirs(staging + path)
            namespaces.bind(path, staging + path)
    namespaces.pivot_root(staging)


def build(
    staging: str,
    directories: Iterable[str],
    restored: Mapping[str, str],
    read_only: Collection[str] = (),
    *,
    has_kvm: bool = False,
) -> None:
    """Build the sandbox's file system below ``staging`` and make it the root. ``directories`` must have clones.

    ``restored`` maps further directories to the ones that take their place. ``read_only`` names some of its keys.

    The calling process must be PID 1 of a PID namespace and have its own mount table. Raises :class:`Refused` or
    ``OSError``.
    """
    namespaces.mount("drill", staging, "tmpfs", NOSUID, f"size={_TMPFS_SIZE},mode=755")
    root = f"{staging}/root"
    os.mkdir(root)
    mountinfo = Path(mount_table.MOUNTINFO_PATH).read_text("utf-8", "surrogateescape")
    for number, point in enumerate(select_mount_points(mountinfo, _read_fstab())):
        upper, work = f"{staging}/{number}", f"{staging}/{number}.work"
        os.mkdir(upper)
        os.mkdir(work)
        info = os.stat(point)
        os.chown(upper, info.st_uid, info.st_gid)
        os.chmod(upper, stat.S_IMODE(info.st_mode))
        options = "lowerdir={},upperdir={},workdir={}".format(*map(_escape_overlay_path, (point, upper, work)))
        try:
            os.makedirs(root + point, exist_ok=True)  # Its parent may be on a file system that the drill omits.
            namespaces.mount("drill", root + point, "overlay", NODEV, options)
        except OSError as e:
            raise Refused(
                msg(
                    "drill_sandbox.overlayfs_unavailable",
                    "drills require overlayfs, which is not available for {path} on this machine: {output}",
                    path=point,
                    output=e.strerror,
                )
            ) from e
    for point, depth in FRESH_DIRECTORIES.items():
        _mount_skeleton_directory(point, depth, f"{staging}/{point[1:].replace('/', '.')}", root)
    if os.path.isdir(locks := f"{root}/run/lock"):  # Debian's systemd covers it, unless it is a mount point.
        namespaces.bind(locks, locks, NODEV | NOSUID)
    for path in _hidden_install_paths():
        os.makedirs(root + path, exist_ok=True)
        namespaces.mount("drill", root + path, "overlay", NODEV | NOSUID, _read_only_overlay_options(path, staging))
    for path in directories:
        standby_read_only_mount.unmount_in_namespace(path)
        os.makedirs(root + path, exist_ok=True)
        namespaces.bind(f"{path}/{CLONE_SUBDIR}", root + path, NODEV | NOSUID)
    for path, source in sorted(restored.items()):
        os.makedirs(root + path, exist_ok=True)
        namespaces.bind(source, root + path, NODEV | NOSUID | READONLY * (path in read_only))
    _mount_dev(f"{root}/dev")
    if has_kvm:  # It gives access only to the virtual machines that are created through it.
        copy_device("/dev/kvm", f"{root}/dev/kvm")
    _mount_proc_and_sys(root)
    namespaces.pivot_root(root)


def select_mount_points(mountinfo: str, fstab: Collection[str]) -> Iterator[str]:
    """Yield the mount points of the operating system's file systems, and of the disks and overlays in /etc/fstab.

    Other file systems may be unmounted at any time, and a drill must not keep them busy.
    """
    table = mount_table.parse_mountinfo(mountinfo)
    system_devices = {entry.device for path in _SYSTEM_DIRECTORIES if (entry := mount_table.mount_at(table, path))}
    yield "/"
    for point in sorted({entry.point for entry in table} - {"/"}):
        visible = mount_table.mount_at(table, point)
        if (
            visible is None
            or visible.type in _UNSUPPORTED_TYPES
            or f"{point}/".startswith(tuple(f"{private}/" for private in _PRIVATE_PATHS))
            or not os.path.isdir(point)
        ):
            continue
        if visible.device in system_devices or (
            point in fstab and (visible.source.startswith("/dev/") or visible.type == "overlay")
        ):
            yield point


def _hidden_install_paths() -> list[str]:
    """Return the paths of hasys and its Python that a fresh directory would hide, such as a checkout in /tmp."""
    paths = {os.path.realpath(path) for path in (sys.prefix, sys.base_prefix, os.path.dirname(hasys.__file__))}
    return sorted(path for path in paths if path.startswith(tuple(f"{point}/" for point in FRESH_DIRECTORIES)))


def _read_only_overlay_options(path: str, staging: str) -> str:
    """Return the mount options for a read-only overlay, which needs two lower layers."""
    os.makedirs(empty := f"{staging}/empty", exist_ok=True)
    return f"lowerdir={_escape_overlay_path(path)}:{_escape_overlay_path(empty)}"


def _read_fstab() -> Mapping[str, str]:
    """Return the source of each mount point that is mounted at boot."""
    try:
        lines = [line.split() for line in Path("/etc/fstab").read_text().splitlines()]
    except OSError:
        return {}
    return {row[1]: row[0] for row in lines if len(row) > 3 and row[0][0] != "#" and "noauto" not in row[3].split(",")}


def _mount_skeleton_directory(point: str, depth: int, backing: str, root: str) -> None:
    """Mount a fresh directory that has the subdirectories that programs expect, such as /run/postgresql."""
    os.mkdir(backing)
    if not os.path.isdir(point):
        return
    _copy_skeleton(point, backing, depth)
    namespaces.bind(backing, os.path.realpath(root + point), NODEV | NOSUID)


def _copy_skeleton(source: str, target: str, depth: int) -> None:
    """Recreate the directories below ``source`` down to ``depth``, with their owners and modes but no files."""
    info = os.stat(source)
    os.chown(target, info.st_uid, info.st_gid)
    os.chmod(target, stat.S_IMODE(info.st_mode))
    with os.scandir(source) as entries:
        for entry in entries if depth else ():
            with suppress(OSError):  # A mount whose server is gone, or a directory that was just removed.
                if entry.is_dir(follow_symlinks=False) and entry.name not in ("systemd", "user"):
                    os.mkdir(f"{target}/{entry.name}")
                    _copy_skeleton(entry.path, f"{target}/{entry.name}", depth - 1)


def _mount_dev(directory: str) -> None:
    namespaces.mount("drill", directory, "tmpfs", NOSUID | NOEXEC, "size=64k,mode=755")
    old_umask = os.umask(0)
    for name, (major, minor) in _DEVICE_NUMBERS.items():
        os.mknod(f"{directory}/{name}", stat.S_IFCHR | 0o666, os.makedev(major, minor))
    os.umask(old_umask)
    for name, target in _DEVICE_LINKS.items():
        os.symlink(target, f"{directory}/{name}")
    for name in ("pts", "shm"):
        os.mkdir(f"{directory}/{name}")
    namespaces.mount("drill", f"{directory}/pts", "devpts", NOSUID | NOEXEC, "newinstance,ptmxmode=0666,mode=620")
    namespaces.mount("drill", f"{directory}/shm", "tmpfs", NOSUID | NODEV, f"size={_TMPFS_SIZE},mode=1777")


def copy_device(source: str, target: str) -> None:
    """Recreate a character device with its owner and mode. If the machine lacks it, so does the sandbox."""
    with suppress(FileNotFoundError):
        if stat.S_ISCHR((info := os.stat(source)).st_mode):
            os.mknod(target, stat.S_IFCHR, info.st_rdev)
            os.chown(target, info.st_uid, info.st_gid)
            os.chmod(target, stat.S_IMODE(info.st_mode))


def _mount_proc_and_sys(root: str) -> None:
    """Mount /proc and /sys. Only the process directories and the drill's own cgroups are writable."""
    safe = NOSUID | NODEV | NOEXEC
    proc = f"{root}/proc"
    namespaces.mount("drill", proc, "proc", safe)
    for entry in os.scandir(proc):
        if entry.name.isdecimal() or entry.is_symlink():
            continue
        if entry.is_dir() or entry.stat().st_mode & 0o222:
            namespaces.bind(entry.path, entry.path, safe | READONLY)
    namespaces.mount("drill", f"{root}/sys", "sysfs", safe | READONLY)
    cgroups, hierarchy = root + cgroup.DEFAULT_MOUNT_POINT, cgroup.mount_point()
    if hierarchy is not None and cgroup.is_version_1(hierarchy):
        # The drill has its own cgroup only in this hierarchy. In cgroup2, it would see the machine's root.
        namespaces.mount("drill", cgroups, "tmpfs", safe, "size=1m,mode=755")
        os.mkdir(f"{cgroups}/systemd")
        namespaces.mount("drill", f"{cgroups}/systemd", "cgroup", safe, f"none,{cgroup.LEGACY_NAME}")
    else:
        namespaces.mount("drill", cgroups, "cgroup2", safe)


def _escape_overlay_path(path: str) -> str:
    """Escape a path for use in the mount options of an overlay."""
    return path.replace("\\", "\\\\").replace(":", "\\:").replace(",", "\\,")
