"""Inspect and tear down the mount points of replicated directories on this machine.

Every function may block and must be called in a thread.
"""

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from hasys.directories.clone import location as clones
from hasys.directories.fuse import mount
from hasys.directories.storage import bypassing_writer_detection, standby_read_only_mount
from hasys.linux.disks import process_holders
from hasys.linux.disks.process_holders import HolderCriteria
from hasys.model import mount_table
from hasys.model.directory_exclusions import Excluded, child_exclusion, directory_exclusion, parse_exclusions
from hasys.util import name_service

MAX_SCANNED_ENTRIES = 200
"""The maximum number of directory entries that a scan examines."""
_INTERNAL_NAMES = frozenset({".hasys", "lost+found"})


def describe_bypassing_writers(paths: Sequence[str]) -> str:
    """Describe the processes and containers that could write to ``paths`` without going through a worker, or return
    "".
    """
    return bypassing_writer_detection.describe_writing_processes(dict.fromkeys(paths, ()))


def describe_or_kill_mount_users(paths: Sequence[str], kill: bool) -> str:
    """Describe the processes that use the file systems served at ``paths``, and kill them if ``kill`` is true."""
    table = bypassing_writer_detection.mount_table(Path(mount_table.MOUNTINFO_PATH))
    devices = frozenset(m.device for m in table if m.type == "fuse.hasys" and m.point in paths)
    criteria = HolderCriteria(devices=devices)
    holders = process_holders.find_holders(criteria) or process_holders.find_mmap_holders(criteria) if devices else []
    if kill:
        spared = process_holders.protected_pids()
        for holder in holders:
            if holder.pid not in spared:
                process_holders.kill(holder, None)
    return bypassing_writer_detection.format_processes(holders)


def abort_and_unmount(paths: Collection[str]) -> None:
    """Fail all requests and unmount the file systems. The underlying files are not changed."""
    for path in paths:
        for _ in range(4):
            if path not in mount.mount_points(path):
                break
            mount.force_unmount(path)


def disconnect(paths: Collection[str]) -> None:
    """Fail all requests, so that programs which wait for a reply can exit. The mounts remain."""
    for path in paths:
        if path in mount.mount_points(path):
            mount.abort_connection(path)


def revert_to_plain_directories(paths: Collection[str]) -> None:
    """Turn ``paths`` back into ordinary directories."""
    for path in paths:
        with suppress(OSError):
            standby_read_only_mount.unmount(path)
    clones.start_removing_clones(paths)


def has_files(paths: Mapping[str, Collection[str]]) -> bool:
    """Return whether the directories contain anything but empty directories and excluded entries.

    ``paths`` maps each directory to its exclusions.
    """
    scanned = 0
    for path, exclude in paths.items():
        root = parse_exclusions((*_INTERNAL_NAMES, *exclude))
        for directory, subdirs, files in os.walk(path):
            exclusion = directory_exclusion(root, os.path.relpath(directory, path))
            subdirs[:] = [name for name in subdirs if not isinstance(directory_exclusion(exclusion, name), Excluded)]
            scanned += len(subdirs)
            has_file = any(child_exclusion(exclusion, os.fsencode(name), False) is None for name in files)
            if has_file or scanned > MAX_SCANNED_ENTRIES:
                return True
    return False


def owner_names(paths: Sequence[str]) -> Mapping[str, str]:
    """Return the local names of the users and groups that own these directories and their direct entries."""
    owners: dict[str, tuple[Callable[[int], Sequence[object]], int]] = {}
    for path in paths:
        if path.startswith("/var/lib/private/"):  # systemd gives these files to the service's user at each start.
            continue
        with suppress(OSError):
            for entry in (path, *(child.path for child in islice(os.scandir(path), MAX_SCANNED_ENTRIES))):
                with suppress(OSError):
                    status = os.lstat(entry)
                    owners[f"user {status.st_uid}"] = name_service.find_user, status.st_uid
                    owners[f"group {status.st_gid}"] = name_service.find_group, status.st_gid
    names = {}
    with suppress(name_service.NoAnswer):  # Each further lookup would wait as well.
        for key, (lookup, number) in owners.items():
            names[key] = _user_or_group_name(lookup, number)
    return names


def _user_or_group_name(lookup: Callable[[int], Sequence[object]], number: int) -> str:
    try:
        return str(lookup(number)[0])
    except KeyError:
        return "nobody"
