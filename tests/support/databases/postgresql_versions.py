"""Select the major version of PostgreSQL that a test runs.

``HASYS_POSTGRESQL`` selects the default version, by its number or by its program directory. Without that variable, the
default is Debian's newest. ``tools/postgresql.sh`` installs the versions that Debian lacks.
"""

import os
import subprocess
from pathlib import Path

import pytest

from hasys.lab import database
from hasys.lab.machine import Machine
from hasys.resources.application import process
from hasys.resources.postgresql import program_directories
from hasys.resources.postgresql.backup import pgbackrest
from tests.skips import MISSING_POSTGRESQL

SUPPORTED_VERSIONS = (13, 14, 15, 16, 17, 18)
OTHER_BUILDS = Path("/opt/hasys-tests/postgresql")
"""The directory in which ``tools/postgresql.sh`` installs each version."""
NEWER_PGBACKREST = Path("/opt/hasys-tests/pgbackrest/bin")
"""The directory in which ``tools/pgbackrest.sh`` installs a pgBackRest that supports all of these versions."""


def _find_installations() -> tuple[dict[int, Path], int]:
    """Return the program directory of each installed version, and the default version."""
    other, debian = (
        {int(program.parents[1].name): program.parent for program in root.glob("[1-9][0-9]/bin/postgres")}
        for root in (OTHER_BUILDS, database.PROGRAMS)
    )
    installed, selection = other | debian, os.environ.get("HASYS_POSTGRESQL", "")
    if not selection:
        return installed, max(debian, default=0)
    version = int(selection) if selection.isdigit() else program_directories.program_version(Path(selection))
    if version and not selection.isdigit():
        installed[version] = Path(selection)
    if version is None or version not in installed:
        raise pytest.UsageError(f"HASYS_POSTGRESQL={selection} names no installed PostgreSQL: see tools/postgresql.sh")
    return installed, version


_BIN_DIRS, DEFAULT_VERSION = _find_installations()


def bin_dir(version: int = DEFAULT_VERSION) -> Path:
    """Return the program directory of a version. The directory does not exist if the version is not installed."""
    return _BIN_DIRS.get(version, Path("/none"))


def is_debian_build(version: int = DEFAULT_VERSION) -> bool:
    return bin_dir(version).is_relative_to(database.PROGRAMS)


def requires_postgresql(*versions: int) -> pytest.MarkDecorator:
    """Return a mark that skips a test unless all of these versions are installed."""
    missing = " ".join(str(version) for version in versions if version not in _BIN_DIRS)
    return pytest.mark.skipif(bool(missing), reason=f"{MISSING_POSTGRESQL} {missing}")


def expose_in_this_process() -> None:
    """Let hasys code that runs in the test process find the programs of every installed version.

    If the default version is newer than Debian's, hasys and the servers that it starts also use the newer pgBackRest.
    """
    default = (str(bin_dir()),) if os.environ.get("HASYS_POSTGRESQL", "").startswith("/") else ()
    program_directories.BIN_DIR_PATTERNS = (*default, f"{database.PROGRAMS}/{{}}/bin", f"{OTHER_BUILDS}/{{}}/bin")
    is_newer = not any(is_debian_build(version) for version in _BIN_DIRS if version >= DEFAULT_VERSION)
    if is_newer and not pgbackrest.SEARCH_PATH.startswith(str(NEWER_PGBACKREST)):
        pgbackrest.SEARCH_PATH = f"{NEWER_PGBACKREST}:{pgbackrest.SEARCH_PATH}"
        process.DEFAULT_PATH = f"{NEWER_PGBACKREST}:{process.DEFAULT_PATH}"


def install_programs(machine: Machine, *versions: int) -> None:
    """Put the programs of these versions into a lab machine's /usr/lib/postgresql, where Debian's tools find them.

    The host's directory is not changed, and Debian's own version stays available.
    """
    others = [version for version in versions if not is_debian_build(version)]
    programs = machine.disk / "usr-lib-postgresql"
    if others and not programs.exists():
        subprocess.run(["cp", "-a", database.PROGRAMS, programs], check=True)
        machine.devices[str(database.PROGRAMS)] = str(programs)
        machine.run("mount", "--bind", str(programs), str(database.PROGRAMS))
    for version in others:
        if not (programs / str(version)).exists():
            (programs / str(version)).symlink_to(bin_dir(version).parent)


def install(machine: Machine, version: int = DEFAULT_VERSION, *, starts: bool = True) -> None:
    """Give a lab machine the empty cluster ``VERSION/main`` in Debian's layout, and start it if ``starts`` is true."""
    install_programs(machine, version)
    database.install(machine, starts=starts, major_version=str(version))
