"""Parse the crontabs of Debian's cron and of cronie, and put their lines behind the gate of a group."""

import hashlib
import re
from bisect import bisect
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from hasys.model.scheduled_jobs import CONFIG_DIR, gate_program
from hasys.model.shell_variables import MAX_PATH_CHARS, substitute

MAX_COMMAND_BYTES = 998
"""Debian's cron ignores a whole crontab that has a longer command."""
MAX_SHOWN_CHARS = 16 << 10
"""The length up to which a command describes and identifies its job."""
DISABLED_PREFIX = "# disabled by 'hasys unprotect': "

_ASSIGNMENT = re.compile(r"""[ \t]*["']?([A-Za-z_][\w.-]*)["']?[ \t]*=(.*)""")
# cronie has a leading dash to suppress the log entry, and -n to mail only failures.
_SCHEDULE = r"[ \t]*-?(?P<schedule>@[a-z]+|[\d*~]\S*(?:[ \t]+\S+){4})[ \t]+"
_COMMAND = rf"(?:-n[ \t]+)?)(?:{CONFIG_DIR}/(?P<group>[a-z0-9-]+)/gate *\|\| *exit(?: 0)? *; *)?(?P<command>\S.*)"
_PERSONAL_LINE = re.compile(rf"(?P<head>{_SCHEDULE}{_COMMAND}")
_SYSTEM_LINE = re.compile(rf"(?P<head>{_SCHEDULE}(?P<user>[^\s\0]+)[ \t]+{_COMMAND}")
_SECRET = re.compile(
    r"(\s-p|\b(?>\w*?(?:pass|pwd|secret|token|key))\w*=|\s(?:--password|-a|Bearer)\s+(?!/)|sshpass\s+-p\s+|"
    r"\s(?:-u|--user)\s*\w+:|://[^\s/:]+:(?=[^\s@]{0,1000}+@)|://[^\s?]{1,1000}+\?)"
    r"""('[^']*'|"[^"]*"|[^\s'"]+)""",
    re.IGNORECASE,
)
"""The IDs of jobs are stored, and depend on what this matches."""


@dataclass(frozen=True, slots=True)
class CronLine:
    """One job of a crontab."""

    index: int
    head: str
    """The text before the gate and the command."""
    schedule: str
    user: str
    command: str
    group: str
    """The group whose gate the line has, or ""."""
    environment: Mapping[str, str]
    """The variables that earlier lines set, without those that have cron's default value."""

    @property
    def id(self) -> str:
        """A name that survives changes of the schedule and of other lines. Viewers see it, so it omits passwords."""
        text = f"{self.user} {mask_secrets(self.command)}".encode("ascii", "ignore")
        return hashlib.sha256(text).hexdigest()[:6]

    @property
    def is_scheduled(self) -> bool:
        return self.schedule != "@reboot"

    @property
    def meaning(self) -> tuple[str, ...]:
        """Everything that decides when and how the job runs."""
        return *self.head.split(), self.command, *(f"{k}={v}" for k, v in sorted(self.environment.items()))

    @property
    def expanded_command(self) -> str:
        """The command with the values of the crontab's variables."""
        get = self.environment.get
        return substitute(self.command, lambda name: (value := get(name)) and value[:MAX_PATH_CHARS].strip("'\""))

    def split_input(self) -> tuple[str, str]:
        """Return what the shell gets as its command and as its input, which follows an unescaped percent sign."""
        parts: list[list[str]] = [[]]
        for piece in re.findall(r"\\?.", self.command):
            if piece == "%":
                parts.append([])
            else:
                parts[-1].append("%" if piece == "\\%" else piece)
        text = "\n".join(map("".join, parts[1:]))
        return "".join(parts[0]), text and text.removesuffix("\n") + "\n"

    def fits_gate(self, group: str) -> bool:
        return len(self.render(group).encode(errors="replace")) - len(self.head) <= MAX_COMMAND_BYTES

    def render(self, group: str) -> str:
        """Return the line with the gate of a group, or without a gate."""
        return self.head + (f"{gate_program(group)} || exit 0; " if group else "") + self.command


