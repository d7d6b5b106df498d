"""Run restic in a child of the helper process, and end it if it hangs, keeps failing or fills a disk of this node."""

import os
import re
import select
import shutil
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from hasys.features.backups.restic import jobs
from hasys.features.backups.restic.errors import DENIED_PATTERN, FULL_PATTERN
from hasys.features.backups.restic.jobs import ResticJob
from hasys.features.drills.sandbox import disk_space
from hasys.linux import namespaces, procfs
from hasys.linux.file_attributes import remove_acls
from hasys.util.waiting import wait_until

POLL_SECONDS, INTERRUPT_SECONDS = 0.25, 5.0
MIN_PROGRESS_BYTES, MIN_CPU_SHARE = 16 * 1024, 0.02
"""Less than this within the stall time is no progress. An idle Go program still wakes up and sends keep-alives."""
CACHE_RESERVE_BYTES = 5 << 30
"""The cache leaves this much of its disk free, or a fifth of a small disk."""
_CACHE_TOO_LARGE = -1
_RETRY = re.compile(r"(.*) returned error, retrying after")
_HOPELESS = re.compile(f"{FULL_PATTERN}|{DENIED_PATTERN}|bucket does not exist", re.IGNORECASE)
_SOURCE_ERROR = re.compile(r'"during":"archival"|does not exist, skipping')


def run_restic(job: ResticJob) -> int:
    """Run a job and return its exit status. If the cache takes too much space, remove it and start again without."""
    if job.cache:
        if _has_room_for_cache(job.cache) and (status := _run(job, job.cache)) != _CACHE_TOO_LARGE:
            return status
        shutil.rmtree(job.cache, ignore_errors=True)
    return _run(job, "")


def _has_room_for_cache(cache: str) -> bool:
    try:
        os.makedirs(cache, 0o700, exist_ok=True)
        os.utime(cache)  # The agent removes a cache that is not in use.
        disk = shutil.disk_usage(cache)
    except OSError:
        return False
    return disk.free >= min(CACHE_RESERVE_BYTES, disk.total // 5)


def _run(job: ResticJob, cache: str) -> int:
    command, location = job.argv[1], job.environment["RESTIC_REPOSITORY"]
    is_on_own_disk = False
    if job.view and command == "backup":
        from hasys.features.backups.restic.mounts import shares_disk

        is_on_own_disk = shares_disk(location, (*job.view.uncover, *job.view.trees.values()))
    if cache and command == "check":
        for leftover in Path(cache).glob("restic-check-cache-*"):
            shutil.rmtree(leftover, ignore_errors=True)

    def check_disks() -> int | None:
        if cache and command not in ("dump", "ls", "snapshots") and not _has_room_for_cache(cache):
            return _CACHE_TOO_LARGE  # The exceptions cache little, and their output must not be repeated.
        with suppress(OSError):
            if is_on_own_disk and disk_space.is_nearly_full(location):
                return jobs.DISK_LOW
        return None

    reader, writer = os.pipe()
    parent = os.getpid()
    if not (pid := os.fork()):
        try:
            os.dup2(writer, 2)
            namespaces.set_parent_death_signal(signal.SIGKILL)
            if os.getppid() == parent:
                _execute(job, cache)
        except OSError as error:
            os.write(2, os.fsencode(f"{error}\n"))
        finally:
            os._exit(jobs.HELPER_FAILED)
    os.close(writer)
    if (status := _watch(job, pid, reader, check_disks)) is None:
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        return status if status >= 0 else 128 - status
    if status not in (jobs.STALLED, jobs.UNREADABLE_DATA):
        os.kill(pid, signal.SIGINT)  # It removes its lock, which would keep the other nodes out.
        wait_until(lambda: os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT), INTERRUPT_SECONDS, 0.05)
    for process in procfs.process_tree(pid):  # Waiting for one that hangs in the kernel would never end.
        with suppress(ProcessLookupError):
            os.kill(process, signal.SIGKILL)
    return status


def _execute(job: ResticJob, cache: str) -> None:
    program, *arguments = job.argv
    if job.view:
        from hasys.features.backups.restic.mounts import enter_view

        paths = (program, cache, job.environment["RESTIC_REPOSITORY"], job.environment["RESTIC_PASSWORD_FILE"])
        enter_view(job.view, filter(os.path.isabs, paths))
        for path in job.view.trees if job.view.is_target else ():
            remove_acls(jobs.TARGET_PATH + path)
    option = f"--cache-dir={cache}" if cache else "--no-cache"
    os.execve(program, [program, option, *arguments], job.environment)  # noqa: S606


def _watch(job: ResticJob, pid: int, errors: int, check_disks: Callable[[], int | None]) -> int | None:
    """Forward the error output until restic exits. Return an exit status if restic must be killed instead."""
    retries: Counter[str] = Counter()
    rest, work, deadline = b"", (0, 0.0), time.monotonic() + job.stall_seconds
    while (status := check_disks()) is None:
        if select.select([errors], [], [], POLL_SECONDS)[0]:
            if not (data := os.read(errors, 65536)):
                return None
            sys.stderr.buffer.write(data)
            *lines, rest = (rest + data).split(b"\n")
            for line in map(os.fsdecode, lines):
                if _SOURCE_ERROR.search(line):  # restic would go on, and save a snapshot without that file.
                    return jobs.UNREADABLE_DATA
                if retry := _RETRY.match(line):
                    retries[retry[1]] += 1
                    if retries[retry[1]] >= job.max_retries or _HOPELESS.search(line):
                        return 1
        transferred, cpu = _measure_work(pid)
        if transferred - work[0] >= MIN_PROGRESS_BYTES or cpu - work[1] >= MIN_CPU_SHARE * job.stall_seconds:
            work, deadline = (transferred, cpu), time.monotonic() + job.stall_seconds
        elif time.monotonic() > deadline:
            return jobs.STALLED
    return status


def _measure_work(pid: int) -> tuple[int, float]:
    """Return the bytes that a process has read and written, and its CPU seconds."""
    counters = re.findall(r"[rw]char: (\d+)", procfs.read_value(f"/proc/{pid}/io"))
    ticks = procfs.read_value(f"/proc/{pid}/stat").rpartition(") ")[2].split()[11:13]
    return sum(map(int, counters)), sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
