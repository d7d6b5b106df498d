"""Find the runs of scheduled jobs that began before the jobs got their gate."""

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from hasys.comparison.job_inventory import LocalJob
from hasys.linux import procfs
from hasys.model.scheduled_jobs import slice_name
from hasys.node.programs import show_unit


def list_running(jobs: Iterable[LocalJob]) -> list[str]:
    """Return the names of the jobs that have such a run."""
    commands = _list_cron_commands()
    return [
        job.name
        for job in jobs
        if (_is_service_running(job) if job.units else any(is_run_of(job, argv) for argv in commands))
    ]


def is_run_of(job: LocalJob, argv: Sequence[str]) -> bool:
    """Return whether a descendant of cron with these arguments runs a job."""
    if job.line is None:
        return job.name in argv
    command = job.line.split_input()[0].strip()
    # bash replaces itself with a simple command, and the kernel puts a script's interpreter first.
    return command in (" ".join(argv[start:]).strip() for start in range(3))


def _is_service_running(job: LocalJob) -> bool:
    status = show_unit(job.units[1])
    is_busy = status["ActiveState"] == "activating" or status["SubState"] == "running"
    return is_busy and slice_name(job.group) not in status["ControlGroup"]


def _list_cron_commands() -> list[list[str]]:
    pids = (int(name) for name in os.listdir("/proc") if name.isdecimal())
    daemons = [pid for pid in pids if (info := procfs.stat(pid)) and info.name in ("cron", "crond", "anacron")]
    commands = []
    for pid in {pid for daemon in daemons for pid in procfs.process_tree(daemon)}:
        with suppress(OSError):
            if "/hasys." not in procfs.read_value(f"/proc/{pid}/cgroup"):
                commands.append(Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0"))
    return commands
