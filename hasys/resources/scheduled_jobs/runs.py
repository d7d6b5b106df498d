"""Find out which of a group's jobs have a run in progress behind the gate."""

import hashlib
import math
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from hasys.comparison.job_inventory import LocalJob, list_jobs
from hasys.comparison.machine import Machine
from hasys.linux import cgroup, procfs
from hasys.model import scheduled_jobs as names
from hasys.resources.scheduled_jobs.gate import list_sessions
from hasys.util.files import read_or_empty


@dataclass(frozen=True, slots=True)
class Activity:
    """What runs behind a gate at one moment. Reading it touches no disk."""

    units: frozenset[str] = frozenset()
    commands: frozenset[tuple[int, str]] = frozenset()
    """The user ID and the command of each shell that cron has started."""
    scripts: frozenset[str] = frozenset()
    """The periodic scripts, by their paths in the group's directory."""


def read_activity(group: str) -> Activity | None:
    """Return None if the gate is closed."""
    link, root = Path(names.open_link(group)), cgroup.mount_point()
    with suppress(OSError):
        membership = procfs.read_value(link.readlink().parent.parent / "cgroup")
        if root is None or not membership:
            return None
        pids = cgroup.processes(root / cgroup.parse_membership(membership, root).lstrip("/"))
        commands, scripts = set[tuple[int, str]](), set[str]()
        for session, members in list_sessions(pids).items():
            if record := _read_words(link.with_name(f"{names.RUN_PREFIX}{session}")):
                commands.add((int(record[0]), record[-1]))
                words = (word for pid in members for word in _read_words(Path(f"/proc/{pid}/cmdline")))
                scripts.update(word for word in words if word.startswith(names.moved_path(group, "/etc/cron.")))
        services = (root / "system.slice" / names.slice_name(group)).glob("*.service")
        units = frozenset(path.name.removeprefix("_") for path in services)  # systemd escapes names like io.service.
        if link.exists():
            return Activity(units, frozenset(commands), frozenset(scripts))
    return None


def list_group_jobs(machine: Machine, group: str) -> list[LocalJob]:
    machine.begin_pass(())
    return [job for job in list_jobs(machine) if job.group == group]


def name_runs(machine: Machine, group: str, activity: Activity) -> dict[str, str]:
    """Return the schedule of each job that is active, by its name. This blocks, because it reads their definitions."""
    return {job.name: job.schedule for job in _find_runs(machine, group, activity)} if activity != Activity() else {}


@dataclass(frozen=True, slots=True)
class Runs:
    """The jobs that are active, each with the monotonic time from which it counts as endless."""

    endless_at: Mapping[str, float] = field(default_factory=dict)

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(self.endless_at)[: names.MAX_REPORTED_RUNS]

    def followed_by(self, schedules: Mapping[str, str], now: float) -> Runs:
        """Return the state in which the jobs of ``schedules`` are active. Runs that overlap count as one."""
        started = {name: now + names.seconds_until_endless(schedule) for name, schedule in schedules.items()}
        return Runs({name: self.endless_at.get(name, time) for name, time in started.items()})

    def are_endless(self, now: float) -> bool:
        return now >= max(self.endless_at.values(), default=math.inf)


def unit_of(job: LocalJob) -> str:
    """Return the service that runs a job. A job of cron has one only while it is repeated."""
    if job.units:
        return job.units[1]
    if job.is_rotation:
        return names.rotation_timer(job.group).replace(".timer", ".service")
    return f"{names.GENERATED_PREFIX}{job.group}-{hashlib.sha256(job.name.encode()).hexdigest()[:6]}.service"


def _find_runs(machine: Machine, group: str, activity: Activity) -> Iterator[LocalJob]:
    commands = {(machine.user_name(uid), _normalize(text.partition(";")[2])) for uid, text in activity.commands}
    jobs = list_group_jobs(machine, group)
    has_script = any(job.file in activity.scripts for job in jobs)
    for job in jobs:
        if job.line:
            is_listed = (job.user, _normalize(job.line.split_input()[0])) in commands
            is_running = is_listed and not (job.source == names.periodic_crontab(group) and has_script)
        else:  # The scripts that run-parts has yet to start would be lost with the current one.
            is_running = any(
                os.path.dirname(s) == os.path.dirname(job.file) and s <= job.file for s in activity.scripts
            )
        if is_running or unit_of(job) in activity.units:
            yield job


def _normalize(command: str) -> bytes:
    """Drop what depends on the encoding of the crontab, and the backslashes that only Debian's cron removes."""
    return command.replace("\\", "").strip().encode("ascii", "ignore")


def _read_words(path: Path) -> list[str]:
    return os.fsdecode(read_or_empty(path)).split("\0")[:-1]
