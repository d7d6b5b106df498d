"""Helpers shared by the ``hasys new`` commands: addresses, passwords, and readiness checks on the servers."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from hasys.model.errors import Refused
from hasys.util.files import replace_file

POSTGRES_LIB_DIR = Path("/usr/lib/postgresql")
"""The directory in which Debian installs each version of PostgreSQL."""


def save_password(host: object, password: str) -> Path:
    """Add the password for ``host`` to the current user's ``~/.pgpass``, and return the path of that file."""
    file = Path.home() / ".pgpass"
    prefix = str(host).replace(":", "\\:") + ":*:*:postgres:"
    existing = file.read_text("utf-8").splitlines() if file.exists() else []
    # Keep an earlier password as a comment: another database at that address, or a backup, may still need it.
    others = [f"# {line}" if line.startswith(prefix) else line for line in existing]
    replace_file(file, "\n".join([f"{prefix}{password}", *others, ""]).encode())
    return file


def newest_postgres_bin() -> Path:
    """Return the ``bin`` directory of the newest PostgreSQL that has ``initdb``. Raises :class:`Refused`."""
    candidates = [p for p in POSTGRES_LIB_DIR.glob("*/bin") if (p / "initdb").exists() and p.parent.name.isdecimal()]
    if not candidates:
        raise Refused("PostgreSQL is not installed here: apt install postgresql, on every server")
    return max(candidates, key=lambda p: int(p.parent.name))


def format_priorities(nodes: Sequence[str]) -> str:
    """Return the nodes as manifest entries in descending priority, so that the first is preferred."""
    return ", ".join(f"{{name: {name}, priority: {100 - 10 * n}}}" for n, name in enumerate(nodes))


def run_command(*command: str) -> str:
    """Run a command and return its output. Raises :class:`Refused` with the end of its error output if it fails."""
    if not shutil.which(command[0]):
        raise Refused(f"{command[0]} is not installed on this machine")
    result = subprocess.run(command, capture_output=True, text=True, check=False, cwd="/", stdin=subprocess.DEVNULL)
    if result.returncode:
        raise Refused(f"{command[0]} failed: {' '.join((result.stderr or result.stdout).split())[-500:]}")
    return result.stdout
