"""Run ``pg_upgrade`` with temporary servers that nothing else can reach or depend on."""

import os
import re
import shlex
from collections.abc import Mapping
from pathlib import Path

from hasys.resources.postgresql.program_directories import find_bin_dir
from hasys.resources.postgresql.sql_session import session_settings
from hasys.resources.postgresql.upgrade.locations import Locations
from hasys.resources.postgresql.upgrade.tools import ToolFailed, Workspace

PORT = 50432
"""The number in the name of the temporary servers' socket. No TCP port is opened."""
MAX_JOBS = 4
NO_SYNC_VERSION = 15
"""The first version whose ``pg_upgrade`` can leave the syncing to its caller."""
STATS_IN_MEMORY_VERSION = 15
"""The first version without ``stats_temp_directory``, which Debian points to a directory of the running server."""
_ISOLATION = {
    "listen_addresses": "",
    "ssl": "off",
    "archive_mode": "off",
    "synchronous_standby_names": "",
    "max_logical_replication_workers": "0",
    "logging_collector": "off",
    "log_destination": "stderr",
    "lc_messages": "C",
    "huge_pages": "off",
    "shared_buffers": "128MB",  # During a rehearsal, the real server needs its memory.
    "wal_log_hints": "on",
}
_PASSED_STEP = re.compile(r"^(?:.* )?ok$", re.M)
_NOISE = re.compile(
    r"(?:A list of|Consult the last)[^/]*/\S*(?: for\s+the probable cause of the failure\.)?"
    r"|\*failure\*|\bfatal$|Failure, exiting",
    re.M,
)
"""The parts of pg_upgrade's output that say nothing, or that refer to its temporary files."""
_SHUTDOWN_ERROR = "administrator command"
"""The end of the error that the other parallel jobs get when pg_upgrade stops its server after a failure."""


def server_settings(work: Workspace, version: int, data: Path, config: Path) -> dict[str, str]:
    """Return the settings that override the user's configuration ``config`` in a temporary server."""
    old = work.context.cluster
    return {
        **{name: value for name, value in session_settings(version).items() if name != "search_path"},
        **_ISOLATION,
        **({"stats_temp_directory": "pg_stat_tmp"} if version < STATS_IN_MEMORY_VERSION else {}),
        "wal_level": "replica" if old.wal_level == "minimal" else old.wal_level,
        "config_file": str(config),
        "data_directory": str(data),
        "hba_file": str(work.directory / "pg_hba.conf"),
        "external_pid_file": str(work.directory / "server.pid"),
    }


def as_options(settings: Mapping[str, str]) -> list[str]:
    return [option for name, value in settings.items() for option in ("-c", f"{name}={value}")]


async def run(work: Workspace, old_data: Path, new: Locations, superuser: str, *, link: bool) -> None:
    """Convert the cleanly stopped instance in ``old_data`` into the empty instance ``new``, without syncing it.

    Raise :class:`ToolFailed` with the explanation of ``pg_upgrade``.
    """
    old = work.context.cluster
    bin_dir = await old.threads.run(find_bin_dir, new.version)
    # If the upgrade fails, the standbys and the archive still need the old instance's WAL.
    old_settings = server_settings(work, old.version, old_data, old.config) | {"wal_keep_size": "100TB"}
    new_settings = server_settings(work, new.version, new.data, new.config_dir / "postgresql.conf")
    args = [f"--old-bindir={old.bin_dir}", f"--old-datadir={old_data}", f"--old-port={PORT}"]
    args += [f"--new-bindir={bin_dir}", f"--new-datadir={new.data}", f"--new-port={PORT}"]
    args += [f"--old-options={shlex.join(as_options(old_settings))}"]
    args += [f"--new-options={shlex.join(as_options(new_settings))}"]
    args += [f"--username={superuser}", f"--socketdir={work.directory}", f"--jobs={min(os.cpu_count() or 1, MAX_JOBS)}"]
    args += [*(["--link"] if link else []), *(["--no-sync"] if new.version >= NO_SYNC_VERSION else [])]
    try:
        await work.run(bin_dir / "pg_upgrade", *args)
    except ToolFailed as error:
        details = await _log_reports(work, new)
        raise ToolFailed("pg_upgrade", work.log, error.output, explain_failure(error.output, details)) from None


def explain_failure(output: str, details: str) -> str:
    """Return the essence of a failed run: the explanation of ``pg_upgrade``, and the objects or errors behind it.

    ``details`` holds its report files and logs. The sentences that refer to these temporary files are left out.
    """
    explanation = _NOISE.sub("", _PASSED_STEP.split(output)[-1])
    reports, _, logs = details.partition("\n==========\n")
    lines = [line for line in logs.splitlines() if re.search(r"\b(ERROR|FATAL|error):", line)]
    errors = [line for line in lines if _SHUTDOWN_ERROR not in line] or lines
    return f"{explanation} {reports.strip() or ' '.join(errors[:2])}"


async def _log_reports(work: Workspace, new: Locations) -> str:
    """Append the reports and the logged errors of ``pg_upgrade`` to our log, and return them."""
    # Versions before 15 write them to the working directory.
    script = """
    files() { find "$1" -maxdepth 1 -name "$3"; [ ! -d "$2" ] || find "$2" -name "$3"; }
    files "$1" "$2" '*.txt' | while read -r file; do head -n 100 "$file"; done
    printf '\\n==========\\n'
    files "$1" "$2" '*.log' | while read -r file; do grep -m 5 -A 3 -E '(ERROR|FATAL|error):' "$file"; done
    true
    """
    return await work.run("/bin/sh", "-c", script, "hasys-reports", work.directory, new.data / "pg_upgrade_output.d")
