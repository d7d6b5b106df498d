"""The view of a replicated directory on a node where the group is not running: read-only, or an empty directory.

The read-only view stays mounted for as long as this node has a replica, even underneath the FUSE mount that the
application uses. No program can therefore write to the replica itself when a worker dies. The next worker opens the
directory past the view. While dpkg runs, a scratch layer covers the view
(:mod:`hasys.directories.storage.scratch_layers`).
"""

import ctypes
import errno
import os
import stat
from collections.abc import Iterable
from contextlib import suppress

from hasys.directories.fuse import mount as fuse
from hasys.directories.paths import METADATA_DIR
from hasys.directories.storage import bind_mounts, incarnation
from hasys.linux import selinux
from hasys.linux.syscalls import call_libc
from hasys.model import mount_table
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.mount_table import Mount
from hasys.model.protected_paths import check_replicable_path, is_within
lazy from hasys.directories.storage.subvolumes import find_subvolume  # Few nodes need it.

_READONLY, _NOSUID, _NODEV, _NOEXEC = 1, 2, 4, 8
_DETACH, _NOFOLLOW = 2, 8
_SOURCE = "hasys"
SCRATCH_SOURCE = "hasys:scratch"
"""The source of the overlay mount of a scratch layer."""


def mount_view(path: str, hidden: bool) -> None:
    """Cover a replicated directory with a read-only mount (the view), unless that is already in place.

    With ``hidden``, the path shows an empty directory.

    Raises ``OSError``.
    """
    if is_view_intact(path, hidden):
        return
    detach_scratch_layer(path)
    if _find_hasys_mount(path) is None:
        bind_mounts.attach_read_only(path)
    if hidden:
        options = "size=4k,mode=755" + selinux.mount_options(selinux.label_of(path))
        _mount(_SOURCE, path, "tmpfs", _READONLY | _NOSUID | _NODEV | _NOEXEC, options)


def is_view_intact(path: str, hidden: bool) -> bool:
    """Return False if the read-only mount over a replicated directory has been unmounted or made writable."""
    top = _find_hasys_mount(path, below_scratch=True)
    return top is not None and not top.writable and (top.source == _SOURCE) == hidden


def has_scratch_layer(path: str) -> bool:
    """Return whether a scratch layer is the topmost mount at the path."""
    return _is_scratch_layer(mount_table.mount_at(fuse.mount_table(), path))


def detach_scratch_layer(path: str) -> None:
    """Remove the scratch layer at the path, if there is one. Raises ``OSError``."""
    if has_scratch_layer(path):
        call_libc("umount2", os.fsencode(path), _DETACH | _NOFOLLOW)


def _is_scratch_layer(mount: Mount | None) -> bool:
    return mount is not None and (mount.type, mount.source) == ("overlay", SCRATCH_SOURCE)


def is_write_protected(path: str) -> bool:
    """Return whether a mount of hasys keeps other programs from writing to the directory itself."""
    return _find_hasys_mount(path) is not None


def file_system_type(path: str) -> str:
    """Return the type of the file system that is seen at the path."""
    containing = [m for m in reversed(fuse.mount_table()) if f"{path}/".startswith(f"{m.point.rstrip('/')}/")]
    return max(containing, key=lambda m: len(m.point)).type if containing else ""


def restore_view(path: str, hidden: bool) -> None:
    """Restore the read-only mount over a replicated directory after it was unmounted or made writable.

    Raises ``OSError``.

    Processes that have files open for writing can still write to them.
    """
    detach_scratch_layer(path)
    if _find_hasys_mount(path, include_writable=True) is not None:
        with suppress(OSError):  # files are open for writing
            bind_mounts.remount(path, readonly=True)
    mount_view(path, hidden)


def open_underlying_directory(path: str) -> tuple[int, int]:
    """Open a replicated directory for writing, bypassing the read-only mount that covers it.

    Return the descriptor and the ID of the mount that contains the directory.

    Other processes still see the view. Raises ``OSError``.
    """
    detach_scratch_layer(path)
    flags = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
    visible, view = os.open(path, flags), _find_hasys_mount(path)
    if view is None:
        return visible, incarnation.mount_id(visible)
    try:
        parent = incarnation.parent_mount_id(visible, view.parent)
    finally:
        os.close(visible)
    directory = bind_mounts.open_writable(path)
    if has_scratch_layer(path):  # dpkg has started meanwhile, so the directory may be the layer.
        os.close(directory)
        raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
    return directory, parent


def unmount(path: str, fail_if_busy: bool = False, keep_view: bool = False) -> None:
    """Remove everything that hasys has mounted at the path, including the file system of a dead worker.

    Processes that are reading there are not disturbed. With ``fail_if_busy``, raises :class:`Refused` while a process
    uses such a file system, because it could then write to the directory underneath. With ``keep_view``, the read-only
    view stays. Raises ``OSError``.
    """
    detach_scratch_layer(path)
    for _ in range(16):  # no mount is added meanwhile; the bound is only a precaution
        top = _find_hasys_mount(path)
        if top is None or (keep_view and not top.type.startswith("fuse") and top.source != _SOURCE):
            return
        if top.type.startswith("fuse") and fail_if_busy:
            try:
                fuse.unmount(path)
            except OSError as e:
                raise Refused(
                    msg(
                        "directory_replica.old_mount_busy",
                        "the previous mount of {path} is still in use: {output}",
                        path=path,
                        output=e.strerror,
                    )
                ) from None
        elif top.type.startswith("fuse"):
            fuse.force_unmount(path)
        else:
            call_libc("umount2", path.encode(), _DETACH | _NOFOLLOW)


