"""Parse the crontabs of Debian's cron and of cronie, and put their lines behind the gate of a group."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from hasys.model.scheduled_jobs import CONFIG_DIR, gate_program

MAX_COMMAND_BYTES = 998
"""Debian's cron ignores a whole crontab that has a longer command."""
DISABLED_PREFIX = "# disabled by 'hasys unprotect': "

_ASSIGNMENT = re.compile(r"""[ \t]*["']?([A-Za-z_][\w.-]*)["']?[ \t]*=[ \t]*(.*?)[ \t]*""")
# cronie has a leading dash to suppress the log entry, and -n to mail only failures.
_SCHEDULE = r"[ \t]*-?(?P<schedule>@[a-z]+|[\d*~]\S*(?:[ \t]+\S+){4})[ \t]+"
_COMMAND = rf"(?:-n[ \t]+)?)(?:{CONFIG_DIR}/(?P<group>[a-z0-9-]+)/gate *\|\| *exit(?: 0)? *; *)?(?P<command>\S.*)"
_PERSONAL_LINE = re.compile(rf"(?P<head>{_SCHEDULE}{_COMMAND}")
_SYSTEM_LINE = re.compile(rf"(?P<head>{_SCHEDULE}(?P<user>\S+)[ \t]+{_COMMAND}")
_SECRET = re.compile(
    r"""(\s-p|(?:pass(?:word|wd|phrase)?|pwd|secret|token|key)\w*=|\s(?:--password|-a|Bearer)\s+(?!/)|sshpass\s+-p\s+|"""
    r"""\s(?:-u|--user)\s*\w+:|://[^\s/:]+:(?=\S*@)|://[^\s?]+\?)('[^']*'|"[^"]*"|[^\s'"]+)""",
    re.IGNORECASE,
)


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

    def split_input(self) -> tuple[str, str]:
        """Return what the shell gets as its command and as its input, which follows an unescaped percent sign."""
        parts = [""]
        for piece in re.findall(r"\\?.", self.command):
            if piece == "%":
                parts.append("")
            else:
                parts[-1] += "%" if piece == "\\%" else piece
        text = "\n".join(parts[1:])
        return parts[0], text and text.removesuffix("\n") + "\n"

    def fits_gate(self, group: str) -> bool:
        return len(self.render(group).encode(errors="replace")) - len(self.head) <= MAX_COMMAND_BYTES

    def render(self, group: str) -> str:
        """Return the line with the gate of a group, or without a gate."""
        return self.head + (f"{gate_program(group)} || exit 0; " if group else "") + self.command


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
        for index, line in enumerate(self.text.split("\n")):
            if assignment := _ASSIGNMENT.fullmatch(line):
                variables[assignment[1]] = assignment[2]
            elif job := pattern.fullmatch(line):
                user, schedule = self.user or job["user"], " ".join(job["schedule"].split())
                own = {name: value for name, value in variables.items() if value != self._default(name, user)}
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
    """Return a command without the usual forms of passwords."""
    return _SECRET.sub(r"\1***", command)
