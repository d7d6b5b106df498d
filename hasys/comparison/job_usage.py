"""Find what a scheduled job uses, by reading its command and the scripts that it calls."""

import os
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any

from hasys.comparison.job_inventory import LocalJob, home_of
from hasys.comparison.launchers import PREFIX_COMMAND, is_shell_script
from hasys.comparison.machine import Machine, is_below
from hasys.comparison.packages import PackageDatabase
from hasys.model.shell_variables import MAX_PATH_CHARS, substitute

MAX_SCRIPTS, MAX_PATHS = 20, 200
"""The numbers of scripts that are read for one job, and of paths that are followed in each."""
SCRIPT_SUFFIXES = (".sh", ".bash", ".py", ".pl", ".rb", ".php", ".js")
_SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_PATH = re.compile(r"(?<![\w/.$})*\]])/\w[\w.+@-]*(?:/[\w.+@*-]+)*")
_RELATIVE_PATH = re.compile(r"(?<![^\s;&|('\"])[\w.-]*[./][\w./-]+")
_DIRECTORY = re.compile(r"(?:\bcd\s+|WorkingDirectory=)[\"']?(/[\w./+@-]*)")
_HOME = re.compile(r"(?<![\w/])~(?=/)|\$HOME\b|\$\{HOME\}")
_CONSTANT = re.compile(r"^[ \t]*(?:export\s+)?(\w+)=[\"']?(/[\w./+@-]+)[\"']?\s*$", re.MULTILINE)
_COMMAND = re.compile(
    r"(?:^|[;|&(`{]|\s-c\s+[\"']|\b(?:exec|then|else|do|if)\s)[ \t]*"
    r"(?:\w+=(?>\S*?(?=\s|\Z|[;|&(`{]\w+=))[ \t]+)*([\w/.+-]+)",
    re.MULTILINE,
)
_ARGUMENTS = re.compile(r"[^;|&\n]*")
_SETTINGS_FILE = re.compile(
    r"(?:(?:^|[\s;&|])(?:\.|source)\s+|\s-c\s+(?=\S+\.(?:conf|cnf|cfg|ini|ya?ml|toml)\b)|"
    r"--(?:defaults(?:-extra)?-file|config|password-file|exclude-from)[= ]|<\s*(?=[^\s<]+\.sql\b))"
    r"[\"']?(/[\w./+@-]+)",
    re.MULTILINE,
)
_UNCOMPARED = ("/dev", "/proc", "/sys", "/run", "/tmp", "/var/tmp", "/var/run", "/var/lock")  # noqa: S108


class _Script:
    """The words of a command or a script. All jobs that call a script share them."""

    def __init__(self, raw: str, home: str, *, is_shell: bool) -> None:
        text = self._text = _expand(raw, home)
        self._matches: dict[re.Pattern[str], list[Any]] = {}
        self.paths = _select_paths(_PATH.findall(text) + re.findall(r"\A#!\s*(/\S+)", raw))
        commands = re.findall(r"\A#!\s*\S*/env\s+(\w\S*)", raw)
        self.relative_paths: list[str] = []
        if is_shell:
            bases = _DIRECTORY.findall(text)[:3] or [home]
            words = _RELATIVE_PATH.findall(text)[:MAX_PATHS]
            self.relative_paths = [f"{base}/{word}" for word in words for base in bases]
            commands += _list_commands(text)
        self.commands = list(dict.fromkeys(commands))[:MAX_PATHS]
        self.settings = set(_SETTINGS_FILE.findall(text) if is_shell else ())

    def findall(self, pattern: re.Pattern[str]) -> list[Any]:
        if pattern not in self._matches:
            self._matches[pattern] = list(dict.fromkeys(pattern.findall(self._text)))
        return self._matches[pattern]