def unmount_in_namespace(path: str) -> None:
    """Expose the directory itself to a process that has its own mount namespace. Other namespaces are unaffected.

    Raises ``OSError``.
    """
    for _ in range(16):
        if _find_hasys_mount(path) is None:
            return
        call_libc("umount2", os.fsencode(path), _DETACH | _NOFOLLOW)


class PathMissing(Refused):
    """A replicated directory does not exist on this node. A rebuild of the replica would not help."""


def check_replicable(path: str, own_paths: Iterable[str] = (), *, ignore_own_mounts: bool = False) -> None:
    """Raise :class:`Refused` if the path cannot be replicated.

    ``own_paths`` are the files and directories of hasys on this node, which the directory must not contain.
    With ``ignore_own_mounts``, it may contain replicated directories, which the caller will release first.
    """
    try:
        status = os.lstat(path)
    except OSError as e:
        raise PathMissing(
            msg(
                "directory_replica.path_missing",
                "{path}: {output}; create the directory, or mount its disk, on this node too",
                path=path,
                output=e.strerror,
            )
        ) from None
    if stat.S_ISREG(status.st_mode):
        raise Refused(
            msg(
                "directory_replica.is_a_file",
                "{path} is a file; replicate it with a ConfigFile, which 'hasys new directory {path}' writes",
                path=shell_word(path),
            )
        )
    if not stat.S_ISDIR(status.st_mode):
        raise Refused(
            msg(
                "directory_replica.not_a_directory",
                t"{path} is not a directory; specify the directory itself, not a symbolic link",
            )
        )
    _check_real_location(path, own_paths)
    if (top := mount_table.mount_at(fuse.mount_table(), path)) is not None and top.type in ("tmpfs", "ramfs"):
        raise Refused(
            msg(
                "directory_replica.in_memory",
                "{path} is on an in-memory file system ({type}) and would be empty after a reboot; mount a disk there",
                path=path,
                type=top.type,
            )
        )
    inside = [m.point for m in fuse.mount_table() if m.point.startswith(path.rstrip("/") + "/")]
    if inside := [point for point in inside if not (ignore_own_mounts and is_write_protected(point))]:
        raise Refused(
            msg(
                "directory_replica.nested_mount",
                "{point} is mounted inside {path}; replicate it as a separate resource, and do not exclude it",
                point=inside[0],
                path=path,
            )
        )
    # A replica that already exists has done without the subvolume, and refusing it would stop its group.
    if not os.path.exists(f"{path}/{METADATA_DIR}") and file_system_type(path) == "btrfs":
        _check_subvolumes(path)


def _check_subvolumes(path: str) -> None:
    try:
        subvolume = find_subvolume(path)
    except OSError as error:
        raise Refused(
            msg(
                "directory_replica.subvolumes_unknown",
                "cannot list the Btrfs subvolumes in {path}: {output}",
                path=path,
                output=error.strerror,
            )
        ) from None
    if subvolume:
        raise Refused(
            msg(
                "directory_replica.nested_subvolume",
                t"{subvolume} is a Btrfs subvolume, which cannot be replicated with {path}; move it elsewhere, or "
                t"replace it with a copy in an ordinary directory",
            )
        )


def _check_real_location(path: str, own_paths: Iterable[str]) -> None:
    """Raise :class:`Refused` if the path leads through a symbolic link, or contains one of ``own_paths``."""
    # The mount table lists resolved paths, and the cluster has validated only the text of this one.
    if (real_path := os.path.realpath(path)) != path:
        raise Refused(
            msg(
                "directory_replica.symbolic_link",
                "{path} leads through a symbolic link to {real_path}: {advice}",
                path=path,
                real_path=real_path,
                advice=check_replicable_path(real_path)
                or msg("directory_replica.use_real_path", "specify that path instead"),
            )
        )
    for own_path in own_paths:
        if is_within(os.path.realpath(own_path), path) or is_within(own_path, path):
            raise Refused(
                msg(
                    "directory_replica.contains_hasys",
                    t"{path} cannot be replicated, because hasys keeps its own files in {own_path}; specify another "
                    t"directory",
                )
            )


def _find_hasys_mount(path: str, include_writable: bool = False, below_scratch: bool = False) -> Mount | None:
    """Return the topmost mount at the path if hasys made it.

    The view is recognized as a bind mount of the directory onto itself. With ``include_writable``, it is also
    recognized after it has been made writable. With ``below_scratch``, a scratch layer is ignored.
    """
    table = fuse.mount_table()
    top = mount_table.mount_at(table, path)
    if top is not None and _is_scratch_layer(top):
        if not below_scratch:
            return top
        top = next((m for m in table if m.id == top.parent and m.point == path), None)
    if top is None or _covers_view(top):
        return top
    by_id = {m.id: m for m in table}
    parent = by_id.get(top.parent)
    # On a shared mount, the kernel repeats each mount that covers the view underneath the view.
    while parent is not None and parent.point == path and (_covers_view(parent) or _is_scratch_layer(parent)):
        parent = by_id.pop(parent.parent, None)
    if parent is None or top.device != parent.device or (top.writable and not include_writable):
        return None
    own_root = (parent.root.rstrip("/") + path.removeprefix(parent.point.rstrip("/"))).rstrip("/") or "/"
    return top if top.root == own_root else None


def _covers_view(mount: Mount) -> bool:
    """Return whether a mount is the file system of a worker, or the empty directory of a hidden Standby."""
    return mount.type == "fuse.hasys" or (mount.type, mount.source) == ("tmpfs", _SOURCE)


def _mount(source: str, path: str, type: str, flags: int, options: str) -> None:
    call_libc("mount", source.encode(), os.fsencode(path), type.encode(), ctypes.c_ulong(flags), options.encode())
