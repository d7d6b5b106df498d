"""List the scheduled jobs of this machine from the files of cron, systemd and logrotate."""

import os
import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from hasys.comparison.machine import Machine
from hasys.comparison.units import SEARCH_PATH, Unit, read_unit
from hasys.model import scheduled_jobs as names
from hasys.model.crontab import CronLine, Crontab

_INACTIVE_FILE = re.compile(r".*\.(dpkg-\w+|ucf-\w+|rpm\w+|disabled|bak|swp|cfsaved)|tmp\.\w+")
_MOVED = re.compile(rf"^# hasys moved this file to {names.CONFIG_DIR}/([a-z0-9-]+)/", re.MULTILINE)
_TIMER_GATE = re.compile(rf"^ConditionPathExists={names.RUN_DIR}/([a-z0-9-]+)/", re.MULTILINE)
_UNIT_PATHS = ("WorkingDirectory", "Environment", "ReadWritePaths", "StandardOutput")
UNIT_DIR = "/etc/systemd/system"


@dataclass(frozen=True, slots=True)
class LocalJob:
    """A timer, a line of a crontab, a periodic script or a file of logrotate rules."""

    name: str
    file: str
    """The file that has the definition now."""
    group: str
    """The group whose gate the job has, or ""."""
    schedule: str
    user: str
    text: str
    """The commands with their variables, or the rules. The first line describes the job."""
    units: tuple[str, ...] = ()
    """A timer and its service."""
    line: CronLine | None = None

    @property
    def source(self) -> str:
        return names.source_of(self.name)

    @property
    def is_rotation(self) -> bool:
        return names.is_file_in(self.name, names.LOGROTATE_DIR)

    @property
    def is_scheduled(self) -> bool:
        return self.line is None or self.line.is_scheduled

    def is_among(self, selection: Collection[str]) -> bool:
        return self.name in selection or self.source in selection


def list_jobs(machine: Machine, timers: Collection[str] = ()) -> list[LocalJob]:
    """Return the jobs, including the ``timers`` that exist but are neither enabled nor gated."""
    files = machine.memoize("job files", lambda: [*_list_cron_lines(machine), *_list_movable_files(machine)])
    all_timers = sorted({*machine.memoize("timers", lambda: set(_list_timers(machine))), *timers})
    return [*filter(None, (_read_timer(machine, name) for name in all_timers if names.is_timer(name))), *files]


def home_of(user: str) -> str:
    return os.path.expanduser(f"~{user}")


def service_of(name: str, timer: Unit) -> str:
    return next(iter(timer.words("Unit")), f"{name.removesuffix('.timer')}.service")


def drop_in_of(unit: str) -> str:
    return f"{UNIT_DIR}/{unit}.d/{names.DROP_IN_NAME}"


def group_of_placeholder(text: str) -> str:
    """Return the group to which a script or a rule has moved, given the text at its original path, or ""."""
    return match[1] if (match := _MOVED.search(text)) else ""


def _list_files(machine: Machine, directory: str) -> Iterator[tuple[str, str]]:
    """Yield the name of each file, and the file that its scheduler reads, which may be a stand-in."""
    # Debian's cron and run-parts ignore every name with a dot.
    is_strict = directory.startswith("/etc/cron.") and machine.locate("/etc/debian_version").is_file
    present = machine.list_directory(directory)
    for name in sorted({name.removeprefix(names.STAND_IN_PREFIX) for name in present}):
        is_ignored = _INACTIVE_FILE.fullmatch(name) or (is_strict and not re.fullmatch(r"[\w-]+", name, re.ASCII))
        if not is_ignored and names.is_file_in(path := f"{directory}/{name}", directory):
            yield path, names.stand_in_of(path) if names.STAND_IN_PREFIX + name in present else path


def _is_trusted(machine: Machine, path: str) -> bool:
    """cron and logrotate ignore a file that another user can change. A copy that root owns would begin to run."""
    entry = machine.locate(path).entry
    return entry is None or (entry.uid in (0, os.geteuid()) and not entry.mode & 0o022)


def _list_cron_lines(machine: Machine) -> Iterator[LocalJob]:
    paths = (path for directory in (names.CRON_DIR, *names.SPOOL_DIRS) for path in _list_files(machine, directory))
    for path, file in ((names.SYSTEM_CRONTAB, names.SYSTEM_CRONTAB), *paths):
        user = names.crontab_user(path)
        if not (machine.user(user) if user else _is_trusted(machine, file)):
            continue
        for line in Crontab(machine.read_text(file), user, machine.home_of).jobs:
            command = line.expanded_command
            yield LocalJob(f"{path}:{line.id}", file, line.group, line.schedule, line.user, command, line=line)


def _list_movable_files(machine: Machine) -> Iterator[LocalJob]:
    for directory in names.MOVED_DIRS:
        for path, visible in _list_files(machine, directory):
            group = group_of_placeholder(machine.read_text(visible))
            file = names.moved_path(group, path) if group else visible
            location = machine.locate(file)
            if not (location.is_file or location.is_off_limits):
                continue
            if directory == names.LOGROTATE_DIR:
                if _is_trusted(machine, file):
                    yield LocalJob(path, file, group, "logrotate", "root", machine.read_text(file))
            elif location.entry is None or location.entry.mode & 0o111:
                yield LocalJob(path, file, group, f"@{directory.rpartition('.')[2]}", "root", location.path)


def _list_timers(machine: Machine) -> Iterator[str]:
    for directory in SEARCH_PATH:
        yield from machine.list_directory(f"{directory}/timers.target.wants")
    for name in machine.list_directory(UNIT_DIR):
        if name.endswith((".wants", ".requires")):
            yield from machine.list_directory(f"{UNIT_DIR}/{name}")
        elif name.endswith(".timer.d") and machine.locate(drop_in_of(name.removesuffix(".d"))).is_file:
            yield name.removesuffix(".d")


def _read_timer(machine: Machine, name: str) -> LocalJob | None:
    timer = read_unit(machine, name)
    service_name = service_of(name, timer)
    if not timer.files or timer.is_masked or name.startswith("hasys-") or not service_name.endswith(".service"):
        return None
    settings = read_unit(machine, service_name).settings
    commands = sorted((key for key in settings if key.startswith("Exec")), key=lambda key: key != "ExecStart")
    lines = [value.lstrip("-@+!:") for key in commands for value in settings[key]]
    lines += (f"{key}={value.lstrip('-')}" for key in _UNIT_PATHS for value in settings.get(key, ()))
    lines += (f". {value.lstrip('-')}" for value in settings.get("EnvironmentFile", ()))
    times = (f"{key}={values[-1]}" for key, values in timer.settings.items() if re.fullmatch("On(Calendar|.*Sec)", key))
    gate = _TIMER_GATE.search(machine.read_text(drop_in_of(name)))
    schedule, user = " ".join(times).removeprefix("OnCalendar="), settings.get("User", ["root"])[-1]
    return LocalJob(
        name, timer.files[0], gate[1] if gate else "", schedule, user, "\n".join(lines), (name, service_name)
    )
