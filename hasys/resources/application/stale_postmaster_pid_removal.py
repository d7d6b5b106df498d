"""Remove a stale ``postmaster.pid`` that a crashed machine left on a shared disk.

On the next machine, the PID in that file may belong to any process. If that process has the same user, PostgreSQL
believes that it is already running and refuses to start. ``pg_ctl stop`` would then terminate that process, which may
be the database of another group.
"""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from hasys.util.files import read_regular


def data_directory(command: Sequence[str], environment: Mapping[str, str]) -> str:
    """Return the data directory of a PostgreSQL start command, or "" if it has none or does not start PostgreSQL."""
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
    """Remove the PID file if it names a live process that is not this postmaster. Return whether it was removed.

    A postmaster's working directory is its data directory. Uncertain cases are left to PostgreSQL. This call may block.
    """
    file = Path(directory, "postmaster.pid")
    try:
        pid = int(read_regular(file).split(maxsplit=1)[0])
        if os.path.samestat(os.stat(f"/proc/{pid}/cwd"), os.stat(directory)):
            return False
        file.unlink()
    except OSError, ValueError, IndexError:
        return False
    return True
