"""Build the private mount namespace in which restic sees a clone under the path of its directory."""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from hasys.directories.storage import standby_read_only_mount
from hasys.features.backups.restic.jobs import TARGET_PATH, View
from hasys.linux import namespaces
from hasys.linux.syscalls import call_libc
from hasys.model.mount_table import MOUNTINFO_PATH, Mount, parse_mountinfo

_SYSTEM_TREES = ("/proc", "/sys", "/dev", "/snap")
_SYSTEM_PATHS = (
    "/run", "/tmp", "/var/lib", "/root/.ssh", "/usr/bin", "/usr/lib", "/usr/local/share", "/usr/share/ca-certificates",  # noqa: S108
    "/etc/hosts", "/etc/resolv.conf", "/etc/passwd", "/etc/group", "/etc/ssh", "/etc/ssl/certs", "/etc/pki",
)  # fmt: skip
"""What restic and ssh read. A group's disk can be mounted elsewhere below /usr or /etc."""
_DETACH = 2


def enter_view(view: View, needed: Iterable[str]) -> None:
    """Give this process the view. It keeps only the system's mounts and those of ``needed``. Raises ``OSError``.

    The namespace does not follow the host, where a change of role would put the live directory in a clone's place. It
    must therefore let go of other groups' disks, or they could not be released.
    """
    kept = [*_SYSTEM_PATHS, *view.trees.values(), *(() if view.is_target else view.trees)]
    for path in needed:
        os.path.exists(f"{path}/.")  # An automount would not reach the new namespace.
        kept += path, os.path.realpath(path)
    namespaces.isolate_mounts()
    for path in view.uncover:
        standby_read_only_mount.unmount_in_namespace(path)
    kept += map(os.path.realpath, view.trees.values())
    # Parents go first, because the path to a mount below a share that hangs cannot be followed.
    for mount in sorted(read_mounts(), key=lambda mount: len(mount.point)):
        is_system = any(map(Path(mount.point).is_relative_to, _SYSTEM_TREES))
        if not is_system and not any(Path(path).is_relative_to(mount.point) for path in kept):
            with suppress(OSError):  # Another mount covers it, or it went with its parent.
                call_libc("umount2", os.fsencode(mount.point), _DETACH)
    sources = {path: os.open(source, os.O_PATH | os.O_DIRECTORY) for path, source in view.trees.items()}
    if view.is_target:
        os.makedirs(TARGET_PATH, 0o700, exist_ok=True)
        namespaces.mount("restore", TARGET_PATH, "tmpfs", namespaces.NOSUID | namespaces.NODEV, "size=1m,mode=700")
    for path, descriptor in sorted(sources.items()):
        point = TARGET_PATH + path if view.is_target else path
        os.makedirs(point, 0o700, exist_ok=True)
        namespaces.bind(f"/proc/self/fd/{descriptor}", point, 0 if view.is_target else namespaces.READONLY)
        os.close(descriptor)


def read_mounts() -> tuple[Mount, ...]:
    return parse_mountinfo(os.fsdecode(Path(MOUNTINFO_PATH).read_bytes()))


def shares_disk(path: str, others: Iterable[str]) -> bool:
    """Return whether a path is on a file system of the others. It is not accessed, because its server may be gone."""
    mounts = sorted(read_mounts(), key=lambda mount: len(mount.point))

    def list_devices(below: str) -> list[str]:
        return [mount.device for mount in mounts if Path(below).is_relative_to(mount.point)]

    return any(device in list_devices(other) for device in list_devices(path)[-1:] for other in others)
