"""Run a job outside its schedule, in the slice that a fence kills.

As a program, this module runs a job of cron. Its arguments are only the group and the job's name, because every user
can read the properties of a unit, and a crontab may have passwords.
"""

import os
import re
import signal
import sys
from contextlib import suppress
from pathlib import Path

from hasys.comparison.job_inventory import LocalJob, home_of
from hasys.comparison.machine import Machine
from hasys.model import scheduled_jobs as names
from hasys.model.coded_messages import msg
from hasys.model.crontab import Crontab
from hasys.model.errors import Refused
from hasys.resources.scheduled_jobs import runs
from hasys.util import commands, name_service, systemd
from hasys.util.files import memory_file, read_regular


def start_run(machine: Machine, group: str, name: str, *, dry_run: bool) -> str:
    """Start a job, and return its unit. Raises :class:`Refused` and ``OSError``."""
    job = find_job(machine, group, name)
    unit, activity = runs.unit_of(job), runs.read_activity(group)
    if activity is None:
        raise Refused(names.describe_closed_gate(group))
    if job.name in runs.name_runs(machine, group, activity):
        raise Refused(msg("jobs.already_running", t"{name} is already running"))
    if dry_run:
        return unit
    if job.units or job.is_rotation:
        systemd.control("start", "--no-block", "--", unit)
        return unit
    options = (
        f"--unit={unit}",
        f"--description={job.name}",
        f"--slice={names.slice_name(group)}",
        f"--setenv={names.GROUP_VARIABLE}={group}",
        "--property=EnvironmentFile=-/etc/environment",
        "--property=KillMode=process",  # Under cron, a job may continue in the background.
        "--collect",
        *(f"--setenv={key}={value}" for key, value in os.environ.items() if key == "PYTHONPATH"),
    )
    program = (sys.executable, "-P", "-m", __name__, group, job.name)
    commands.run(("systemd-run", *options, "--", *program), timeout=systemd.TIMEOUT_SECONDS)
    return unit


def find_job(machine: Machine, group: str, name: str) -> LocalJob:
    """Return the job with this name, or the only job of this file. Raises :class:`Refused`."""
    jobs = [job for job in runs.list_group_jobs(machine, group) if job.is_among([name])]
    if not jobs:
        raise Refused(names.describe_unknown_job(group, name))
    if len({job.text for job in jobs}) > 1:
        raise Refused(
            msg(
                "jobs.ambiguous",
                "{name} stands for several commands ({names}); name one of them, or run it yourself on the Active",
                name=name,
                names=", ".join(job.name for job in jobs),
            )
        )
    return jobs[0]


def _execute(job: LocalJob) -> None:
    """Replace this process with the job, which gets the user, the variables and the input that cron gives it."""
    command, text, variables = f"cd / && {job.file}", "", {}
    if job.line:  # The inventory has replaced the bytes that are not UTF-8.
        crontab = Crontab(os.fsdecode(read_regular(Path(job.file))), names.crontab_user(job.source), home_of)
        line = next(line for line in crontab.jobs if (line.id, line.group) == (job.line.id, job.group))
        command, text = line.split_input()
        if os.path.exists("/etc/debian_version"):
            command = command.replace("\\\\", "\\")
        variables = {key: re.sub(r"""^(["'])(.*)\1$""", r"\2", value) for key, value in line.environment.items()}
    account = name_service.find_user(job.user)
    environment = {**os.environ, "SHELL": "/bin/sh", "HOME": account.pw_dir, "LOGNAME": job.user, "USER": job.user}
    environment.pop("PYTHONPATH", None)
    environment.update(variables)
    with memory_file(os.fsencode(text)) as file:
        os.dup2(file.fileno(), 0)
    os.setgroups(name_service.list_groups(account))
    os.setgid(account.pw_gid)
    os.setuid(account.pw_uid)
    with suppress(OSError):
        os.chdir(environment["HOME"])
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and the job would inherit that.
        signal.signal(number, signal.SIG_DFL)
    os.execve(environment["SHELL"], [environment["SHELL"], "-c", command], environment)  # noqa: S606


if __name__ == "__main__":
    if not os.path.exists(names.open_link(sys.argv[1])):  # A later fence finds this process in the slice.
        sys.exit(names.describe_closed_gate(sys.argv[1]))
    _execute(find_job(Machine(), sys.argv[1], sys.argv[2]))
