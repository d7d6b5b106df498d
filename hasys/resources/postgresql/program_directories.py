"""Find the directory that contains the programs of a PostgreSQL major version on this node.

The search uses only hints that root controls, and never a file in the data directory.
"""

import os
import re
from collections.abc import Iterable
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.util import commands, launcher
from hasys.util.files import path_exists

LINK_PATTERN = "/usr/local/lib/hasys/postgresql-{}"
"""The symbolic link by which an administrator names the program directory of a version. It takes precedence."""
BIN_DIR_PATTERNS: tuple[str, ...] = (
    "/usr/lib/postgresql/{}/bin",
    "/usr/pgsql-{}/bin",
    "/usr/lib/postgresql{}/bin",
    "/usr/local/pgsql/bin",
    "/usr/bin",
    "/usr/local/bin",
)
"""The directories in which packages and ``make install`` put the programs. ``{}`` stands for the major version."""
VERSION_TIMEOUT_SECONDS = 10.0
_VERSION_OUTPUT = re.compile(r"\(PostgreSQL\) (\d+)")


def find_bin_dir(version: int, preferred: Iterable[Path] = ()) -> Path:
    """Return the program directory of a major version. Raise ``PermanentError`` if it is not installed.

    The ``preferred`` directories are tried before those of the packages. The call may block, so run it in a thread.
    """
    link = Path(LINK_PATTERN.format(version))
    if link.is_symlink() or path_exists(link):
        return _follow_link(link, version)
    for directory in preferred:
        if _has_server_programs(directory) and program_version(directory) == version:
            return directory
    for pattern in BIN_DIR_PATTERNS:
        directory = Path(pattern.format(version))
        # A directory without the version in its name, such as Red Hat's /usr/bin, can hold any version.
        if _has_server_programs(directory) and ("{}" in pattern or program_version(directory) == version):
            return directory
    raise PermanentError(
        msg(
            "postgresql.not_installed",
            t"PostgreSQL {version} is not installed on this node; install its server package, or link its program "
            t"directory: 'mkdir -p {link.parent} && ln -s DIRECTORY {link}'",
        )
    )


def program_version(directory: Path) -> int | None:
    """Return the major version of the ``postgres`` program in a directory, or None if that program does not run."""
    try:
        argv = [*command_as_owner(directory / "postgres"), "--version"]
        result = commands.run(
            argv, timeout=VERSION_TIMEOUT_SECONDS, check=False, environment=commands.MINIMAL_ENVIRONMENT, cwd="/"
        )
    except OSError:
        return None
    matched = _VERSION_OUTPUT.search(result.stdout)
    return int(matched[1]) if matched else None


def command_as_owner(program: Path) -> list[str]:
    """Return the command that runs a program as the owner of its file.

    A build from source often belongs to the database user, who must not be able to run code as root by replacing it.
    """
    try:
        info = program.stat()
    except OSError:  # Running the program reports the error.
        return [str(program)]
    if os.geteuid() != 0 or info.st_uid == 0:
        return launcher.command_for(program)
    return ["setpriv", f"--reuid={info.st_uid}", f"--regid={info.st_gid}", "--clear-groups", "--", str(program)]


def _follow_link(link: Path, version: int) -> Path:
    """Return the program directory that the administrator's link names. The link may also name its parent."""
    for directory in (link.resolve(), link.resolve() / "bin"):
        if _has_server_programs(directory) and program_version(directory) == version:
            return directory
    raise PermanentError(
        msg(
            "postgresql.program_link_wrong",
            "{link} must point to a directory with the programs postgres and pg_rewind of PostgreSQL {version}, but "
            "points to {target}; correct or remove the link",
            link=link,
            version=version,
            target=link.resolve(),
        )
    )


def _has_server_programs(directory: Path) -> bool:
    return path_exists(directory / "postgres") and path_exists(directory / "pg_rewind")
