"""Read which backups and WAL files a pgBackRest repository contains."""

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from hasys.resources.postgresql.backup.pgbackrest import PgBackRest, PgBackRestFailed, describe_failure
from hasys.resources.postgresql.control_data import parse_lsn

_STATUS_ERROR = 99
"""The status code with which ``pgbackrest info`` reports a repository that it cannot read."""
_ARCHIVED_FILE = re.compile(
    r"([0-9A-F]{8}\.history)|([0-9A-F]{24}(?:\.partial)?)-[0-9a-f]{40}(?:\.(?:gz|bz2|lz4|zst))?"
)
"""A complete file in the archive. The name of a file that is still being written has a further suffix."""


@dataclass(frozen=True, slots=True)
class Archive:
    """The WAL archive of one database cluster in one repository. A major upgrade begins a new archive."""

    repository: int
    """The number of the repository, as in ``repo1-path``."""
    name: str
    """The name of the archive's directory, such as ``15-1``."""
    system_id: str
    version: int


@dataclass(frozen=True, slots=True)
class Backup:
    """A complete backup."""

    label: str
    type: str
    """``full``, ``diff`` or ``incr``."""
    archive: Archive
    started: int
    """The start time in seconds since the epoch."""
    finished: int
    timeline: int
    start_lsn: int
    stop_lsn: int
    """The position up to which a restore must replay WAL before the data is consistent."""
    database_bytes: int
    stored_bytes: int
    """The space that this backup takes in the repository, without the backups that it depends on."""
    has_page_errors: bool = False
    """Whether pgBackRest found pages with a wrong checksum."""


@dataclass(frozen=True, slots=True)
class Stanza:
    """The contents of a stanza."""

    archives: tuple[Archive, ...] = ()
    """The archive that currently accepts WAL in each repository. It is empty if the stanza does not exist."""
    backups: tuple[Backup, ...] = ()
    """All backups, oldest first, including those from before a major upgrade."""
    last_segment: str = ""
    """The last WAL segment of the highest timeline in the current archives."""
    error: str = ""
    """Why a repository is missing from these contents, or "" if none is."""


async def read_stanza(tool: PgBackRest, *, for_restore: bool = False) -> Stanza:
    """Return the contents of the stanza. Raise ``PgBackRestFailed`` if a repository cannot be read.

    Every repository receives all WAL, so ``for_restore`` needs only one that is readable and has a backup.
    """
    return parse_info(await tool.run("info", "--output=json"), for_restore=for_restore)


def parse_info(output: str, *, for_restore: bool = False) -> Stanza:
    """Parse the JSON output of ``pgbackrest info`` for one stanza. Raise ``PgBackRestFailed`` if it shows an error."""
    info: Mapping[str, Any] = next(iter(json.loads(output)), {})
    statuses = (repository["status"] for repository in info.get("repo", ()))
    error = next((describe_failure(status["message"]) for status in statuses if status["code"] == _STATUS_ERROR), "")
    if error and not (for_restore and info.get("backup")):
        raise PgBackRestFailed(error)
    archives = {
        (item["repo-key"], item["id"]): Archive(
            item["repo-key"], f"{item['version']}-{item['id']}", str(item["system-id"]), int(float(item["version"]))
        )
        for item in info.get("db", ())
    }
    current = {repository: archive for (repository, _), archive in sorted(archives.items())}
    # An offline backup has no WAL position, and so is no starting point for a recovery.
    backups = [_parse_backup(item, archives) for item in info.get("backup", ()) if item.get("lsn")]
    names = {archive.name for archive in current.values()}
    last = max((item["max"] or "" for item in info.get("archive", ()) if item["id"] in names), default="")
    return Stanza(tuple(current.values()), tuple(sorted(backups, key=lambda backup: backup.finished)), last, error)


def _parse_backup(item: Mapping[str, Any], archives: Mapping[tuple[int, int], Archive]) -> Backup:
    return Backup(
        label=item["label"],
        type=item["type"],
        archive=archives[item["database"]["repo-key"], item["database"]["id"]],
        started=item["timestamp"]["start"],
        finished=item["timestamp"]["stop"],
        timeline=int(item["archive"]["start"][:8], 16),
        start_lsn=parse_lsn(item["lsn"]["start"]),
        stop_lsn=parse_lsn(item["lsn"]["stop"]),
        database_bytes=item["info"]["size"],
        stored_bytes=item["info"]["repository"]["delta"],
        has_page_errors=bool(item.get("error")),
    )


async def list_archived_files(tool: PgBackRest, archive: Archive, names: Iterable[str]) -> set[str]:
    """Return the archive's timeline history files, and those of the WAL files ``names`` that it contains.

    Raise ``PgBackRestFailed`` on failure.
    """
    wanted, root = set(names), f"archive/{tool.spec.stanza}/{archive.name}"
    entries = (await tool.run("repo-ls", f"--repo={archive.repository}", root)).split()
    found = _wal_names(entries)
    for directory in sorted({name[:16] for name in wanted}.intersection(entries)):
        listing = await tool.run("repo-ls", f"--repo={archive.repository}", f"{root}/{directory}")
        found |= _wal_names(listing.split()) & wanted
    return found


def _wal_names(entries: Iterable[str]) -> set[str]:
    return {match[1] or match[2] for match in map(_ARCHIVED_FILE.fullmatch, entries) if match}
