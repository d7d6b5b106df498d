"""A PostgreSQL that died with its machine leaves ``postmaster.pid`` on the shared disk: a number of that machine.

On the next machine that number may belong to anything. If it is a process of the same user, PostgreSQL believes that
it runs already and refuses to start, and ``pg_ctl stop`` would end that process: perhaps another group's database.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path


def data_directory(command: Sequence[str], environment: Mapping[str, str]) -> str:
    """Where the command that starts it says that the data are; "" when it does not say, or is no PostgreSQL."""
    names = [arg.rpartition("/")[2] for arg in command]
    if not {"pg_ctl", "postgres"} & set(names):
        return ""
    for arg, next_arg in zip(command, [*command[1:], ""], strict=True):
        if arg in ("-D", "--pgdata"):
            return next_arg
        if arg.startswith("--pgdata="):
            return arg.partition("=")[2]
        if arg.startswith("-D"):
            return arg[2:]
    return environment.get("PGDATA", "")


def remove_if_stale(directory: str) -> bool:
    """Remove the file if the process that it names lives and is another one: a postmaster works in its data directory.
    Was it removed? May block. What is not certain is left to PostgreSQL."""
    file = Path(directory, "postmaster.pid")
    try:
        pid = int(file.read_text().split(maxsplit=1)[0])
        if os.path.samestat(os.stat(f"/proc/{pid}/cwd"), os.stat(directory)):
            return False
        file.unlink()
    except (OSError, ValueError, IndexError):
        return False
    return True
