"""Read and export the data that this node has quarantined, even if a mount hides it."""

import os
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.config.state.quarantine import Quarantine, QuarantineEntry, copy_tree, disk_usage, has_space
from hasys.directories.storage import standby_read_only_mount
from hasys.linux import namespaces
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused
from hasys.node.config_discovery import load_local_config


def open_quarantine_index(config: Path | None) -> Quarantine:
    """Return the quarantine of the member with this node.yaml, by default the member on this machine."""
    index = load_local_config(config).quarantine_index_dir
    try:
        os.listdir(index)
    except PermissionError:
        raise Refused(
            msg("local_member.root_required", "only root can read {path}; run this command with sudo", path=index)
        ) from None
    except FileNotFoundError:
        pass  # Nothing was ever quarantined here.
    return Quarantine(index)


@contextmanager
def expose_entry_data_path(entry: QuarantineEntry) -> Iterator[Path]:
    """Yield a path to the data of an entry that also works while a replicated directory is mounted over it.

    A child process unmounts the directory in a mount namespace of its own, and lives only until its working directory
    is open here. A namespace that lasted longer would keep shared disks mounted and so delay a failover.
    """
    if not entry.covered_by or not os.path.isdir(os.path.dirname(entry.covered_by)):
        yield entry.location
        return

    def uncover() -> None:
        namespaces.unshare_mounts()
        standby_read_only_mount.unmount_in_namespace(entry.covered_by)
        os.chdir(entry.covered_by if os.path.isdir(entry.covered_by) else "/proc")

    try:
        # The child only holds the namespace until its input is closed.
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, preexec_fn=uncover) as child:  # noqa: TID251
            cwd_fd = os.open(f"/proc/{child.pid}/cwd", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except subprocess.SubprocessError:
        raise Refused(
            msg(
                "quarantine_access.mount_hides_data",
                "cannot access the data below the mount at {path}; run this command as root",
                path=entry.covered_by,
            )
        ) from None
    try:
        yield Path(f"/proc/{os.getpid()}/fd/{cwd_fd}") / entry.location.relative_to(entry.covered_by)
    finally:
        os.close(cwd_fd)


def export_entry(entry: QuarantineEntry, target: Path, *, as_archive: bool = False) -> None:
    """Copy the data of an entry to the absolute path ``target``, which must not exist. Raises :class:`Refused`."""
    for path in (target, target.with_name(f"{target.name}.partial")):
        if os.path.lexists(path):
            raise Refused(msg("quarantine_access.target_exists", t"{path} already exists; choose another path"))
    if not target.parent.is_dir():
        raise Refused(
            msg(
                "quarantine_access.parent_missing",
                "the directory {path} does not exist; create it first",
                path=target.parent,
            )
        )
    with expose_entry_data_path(entry) as data:
        if not os.path.lexists(data):
            raise Refused(
                msg(
                    "quarantine_access.data_missing",
                    "{path} is missing; it was removed manually, or its disk is not mounted",
                    path=entry.location,
                )
            )
        if not has_space(target.parent, disk_usage(data)):
            raise Refused(
                msg(
                    "quarantine_access.no_space",
                    "{path} does not have enough free space for {size}",
                    path=target.parent,
                    size=format_bytes(disk_usage(data)),
                )
            )
        if as_archive:
            _write_archive(data, entry.id, target)
        else:
            copy_tree(data, target)


def _write_archive(data: Path, name: str, target: Path) -> None:
    """Write ``data`` under ``name`` to a tar file that only its owner can read and that appears only when complete."""
    partial = target.with_name(f"{target.name}.partial")
    partial.touch(mode=0o600, exist_ok=False)
    try:
        with partial.open("wb") as file:
            with tarfile.open(fileobj=file, mode="w:gz", compresslevel=1) as archive:
                archive.add(data, name)
            file.flush()
            os.fsync(file.fileno())
        partial.rename(target)
    finally:
        partial.unlink(missing_ok=True)