@dataclass(slots=True)
class JobUsage:
    """The things that a job mentions."""

    scripts: list[_Script] = field(default_factory=list)
    """The command and the scripts that it calls."""
    paths: set[str] = field(default_factory=set)
    """The paths, both as written and without symbolic links."""
    programs: set[str] = field(default_factory=set)
    files: set[str] = field(default_factory=set)
    """The scripts and settings that an interpreter or a program reads."""

    def findall(self, pattern: re.Pattern[str]) -> list[Any]:
        """Like ``re.findall`` in the command and the scripts, without their comments."""
        return [match for script in self.scripts for match in script.findall(pattern)]


def find_usage(machine: Machine, packages: PackageDatabase, job: LocalJob) -> JobUsage:
    return machine.memoize(("job usage", job.name, job.text), lambda: _read_job(machine, packages, job))


def _read_job(machine: Machine, packages: PackageDatabase, job: LocalJob) -> JobUsage:
    usage, home = JobUsage(), home_of(job.user)
    own_path = job.line.environment.get("PATH", "")[:MAX_PATH_CHARS] if job.line else ""
    search_path = f"{own_path}:{_SEARCH_PATH}".split(":")
    # The text of a general tool, such as certbot or savelog, says nothing about the job that calls it.
    readable = ("", packages.owner_of(job.file if job.units else job.source))
    usage.scripts.append(_Script(job.text, home, is_shell=not job.is_rotation))
    seen = set[str]()
    for script in usage.scripts:  # The list grows by at most MAX_SCRIPTS entries.
        paths = script.paths + [
            os.path.normpath(path) for path in script.relative_paths if machine.locate(path).is_file
        ]
        for command in script.commands:
            candidates = (f"{directory}/{command}" for directory in search_path if directory.startswith("/"))
            paths += [path for path in candidates if machine.locate(path).is_file][:1]
        for path in _select_paths(paths):
            location = machine.locate(path)
            usage.paths |= {path, location.path}
            if location.entry is None or not location.is_file or path in seen:
                continue
            seen.add(path)
            is_text = path.endswith(SCRIPT_SUFFIXES) or path in script.settings
            magic = _read_magic(machine, location.path) if is_text or location.entry.mode & 0o111 else b""
            if location.entry.mode & 0o111 and (is_text or magic in (b"#!", b"\x7fE") or path == job.text):
                usage.programs.add(path)
            elif is_text or path.endswith(".jar"):
                usage.files.add(path)
            else:
                continue
            if (
                magic not in (b"", b"\x7fE")
                and len(usage.scripts) <= MAX_SCRIPTS
                and packages.owner_of(location.path) in readable
            ):
                text = machine.read_text(path)
                is_shell = is_shell_script(path, text)
                scan = partial(_Script, text, home, is_shell=is_shell)
                usage.scripts.append(machine.derive(("script", home, is_shell), location.path, scan))
    return usage


def _select_paths(paths: Iterable[str]) -> list[str]:
    return list(islice((path for path in dict.fromkeys(paths) if not is_below(path, *_UNCOMPARED)), MAX_PATHS))


def _read_magic(machine: Machine, path: str) -> bytes:
    return machine.derive("magic", path, lambda: machine.read_bytes(path, 2))


def _expand(text: str, home: str) -> str:
    """Remove comments and search paths, and replace the variables that stand for a path."""
    text = home.join(_HOME.split(re.sub(r"(?m)^[ \t]*(#|//).*|\bPATH=\S+", "", text)))
    return substitute(text, dict(_CONSTANT.findall(text)).get)


def _list_commands(text: str) -> Iterator[str]:
    listed = 0  # The arguments of a wrapper include those of the wrappers within them.
    for command in _COMMAND.finditer(text):
        words, end = [command[1]], command.end()
        is_prefix = PREFIX_COMMAND.fullmatch(os.path.basename(command[1]))
        if end > listed and is_prefix and (arguments := _ARGUMENTS.match(text, end)):
            words, listed = words + arguments[0].split(), arguments.end()
        yield from (word for word in words if re.fullmatch(r"[A-Za-z][\w.+-]+", word))
