"""The names and locations of scheduled jobs (docs/development/architecture/protect.md).

The paths appear in users' crontabs and in drop-ins, so they are a stored format.
"""

import re
from dataclasses import dataclass

from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg

CONFIG_DIR = "/etc/hasys-jobs"
"""Unlike the directories of a node, these two are open to every user, because any user may have a job."""
RUN_DIR = "/run/hasys-jobs"
SOCKET_NAME = "hasys-gate.socket"
RUN_PREFIX = "run-"
"""With a session ID, the file in which the gate records the user and the command of a run."""
DROP_IN_NAME = "zzz-hasys-jobs.conf"
GROUP_VARIABLE = "HASYS_JOB_GROUP"
SYSTEM_CRONTAB, CRON_DIR, LOGROTATE_DIR = "/etc/crontab", "/etc/cron.d", "/etc/logrotate.d"
SPOOL_DIRS = ("/var/spool/cron/crontabs", "/var/spool/cron/tabs", "/var/spool/cron")
"""The directories of users' crontabs on Debian, SUSE and Red Hat."""
PERIODIC_DIRS = {
    "/etc/cron.hourly": "17 * * * *",
    "/etc/cron.daily": "25 6 * * *",
    "/etc/cron.weekly": "47 6 * * 7",
    "/etc/cron.monthly": "52 6 1 * *",
}
"""The directories of periodic scripts, each with the schedule that applies unless a crontab names one."""
MOVED_DIRS = (*PERIODIC_DIRS, LOGROTATE_DIR)
"""The directories whose files move to a directory of their group."""
STAMP_PREFIX = "/var/lib/systemd/timers/stamp-"
GENERATED_PREFIX = "hasys-jobs-"
STAND_IN_PREFIX = "hasys-gated-"
CONFFILE_DIR = f"{CONFIG_DIR}/.conffiles"
JOB_KEY, UNPROTECTED_KEY = "job:", "unprotected-job:"
"""The prefixes of the keys under which the nodes compare the jobs inside and outside a group."""
MAX_REPORTED_RUNS = 16
DEFAULT_WAIT_SECONDS = 600.0
"""The time for which a command lets running jobs delay a planned move."""
ENDLESS_INTERVALS, ENDLESS_SECONDS = 3, 86_400.0
"""A job counts as endless once it has run without a break for this many of its intervals, or else for this time."""

_TIMER = re.compile(r"\w[\w:.@\\-]*\.timer", re.ASCII)
_FILE_NAME = re.compile(r"\w[\w.@+-]*")
_INTERVALS = (  # Each pattern matches a schedule, and captures a multiple of its seconds.
    (re.compile(r"\*(?:/(\d+))? \* \* \* \*|minutely"), 60),
    (re.compile(r"(?:\*-\*-\* )?\*:(?:\*|\d+/(\d+))(?::\d+)?"), 60),
    (re.compile(r"\S+ \* \* \* \*|@?hourly|(?:\*-\*-\* )?\*:\S+"), 3600),
    (re.compile(r"(?:.* )?OnUnit(?:A|Ina)ctiveSec=(\d+)m(?:in)?(?: On.*)?"), 60),
    (re.compile(r"(?:.* )?OnUnit(?:A|Ina)ctiveSec=(\d+)h(?: On.*)?"), 3600),
    (re.compile(r"(?:.* )?OnUnit(?:A|Ina)ctiveSec=\d\d?s?(?: On.*)?"), 60),
)
_LINE_ID = re.compile(r":[0-9a-f]{6}\Z")


@dataclass(frozen=True, slots=True)
class JobScope:
    """The parts of an application by which its jobs are recognized."""

    units: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    directories: tuple[str, ...] = ()
    packages: tuple[str, ...] = ()
    ports: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Job:
    """A job as it is shown to the administrator."""

    name: str
    schedule: str = ""
    user: str = ""
    summary: str = ""
    reason: str = ""
    """Why the job belongs to the application, or why it is left although it does."""


@dataclass(frozen=True, slots=True)
class JobPlan:
    """The jobs that a group gets, and the administrator's jobs that stay with the machine."""

    taken: tuple[Job, ...] = ()
    left: tuple[Job, ...] = ()
    ignored: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    """The packaged programs that the jobs run, including those that only replicated scripts name."""

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(job.name for job in self.taken))


def is_timer(name: str) -> bool:
    return _TIMER.fullmatch(name) is not None


def is_file_in(path: str, *directories: str) -> bool:
    directory, _, name = path.rpartition("/")
    return directory in directories and path not in SPOOL_DIRS and _FILE_NAME.fullmatch(name) is not None


def is_crontab(path: str) -> bool:
    return path == SYSTEM_CRONTAB or is_file_in(path, CRON_DIR, *SPOOL_DIRS)


def is_job_file(path: str) -> bool:
    """Return whether a file can belong to a group as a whole."""
    return is_file_in(path, CRON_DIR, *MOVED_DIRS)


def source_of(name: str) -> str:
    """Return the timer or the file that defines a job. The name of a line is ``CRONTAB:ID``."""
    return _LINE_ID.sub("", name)


def is_job_name(name: str) -> bool:
    return is_timer(name) or is_job_file(name) or is_crontab(source_of(name))


def crontab_user(path: str) -> str:
    """Return the user of a personal crontab, or "" if each line names its user."""
    return path.rpartition("/")[2] if is_file_in(path, *SPOOL_DIRS) else ""


def gate_program(group: str) -> str:
    return f"{CONFIG_DIR}/{group}/gate"


def restore_program(group: str) -> str:
    return f"{CONFIG_DIR}/{group}/restore"


def open_link(group: str) -> str:
    """Return the link whose target exists while the group's jobs may run on this machine."""
    return f"{RUN_DIR}/{group}/open"


def moved_path(group: str, path: str) -> str:
    return f"{CONFIG_DIR}/{group}{path.removeprefix('/etc')}"


def stand_in_of(path: str) -> str:
    """Return the file that gets the gate in place of a package's file, whose content must not change."""
    directory, _, name = path.rpartition("/")
    return f"{directory}/{STAND_IN_PREFIX}{name}"


def periodic_crontab(group: str) -> str:
    """Return the crontab that runs the group's periodic scripts."""
    return f"{CRON_DIR}/{GENERATED_PREFIX}{group}"


def rotation_timer(group: str) -> str:
    return f"{GENERATED_PREFIX}{group}-logrotate.timer"


def slice_name(group: str) -> str:
    """Return the slice of the timers' services. A dash would nest it in the slice of another group."""
    return f"system-hasys_jobs_{group.replace('-', '_')}.slice"


def seconds_until_endless(schedule: str) -> float:
    """Return the time without a break after which a job with this schedule is not expected to end."""
    for pattern, seconds in _INTERVALS:
        if match := pattern.fullmatch(schedule):
            factor = int(next(filter(None, match.groups()), "1"))
            return min(ENDLESS_INTERVALS * max(factor, 1) * seconds, ENDLESS_SECONDS)
    return ENDLESS_SECONDS


def describe_interruption(group: str, job: str) -> str:
    return msg(
        "jobs.repeat_advice",
        "{name}; to repeat it, run 'hasys retry {group} {job}'",
        name=job,
        group=group,
        job=shell_word(job),
    )


def describe_unknown_job(group: str, job: str) -> str:
    return msg(
        "jobs.not_in_group", "group {group} has no job {name}; see 'hasys config get jobs'", group=group, name=job
    )


def describe_closed_gate(group: str) -> str:
    return msg("jobs.gate_closed", t"{group} cannot run jobs now; see 'hasys status {group}'")