@dataclass(frozen=True, eq=False)
class _Environment(Mapping[str, str]):
    """The variables at one line. A copy for each job would take quadratic time and memory."""

    assignments: Mapping[str, Sequence[tuple[int, str]]]
    """The index and the value of every line of the crontab that sets a variable."""
    index: int
    default: Callable[[str], str]

    def __getitem__(self, name: str) -> str:
        count = bisect(self.assignments[name], (self.index, ""))
        if not count or (value := self.assignments[name][count - 1][1]) == self.default(name):
            raise KeyError(name)
        return value

    def __iter__(self) -> Iterator[str]:
        return (name for name in self.assignments if name in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)


HomeLookup = Callable[[str], str]


@dataclass(frozen=True, slots=True)
class Crontab:
    """The text of a crontab. ``user`` is empty if each line names its user."""

    text: str
    user: str
    home_of: HomeLookup

    @property
    def jobs(self) -> list[CronLine]:
        return list(self._parse({}))

    def rewrite(self, change: Callable[[CronLine], str | None]) -> str:
        """Return the text with each job replaced by the result of ``change``. None keeps it, and "" deletes it."""
        changes = {job.index: new for job in self.jobs if (new := change(job)) is not None}
        lines = enumerate(self.text.split("\n"))
        return "\n".join(changes.get(index, line) for index, line in lines if changes.get(index) != "")

    def with_jobs(self, group: str, wanted: Sequence[CronLine]) -> str:
        """Return the text in which ``wanted`` are the group's jobs, each with its own variables.

        The machine's jobs and their variables stay, except for copies of the wanted jobs, which would run twice.
        """
        missing, ids = list(wanted), {job.id for job in wanted}

        def change(job: CronLine) -> str | None:
            if job.group != group and not (job.id in ids and job.is_scheduled):
                return None
            same = next((other for other in missing if other.meaning == job.meaning), None)
            if same is None:
                return ""
            missing.remove(same)
            return job.render(group)

        text = self.rewrite(change)
        if not missing:
            return text
        before: dict[str, str] = {}
        has_own_jobs = {job.group for job in replace(self, text=text)._parse(before)} - {group}
        current, lines = dict(before), [text.removesuffix("\n")] if text else []
        for job in missing:
            lines += [*self._assign(current, job.environment, job.user), job.render(group)]
        if has_own_jobs:  # A line that the administrator appends later gets the variables of the machine.
            lines += self._assign(current, before, self.user or "root")
        return "\n".join(lines) + "\n"

    def _parse(self, variables: dict[str, str]) -> Iterator[CronLine]:
        pattern = _PERSONAL_LINE if self.user else _SYSTEM_LINE
        assignments: dict[str, list[tuple[int, str]]] = {}
        for index, line in enumerate(self.text.split("\n")):
            if assignment := _ASSIGNMENT.fullmatch(line):
                variables[assignment[1]] = assignment[2].strip(" \t")
                assignments.setdefault(assignment[1], []).append((index, variables[assignment[1]]))
            elif job := pattern.fullmatch(line):
                user, schedule = self.user or job["user"], " ".join(job["schedule"].split())
                own = _Environment(assignments, index, partial(self._default, user=user))
                yield CronLine(index, job["head"], schedule, user, job["command"], job["group"] or "", own)

    def _assign(self, current: dict[str, str], wanted: Mapping[str, str], user: str) -> Iterator[str]:
        """Yield the lines that turn ``current`` into ``wanted``. cron cannot unset a variable."""
        for name in {**wanted, **current}:
            default = self._default(name, user)
            if (value := wanted.get(name, default)) != current.get(name, default):
                current[name] = value
                yield f"{name}={value}"

    def _default(self, name: str, user: str) -> str:
        if name == "HOME":
            return self.home_of(user)
        return {"SHELL": "/bin/sh", "PATH": "/usr/bin:/bin", "MAILTO": user, "RANDOM_DELAY": "0"}.get(name, '""')


def mask_secrets(command: str) -> str:
    """Return the beginning of a command without the usual forms of passwords."""
    return _SECRET.sub(r"\1***", command[:MAX_SHOWN_CHARS])
