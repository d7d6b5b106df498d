"""Read the timelines and the list of WAL segments from a pgBackRest repository."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.backup.pgbackrest import PgBackRest
from hasys.resources.postgresql.backup.repository import Archive, Backup
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.restore.wal_inventory import history_name, with_ancestors
from hasys.util import commands

LIST_TIMEOUT_SECONDS = 1800.0
"""The timeout for listing an archive, which may hold millions of files in an object store."""
MAX_DUMPED_RECORDS = 10_000
"""The number of WAL records in which the start time of a timeline is sought."""
_HISTORY = re.compile(r"^([0-9A-F]{8})\.history$", re.MULTILINE)
_SEGMENT = re.compile(r"/([0-9A-F]{24})-([0-9a-f]{40})(?:\.(?:gz|bz2|lz4|zst))?$", re.MULTILINE)
_TABLESPACE = re.compile(r"^ +.+ \(\d+\) => (/.*)$", re.MULTILINE)
_RECORD_TIME = re.compile(r"desc: (?:COMMIT|ABORT|END_OF_RECOVERY)\D.*?(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+) UTC")


@dataclass(slots=True)
class ArchiveListing:
    """The WAL that the repositories hold for one database cluster."""

    histories: dict[int, Mapping[int, int]] = field(default_factory=lambda: {1: {}})
    """For each timeline that was really used, the position at which each of its ancestors ended."""
    history_files: set[int] = field(default_factory=set)
    """The timelines that have a history file, which may be a placeholder."""
    segments: dict[str, str] = field(default_factory=dict)
    """The SHA-1 checksum of each segment, by its name."""


async def list_archives(tool: PgBackRest, archives: Iterable[Archive]) -> ArchiveListing:
    """List the archives of one database cluster. Raise ``PgBackRestFailed`` on failure."""
    listing = ArchiveListing()
    for archive in archives:
        repository, root = f"--repo={archive.repository}", f"archive/{tool.spec.stanza}/{archive.name}"
        names = await tool.run("repo-ls", repository, "--recurse", root, timeout=LIST_TIMEOUT_SECONDS)
        listing.segments.update(_SEGMENT.findall(names))
        timelines = {int(number, 16) for number in _HISTORY.findall(names)}
        listing.history_files |= timelines
        with_wal = {int(name[:8], 16) for name in listing.segments}
        for timeline in sorted(timelines, reverse=True):
            if timeline not in with_wal and timeline < max(listing.histories):
                continue  # It leads nowhere. After a jump in the numbers, there are many such placeholders.
            if timeline not in listing.histories:  # The history of a descendant includes this one.
                text = await tool.run("repo-get", repository, f"{root}/{history_name(timeline)}")
                if control_data.PLACEHOLDER_REASON not in text:
                    listing.histories |= with_ancestors(timeline, control_data.parse_history(text))
    return listing


async def list_tablespaces(tool: PgBackRest, backup: Backup) -> list[Path]:
    """Return the tablespace locations of a backup. Older versions of pgBackRest show them only as text."""
    output = await tool.run("info", f"--repo={backup.archive.repository}", f"--set={backup.label}")
    return [Path(location) for location in _TABLESPACE.findall(output.partition("tablespaces:")[2])]


def read_first_time(cluster: PostgresCluster, segments: Sequence[Path], start: int) -> datetime | None:
    """Return the first time that the WAL records after position ``start``, or None if that is unknown.

    A promotion writes a record with its time at the start of the new timeline. The call blocks.
    """
    argv = [*cluster.command("pg_waldump"), "-n", str(MAX_DUMPED_RECORDS), "-s", control_data.format_lsn(start)]
    argv += [str(segments[0]), str(segments[-1])]
    try:
        result = commands.run(
            argv, timeout=commands.UNTIL_STALLED, check=False, environment={"LC_ALL": "C", "TZ": "UTC"}
        )
    except FileNotFoundError:  # Red Hat ships pg_waldump in postgresql-contrib.
        return None
    match = _RECORD_TIME.search(result.stdout)
    return datetime.fromisoformat(match[1]).replace(tzinfo=UTC) if match else None


def read_last_time(cluster: PostgresCluster, segment: Path) -> datetime | None:
    """Return the time at which the last transaction in a segment ended, or None if that is unknown. The call blocks."""
    argv = [*cluster.command("pg_waldump"), "-r", "Transaction", str(segment)]
    try:
        with commands.Process(argv, timeout=commands.UNTIL_STALLED, environment={"LC_ALL": "C", "TZ": "UTC"}) as dump:
            latest = max((match[1] for match in map(_RECORD_TIME.search, dump.lines()) if match), default="")
    except FileNotFoundError, commands.CommandError:
        return None
    return datetime.fromisoformat(latest).replace(tzinfo=UTC) if latest else None
