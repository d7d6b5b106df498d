"""Wait for the programs of a replay for as long as they make progress.

See docs/development/architecture/processes.md.
"""

import os
from collections.abc import Callable
from contextlib import suppress

from hasys.features.backups.mariadb.log_chain import LogDirectory
from hasys.linux import disk_work, procfs
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.waiting import Attempts

STALL_SECONDS = 3600.0
"""This is long, because one statement can compute on cached pages without any sign of progress."""
_SAMPLE_SECONDS = 10.0


def wait_while_working[Result](check: Callable[[], Result | None], logs: LogDirectory) -> Result:
    """Return the first true result of ``check``. Raise ``Refused`` if the children of this process stall.

    Progress is their disk work, or a commit in ``logs``. An ``IdleTimeout`` would never end: a hung server has timers.
    """
    attempts, meter, sampled_at, logged = Attempts(STALL_SECONDS), disk_work.WorkMeter(), 0.0, _measure(logs)
    for now in attempts:
        if result := check():
            return result
        if now >= sampled_at + _SAMPLE_SECONDS:
            sampled_at, previous, logged = now, logged, _measure(logs)
            threads = disk_work.sample_threads(procfs.process_tree(os.getpid())[1:])
            if meter.update(threads, now) or logged != previous:
                attempts.end_in(STALL_SECONDS)
    raise Refused(
        msg(
            "program.stalled",
            "'{command}' made no progress for {seconds:g} s",
            command="mariadbd",
            seconds=STALL_SECONDS,
        )
    )


def _measure(logs: LogDirectory) -> int:
    size = 0
    for name in logs.list_logs():
        with suppress(FileNotFoundError):  # The server may limit the total size of its logs.
            size += (logs.path / str(name)).stat().st_size
    return size
