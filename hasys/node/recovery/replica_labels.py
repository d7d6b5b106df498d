"""Read and restore the SELinux labels of a replica, which the mounts of hasys hide or make read-only."""

import subprocess
from collections.abc import Sequence

from hasys.directories.storage import standby_read_only_mount
from hasys.linux import namespaces, selinux
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import commands


def replica_label(path: str) -> str:
    """Return the label of the directory underneath the mounts at a path. Raises :class:`Refused`."""
    return _run_uncovered(path, ["stat", "--format=%C", path]).strip()


def relabel(path: str) -> int:
    """Give every file of this node's replica the policy's label, and return how many changed.

    Raises :class:`Refused`.
    """
    if not selinux.mode():
        raise Refused(msg("selinux.not_enabled", "SELinux is not enabled on this machine"))
    if not standby_read_only_mount.is_write_protected(path):
        raise Refused(
            msg(
                "selinux.not_replicated",
                t"{path} is not a replicated directory on this machine; specify its path on a node, or use restorecon",
            )
        )
    return len(_run_uncovered(path, ["restorecon", "-R", "-v", path]).splitlines())


def _run_uncovered(path: str, command: Sequence[str]) -> str:
    """Run a command in a mount namespace in which the path shows the replica itself, and return its output."""

    def uncover() -> None:
        namespaces.unshare_mounts()
        standby_read_only_mount.unmount_in_namespace(path)

    try:
        result = commands.run(command, timeout=commands.UNTIL_STALLED, check=False, before_exec=uncover, cwd="/")
    except subprocess.SubprocessError:
        raise Refused(
            msg(
                "quarantine_access.mount_hides_data",
                t"cannot access the data below the mount at {path}; run this command as root",
            )
        ) from None
    if result.status:
        raise Refused(" ".join(result.stderr.split())[:500])
    return result.stdout
