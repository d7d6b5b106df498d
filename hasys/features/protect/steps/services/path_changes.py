"""Examine and release the directories that join or leave an existing group, on this machine."""

import hashlib
import os
import shutil
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice, takewhile
from pathlib import Path

from hasys.api.schema.node_steps import group_change_steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.config import NodeConfig
from hasys.directories.paths import METADATA_DIR
from hasys.directories.storage.bypassing_writer_detection import describe_bind_mounts, find_openers, format_processes
from hasys.directories.storage.local_replica import find_metadata_directory, list_own_paths
from hasys.directories.storage.metadata_removal import remove_metadata
from hasys.directories.storage.standby_read_only_mount import PathMissing, check_replicable, is_write_protected
from hasys.features.protect.steps.services import processes
from hasys.features.protect.steps.services.handback import is_database_managed, wait_for_release
from hasys.features.protect.steps.services.inspection import describe_cleared_flags, list_contents
from hasys.model.coded_messages import msg
from hasys.model.directory_exclusions import EXCLUDED, child_exclusion, directory_exclusion, parse_exclusions
from hasys.model.errors import Refused
from hasys.model.group_change import FileStamp, PathCheck, Release
from hasys.model.protected_paths import is_within
from hasys.model.service_protection import Findings
from hasys.node.programs import show_unit
from hasys.resources.application.cgroup import GROUPS_DIR, REPLICAS_DIR
from hasys.util.files import read_or_empty

MAX_SCANNED_FILES = 100_000
SAMPLE_SIZE = 50
"""The number of the newest files, and of the others, by which two nodes' versions of a directory are compared."""


def get_handlers(config: NodeConfig) -> Handlers:
    own_paths = list_own_paths(config.data_dir, config.key, config.run_dir)
    return dict(
        (
            group_change_steps.check_paths.handled_by(check_paths),
            group_change_steps.check_replicable.handled_by(partial(find_refusals, own_paths)),
            group_change_steps.check_flags.handled_by(check_flags),
            group_change_steps.sample_files.handled_by(sample_files),
            group_change_steps.find_written.handled_by(find_written),
            group_change_steps.release.handled_by(partial(release, config.data_dir, config.name)),
        )
    )


def find_refusals(own_paths: Collection[str], paths: list[str]) -> Findings:
    """Return why this node's worker would refuse the directories. One that is still missing is only a warning."""
    findings = Findings()
    for path in paths:
        # A worker has accepted a path that has a view, and a hidden view would look like an in-memory file system.
        if not is_write_protected(path):
            try:
                check_replicable(path, own_paths, ignore_own_mounts=True)
            except PathMissing as error:
                findings += Findings(warnings=(str(error),))
            except Refused as error:
                findings += Findings((str(error),))
    return findings


def check_flags(directory: str, exclude: list[str]) -> Findings:
    root = parse_exclusions(exclude)

    def is_replicated(path: str) -> bool:
        parent, name = os.path.split(os.path.relpath(path, directory))
        return (
            child_exclusion(directory_exclusion(root, parent), os.fsencode(name), os.path.isdir(path)) is not EXCLUDED
        )

    return Findings(tuple(describe_cleared_flags(filter(is_replicated, list_contents(directory)), ())))


def check_paths(request: PathCheck) -> Findings:
    """Return why this node cannot begin to replicate the directories."""
    return Findings((*(line for path in request.directories for line in _check(path, request)), *_check_space(request)))


def _check(path: str, request: PathCheck) -> Iterator[str]:
    if not os.path.lexists(path):
        return
    try:
        check_replicable(path, ignore_own_mounts=True)
    except Refused as error:
        yield str(error)
    for name in sorted(os.listdir(path)) if path == "/home" and request.homes else ():
        if name not in request.homes and os.path.isdir(f"/home/{name}/.ssh"):
            yield msg(
                "protect.local_home",
                "replicating /home would remove {path} with its SSH keys; add '--skip {path}'",
                path=f"/home/{name}",
            )
    if description := describe_bind_mounts({path: ()}):
        yield description
    if users := [process for process in find_openers(path) if not _will_stop(process.pid, request)]:
        yield msg(
            "group_change.path_in_use",
            "{path} is in use by {processes}, whose writes would not be replicated; stop that program or add its unit "
            "to the group, or leave the directory if it is a shell",
            path=path,
            processes=format_processes(users),
        )


