"""Find what this node lacks for the backups of a group."""

import os
import shutil
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress

from hasys.config import NodeConfig
from hasys.directories.clone.disk_space import check_space_for_backup
from hasys.directories.clone.spare_disk import find_spare_disk
from hasys.directories.paths import METADATA_DIR
from hasys.features.backups.mariadb.advice import advise_binary_logs
from hasys.features.backups.steps.setup.packages import list_missing
from hasys.linux.disks.mount_namespaces import mount_table
from hasys.model.backup_setup import NodeFacts
from hasys.model.coded_messages import msg
from hasys.model.directory_exclusions import Excluded, child_exclusion, parse_exclusions
from hasys.model.errors import Refused
from hasys.model.mount_table import Mount
from hasys.model.protected_paths import is_within
from hasys.util import backup_secrets

_REFLINK_TYPES = ("xfs", "btrfs")
_LOCAL_TYPES = (*_REFLINK_TYPES, "ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "zfs")


def inspect(
    config: NodeConfig,
    repository: str,
    programs: list[str],
    directories: Mapping[str, list[str]],
    is_active: bool = False,
) -> NodeFacts:
    real_path = os.path.realpath(repository) if repository.startswith("/") else ""
    return NodeFacts(
        list_missing(programs),
        tuple(backup_secrets.list_sets(config.path, repository)),
        real_path,
        is_local_disk=bool(real_path) and any(mount.type in _LOCAL_TYPES for mount in _list_mounts(real_path)[-1:]),
        space_problem=explain_missing_space(directories),
        advice=tuple(_advise(config, list(directories))) if is_active else (),
    )


def _advise(config: NodeConfig, directories: list[str]) -> Iterator[str]:
    yield from advise_binary_logs(directories)
    for path in filter(os.path.isdir, directories):
        disk = shutil.disk_usage(path)
        if disk.used > max(disk.free, shutil.disk_usage(config.data_dir).free):
            yield msg(
                "backup_setup.restore_space",
                t"the disk of {path} is more than half full; a restore of the whole group needs free space for a "
                t"second copy of that directory",
            )


def explain_missing_space(directories: Mapping[str, list[str]]) -> str:
    """Return why the clones of these directories, each with its exclusions, would not fit, or ""."""
    paths_by_disk, spare = defaultdict(list), find_spare_disk()
    for path in filter(os.path.isdir, directories):
        for disk in [mount for mount in _list_mounts(path) if not mount.type.startswith("fuse")][-1:]:
            if spare or disk.type not in _REFLINK_TYPES:
                paths_by_disk[spare or disk.device].append(path)
    for paths in paths_by_disk.values():
        target, sources = (spare, paths) if spare else (paths[0], paths[:1])
        with suppress(Refused):  # If a copy of the whole disk fits, no file has to be examined.
            check_space_for_backup(target, sum(shutil.disk_usage(path).used for path in sources))
            continue
        try:
            check_space_for_backup(target, sum(_measure(path, directories[path]) for path in paths))
        except Refused as error:
            return str(error)
    return ""


def _list_mounts(path: str) -> list[Mount]:
    """Return the mounts at and above a path. The last one is visible."""
    mounts = (mount for mount in mount_table() if mount.point == "/" or is_within(path, mount.point))
    return sorted(mounts, key=lambda mount: len(mount.point))


def _measure(path: str, excluded: list[str]) -> int:
    size, pending = 0, [(os.fsencode(path), parse_exclusions([*excluded, METADATA_DIR]))]
    while pending:
        directory, parent = pending.pop()
        with suppress(OSError), os.scandir(directory) as entries:
            for entry in entries:
                with suppress(OSError):  # The service keeps deleting files.
                    is_directory = entry.is_dir(follow_symlinks=False)
                    if isinstance(state := child_exclusion(parent, entry.name, is_directory), Excluded):
                        continue
                    if is_directory:
                        pending.append((entry.path, state))
                    info = entry.stat(follow_symlinks=False)
                    size += info.st_blocks * 512 // (1 if is_directory else info.st_nlink or 1)
    return size
