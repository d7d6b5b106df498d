"""Switch an installation to this version, and delete the versions that nothing uses.

:mod:`hasys.util.installation` describes the directories. The package runs this module as a program.
"""

import os
import shlex
import shutil
import sys
from contextlib import suppress
from pathlib import Path

from hasys.util.files import replace_file, sync_directory
from hasys.util.installation import LAUNCHER, find_home

_ACTIVATED = "activated"
"""Marks a directory that has been current. Any other may still be in preparation, and is never deleted."""
_LEGACY = "legacy"
"""The package's copy of 0.6.0. The processes of that version run as the launcher's path, and import from ``lib``."""
_PROGRAMS = ("hasys", "hasys-witness")
_ISOLATE = "unset PYTHONHOME PYTHONPATH"
"""The caller set these for another Python. The option -I would not protect the children that a process starts."""
_EXECUTABLE_MODE = 0o755
_MAX_SCANS = 20


def activate(version: Path) -> None:
    """Make the launcher start the version in this directory. Running processes keep theirs. Raises ``OSError``."""
    launcher = version.parents[1] / LAUNCHER
    launcher.parent.mkdir(exist_ok=True)
    (version / _ACTIVATED).touch()
    sync_directory(version)  # The package deletes a directory without the marker, even if the launcher starts it.
    for name in (*(name for name in _PROGRAMS if (version / "bin" / name).exists()), launcher.name):
        script = f'#!/bin/sh\n{_ISOLATE}\nexec {shlex.quote(str(version / "bin" / name))} "$@"\n'
        _replace(launcher.with_name(name), script)
    for alias in list(launcher.parent.glob("python3*")):  # The units of a former virtual environment here name these.
        _replace(alias, f'#!/bin/sh\nexec {shlex.quote(str(launcher))} "$@"\n')


def _replace(path: Path, script: str) -> None:
    """Replace a link itself, and never the system's Python to which it leads."""
    new = path.with_name(f".{path.name}.new")
    # With the SELinux label of a library, which it would inherit, systemd would not start it as a program.
    replace_file(new, script.encode(), _EXECUTABLE_MODE, policy_label=True)
    new.replace(path)
    sync_directory(path.parent)


def find_current(home: Path) -> Path | None:
    """Return the directory that the launcher starts, or None if there is no launcher."""
    launcher = home / LAUNCHER
    if launcher.is_symlink() or not launcher.exists():
        return None
    return Path(shlex.split(launcher.read_text("utf-8"), comments=True)[-2]).parents[1]


def ensure_launcher() -> None:
    """Activate the first version of an installation, before anything refers to its launcher. Raises ``OSError``."""
    if (home := find_home()) and not (home / LAUNCHER).exists():
        activate(Path(sys.prefix))


def prune(home: Path) -> None:
    """Delete each former version that no process uses. What cannot be deleted stays for the next call."""
    former = {marker.parent for marker in home.glob(f"versions/*/{_ACTIVATED}")}
    current = find_current(home)
    if current is None or not (former := former - {current}):
        return
    commands, launcher = _list_commands(), str(home / LAUNCHER)
    # A shell that is reading the launcher may be about to start any version.
    if commands is None or find_current(home) != current or any(words[1:2] == [launcher] for words in commands):
        return
    for version in former:
        if any(f"{version}/" in word for words in commands for word in words):
            continue
        if version.name == _LEGACY:
            if any(words[0] == launcher for words in commands):
                continue
            shutil.rmtree(home / "lib", ignore_errors=True)
        shutil.rmtree(version, ignore_errors=True)


def runs_this_version(pid: int) -> bool:
    """Return whether a process was started from the directory of this version."""
    return any(word.startswith(f"{sys.prefix}/") for word in _read_command(str(pid)))


def _list_commands() -> list[list[str]] | None:
    """Return the commands of all processes, or None if new processes keep appearing.

    A process can start a child and exit during a scan, so only a scan that finds no new process is complete.
    """
    commands: dict[str, list[str]] = {}
    for _ in range(_MAX_SCANS):
        if not (new := [pid for pid in os.listdir("/proc") if pid.isdecimal() and pid not in commands]):
            return [words for words in commands.values() if words]
        commands |= {pid: _read_command(pid) for pid in new}
    return None


def _read_command(pid: str) -> list[str]:
    """Return the arguments of a process, and then the file that it executes. One that has exited has neither."""
    words: list[str] = []
    with suppress(OSError):
        words += os.fsdecode(Path("/proc", pid, "cmdline").read_bytes()).split("\0")
        words.append(os.readlink(f"/proc/{pid}/exe"))
    return words


if __name__ == "__main__":
    if sys.argv[1] == "activate":
        activate(Path(sys.prefix))
    elif own_home := find_home():
        prune(own_home)