def _will_stop(pid: int, request: PathCheck) -> bool:
    lines = read_or_empty(Path(f"/proc/{pid}/cgroup")).decode(errors="replace").splitlines()
    own = (f"{parent}/{group}" for parent in (GROUPS_DIR, REPLICAS_DIR) for group in request.groups)
    return not lines or any(f"/{name}/" in f"{line}/" for name in (*request.units, *own) for line in lines)


def _check_space(request: PathCheck) -> Iterator[str]:
    """Yield an obstacle if the data cannot fit. A full disk would end the redundancy of the group's other data too."""
    if not request.size:
        return
    places = (next(filter(Path.exists, (path, *path.parents))) for path in map(Path, request.directories))
    free = sum({place.stat().st_dev: shutil.disk_usage(place).free for place in places}.values())
    if (missing := request.size - free - measure(request.directories)) > 0:
        yield msg(
            "group_change.no_space",
            "the disk lacks {size} MiB for {paths}; free some space, or mount a larger disk there",
            size=-(-missing >> 20),
            paths=", ".join(request.directories),
        )


def measure(directories: Iterable[str], skipped: Collection[str] = ()) -> int:
    """Return a lower bound of the bytes that the directories occupy."""
    found = (info for directory in directories for _, info in _scan(directory, skipped))
    return sum({(info.st_dev, info.st_ino): info.st_blocks * 512 for info in found}.values())


def sample_files(path: str, skipped: list[str]) -> list[FileStamp]:
    """Return the newest files at or below a path, and a selection of the older ones."""
    stamps = [FileStamp(_digest(file), info.st_size, int(info.st_mtime)) for file, info in _scan(path, skipped)]
    stamps.sort(key=lambda stamp: (-stamp.modified, stamp.path_digest))
    return stamps[:SAMPLE_SIZE] + stamps[SAMPLE_SIZE :: len(stamps) // SAMPLE_SIZE + 1]


def count_lacking(path: str, stamps: Iterable[FileStamp]) -> int:
    """Return how many of another node's files are missing here, or were changed later on that node."""
    lacking = {stamp.path_digest: stamp.modified for stamp in stamps}
    for file in takewhile(lambda _: lacking, _walk(path)):
        with suppress(OSError):
            if (digest := _digest(file)) in lacking and lacking[digest] <= os.lstat(file).st_mtime:
                del lacking[digest]
    return len(lacking)


def _digest(path: str) -> str:
    return hashlib.sha256(os.fsencode(path)).hexdigest()[:16]


def _walk(path: str, skipped: Collection[str] = ()) -> Iterator[str]:
    yield path
    for parent, directories, names in os.walk(path):
        directories[:] = [name for name in directories if name != METADATA_DIR and f"{parent}/{name}" not in skipped]
        yield from (f"{parent}/{name}" for name in names)


def _scan(path: str, skipped: Collection[str] = ()) -> Iterator[tuple[str, os.stat_result]]:
    """Yield a bounded number of the regular files at or below a path."""
    for file in islice(_walk(path, skipped), MAX_SCANNED_FILES):
        with suppress(OSError):
            if file not in skipped and stat.S_ISREG((info := os.lstat(file)).st_mode):
                yield file, info


def find_written(units: list[str], directories: list[str]) -> list[str]:
    """Return those of the directories in which the units have files open for writing, or have their working one."""
    facts = processes.inspect_processes(pid for unit in units for pid in processes.list_unit_processes(show_unit(unit)))
    used = facts.written_files | facts.working_directories
    return [directory for directory in directories if any(is_within(path, directory) for path in used)]


def release(data_dir: Path, node: str, requests: list[Release], created: list[str]) -> None:
    """Wait until the agent has released some data, and remove its metadata. Then create the missing directories."""

    def is_replicated(request: Release, path: str) -> bool:
        has_metadata = request.keeps_replica and find_metadata_directory(data_dir, request.group) == path
        return has_metadata or is_write_protected(path)

    for request in requests:
        for name in request.databases:
            wait_for_release(name, node, partial(is_database_managed, name))
        for path in request.directories:
            wait_for_release(path, node, partial(is_replicated, request, path))
    for request in requests:
        remove_metadata(data_dir, node, request.group, request.directories, keeps_replica=request.keeps_replica)
    for path in created:
        Path(path).mkdir(parents=True, exist_ok=True)
