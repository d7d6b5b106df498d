"""The process of a replay. Its optional argument is a cgroup, in which it runs at the lowest priority.

It exchanges the lines of :mod:`hasys.features.backups.mariadb.messages`. Exit status 0 means that the trees are ready
and on disk.
"""

import os
import secrets
import shutil
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from hasys.directories.fs.syscalls import sync_file_system
from hasys.directories.storage.standby_read_only_mount import unmount_in_namespace
from hasys.features.backups.mariadb import instances, recovery
from hasys.features.backups.mariadb.log_chain import HISTORY_MARK
from hasys.features.backups.mariadb.messages import WORK_SUBDIR, Request
from hasys.features.drills.sandbox import sandbox, supervisor
from hasys.linux import namespaces
from hasys.model.coded_messages import msg
from hasys.util import dataclass_json
from hasys.util.files import replace_file

_STAGING = "/dev/pts"
"""A mount point for the sandbox that every machine has, and that holds nothing that the sandbox shows."""


def main() -> int:
    request: Request = dataclass_json.decode(Request, sys.stdin.buffer.readline())
    os.umask(0o022)
    for cgroup in sys.argv[1:]:
        supervisor.lower_priority(Path(cgroup))
    namespaces.unshare_mounts()
    databases: list[Path] = []
    log_directories: list[Path] = []
    for path, tree in request.trees.items():
        unmount_in_namespace(path)
        data, logs = instances.search([tree])
        databases += (path / directory.relative_to(tree) for directory in data)
        log_directories += logs
    if not databases:
        return 0
    if request.target is not None and log_directories:
        if status := _replay(request, int(request.target), databases):
            return status
        log_directories = instances.search(request.trees.values())[1]  # The server could have planted a link.
    elif request.target is not None:
        for database in databases:
            recovery.note_no_replay(request, database, msg("mariadb_replay.no_logs", "the backup has no binary logs"))
    for directory in log_directories:
        owner, mark = directory.stat(), f"{secrets.token_hex(16)}\n".encode()
        replace_file(directory / HISTORY_MARK, mark, owner=(owner.st_uid, owner.st_gid))
    return 0


def _replay(request: Request, target: int, databases: Sequence[Path]) -> int:
    replicas = filter(os.path.isdir, request.trees) if request.live_until is not None else ()
    live = {recovery.LIVE_ROOT + path: path for path in replicas}
    status = supervisor.run_in_sandbox(
        partial(sandbox.build, _STAGING, (), {**request.trees, **live}, live),
        partial(recovery.recover_databases, request, target, databases),
        list(request.trees.values()),
    )
    for tree in () if status else request.trees.values():
        if Path(tree, WORK_SUBDIR).exists():
            shutil.rmtree(Path(tree, WORK_SUBDIR))
        fd = os.open(tree, os.O_RDONLY | os.O_DIRECTORY)
        sync_file_system(fd)
        os.close(fd)
    return status


if __name__ == "__main__":
    sys.exit(supervisor.report_errors(main))
