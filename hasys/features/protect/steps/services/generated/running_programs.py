"""Find the programs that run without a unit of their own, and read from /proc how they were started."""

import os
import re
import shutil
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from hasys.linux import cgroup, procfs

RC_LOCAL_UNIT = "rc-local.service"
CRON_UNITS = ("cron.service", "crond.service")
_SHARED_CGROUP = re.compile(
    r"|init\.scope|(session|tmux-spawn|vte-spawn)-.*\.scope"
    r"|(rc-local|start-line-.*|crond?|atd|sshd?(@.*)?|(serial-)?getty@.*)\.service"
)
SHELLS = frozenset(("sh", "ash", "bash", "dash", "ksh", "zsh", "csh", "tcsh", "fish"))
_SESSION_TOOL = re.compile(
    r"su|sudo|runuser|flock|timeout|setsid|nsenter|script|screen.*|tmux|crond?|atd|login|agetty|ssh.*|systemd.*|sleep"
    r"|tee|logger|cat|tail|gpg-agent|dirmngr|dbus-.*|mosh-server|docker.*|containerd.*|dhclient"
)
"""Programs that start or accompany an application, but are none."""
_FORKED_WITHOUT_EXEC = 0x40
"""PF_FORKNOEXEC among the flags in /proc/PID/stat."""


@dataclass(frozen=True, slots=True)
class Program:
    """The first process of a program."""

    pid: int
    argv: tuple[str, ...]
    executable: str
    directory: str
    """The directory in which it was started."""
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    status: Mapping[str, str] = field(default_factory=dict)
    """The fields of /proc/PID/status."""
    cgroup: str = ""
    """The last part of the path of its cgroup."""
    has_detached: bool = False
    """Whether the command that was started has forked this process and exited."""

    @property
    def uid(self) -> int:
        return int(self.status["Uid"].split()[0])

    @property
    def survives_logout(self) -> bool:
        return self.has_detached or bool(int(self.status["SigIgn"], 16) & 1)

    def find_command(self) -> str:
        """Return the path under which it was started, or "" if it has overwritten its command line.

        The executable itself would not do, because the interpreter of a virtual environment is a link to it.
        """
        name = self.argv[0]
        path = name if "/" in name else shutil.which(name, path=self.environment.get("PATH"))
        if path is None and name == os.path.basename(self.executable):
            path = self.executable
        path = os.path.normpath(os.path.join(self.directory, path or ""))
        is_intact = os.path.realpath(path) == self.executable and self.argv[-2:] != ("", "")
        return path if is_intact and os.path.isfile(path) else ""


def list_programs() -> list[Program]:
    """Return the programs that boot scripts, cron and login sessions have started, oldest first."""
    found: dict[int, Program] = {}
    for pid in sorted(int(name) for name in os.listdir("/proc") if name.isdecimal()):
        with suppress(OSError):  # It has exited, or it is a kernel thread.
            if pid != 1 and _SHARED_CGROUP.fullmatch(_cgroup_of(pid)) and _is_application(program := read_program(pid)):
                found[pid] = program
    trees = {pid: procfs.process_tree(pid) for pid in found}
    trees = {pid: tree for pid, tree in trees.items() if os.getpid() not in tree}
    descendants = {pid for tree in trees.values() for pid in tree[1:]}
    return [found[pid] for pid in trees if pid not in descendants]


def _is_application(program: Program) -> bool:
    name = os.path.basename(program.executable)
    is_hasys = any(os.path.basename(word).startswith("hasys") for word in program.argv[:4])
    return not (name in SHELLS or _SESSION_TOOL.fullmatch(name) or is_hasys)


def _cgroup_of(pid: int) -> str:
    return os.path.basename(cgroup.parse_membership(procfs.read_value(f"/proc/{pid}/cgroup"), cgroup.mount_point()))


def read_program(pid: int) -> Program:
    """Describe a process. Raises ``OSError``."""
    proc = Path(f"/proc/{pid}")
    executable = os.readlink(proc / "exe").removesuffix(" (deleted)")
    argv = tuple(os.fsdecode((proc / "cmdline").read_bytes()).removesuffix("\0").split("\0"))
    variables = (item.partition("=") for item in os.fsdecode((proc / "environ").read_bytes()).split("\0"))
    environment = {name: value for name, separator, value in variables if separator}
    fields = (line.partition(":") for line in (proc / "status").read_text(errors="replace").split("\n"))
    flags = int((proc / "stat").read_bytes().rpartition(b") ")[2].split()[6])
    return Program(
        pid=pid,
        argv=argv,
        executable=executable,
        directory=_find_start_directory(argv, os.readlink(proc / "cwd"), environment.get("PWD", "")),
        environment=environment,
        status={name: value.strip() for name, _, value in fields},
        cgroup=_cgroup_of(pid),
        has_detached=bool(flags & _FORKED_WITHOUT_EXEC),
    )


def _find_start_directory(argv: tuple[str, ...], current: str, inherited: str) -> str:
    """Choose between the current directory, which the program may have changed, and that of the shell before it."""
    if not (inherited.startswith("/") and os.path.isdir(inherited)):
        return current
    prefers_inherited = current in ("/", os.path.realpath(inherited))  # A link such as 'current' must stay a link.
    return max(
        (inherited, current) if prefers_inherited else (current, inherited),
        key=lambda base: sum(os.path.exists(os.path.join(base, word.rpartition("=")[2])) for word in argv),
    )


def list_wrappers(pid: int) -> list[int]:
    """Return the shell scripts that only wait for a process, and might start it again. A login shell is not one."""
    wrappers = []
    with suppress(OSError):
        while (child := procfs.stat(pid)) and child.parent > 1:
            parent = read_program(child.parent)
            name = os.path.basename(parent.executable)
            is_script = name in SHELLS and any(not word.startswith("-") for word in parent.argv[1:])
            others = set(procfs.process_tree(parent.pid)) - set(procfs.process_tree(pid))
            if os.getpid() in others or any(_is_application(read_program(other)) for other in others):
                break
            if is_script or (name in SHELLS and parent.has_detached):
                wrappers.append(parent.pid)
            elif name not in ("su", "sudo", "runuser", "flock"):
                break
            pid = parent.pid
    return wrappers
