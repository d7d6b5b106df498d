"""Validate the backup settings of a PostgreSQL resource."""

from __future__ import annotations

import re
from collections.abc import Iterator

from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

_STANZA = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
_TIME_OF_DAY = re.compile(r"([01][0-9]|2[0-3]):[0-5][0-9]")
_PLAIN_PATH = re.compile(r"(/[^/\x00-\x1f\x7f]+)+")
"""A path that pgBackRest accepts, and that fits on one line of PostgreSQL's configuration."""
MIN_INTERVAL_SECONDS = 60


def check_backup_spec(spec: pb.PostgreSQLSpec) -> Iterator[tuple[str, str]]:
    """Yield the path of each invalid field of ``spec.backup``, and what is wrong with it."""
    backup = spec.backup
    if backup.stanza and not _STANZA.fullmatch(backup.stanza):
        yield (
            "spec.backup.stanza",
            msg("postgresql_backup.invalid_stanza", "is not a valid stanza: use letters, digits, '.', '_' and '-'"),
        )
    if backup.start_at and not _TIME_OF_DAY.fullmatch(backup.start_at):
        yield (
            "spec.backup.startAt",
            msg("postgresql_backup.invalid_time", "is not a time of day: use HH:MM in quotes, such as '02:00'"),
        )
    for name, path in (("repository", backup.repository), ("config", backup.config)):
        if path.startswith("/") and not _PLAIN_PATH.fullmatch(path):
            yield (
                f"spec.backup.{name}",
                msg("postgresql_backup.invalid_path", "must not end with '/' or contain '//' or control characters"),
            )
    for name, interval in (("fullEvery", backup.full_every), ("differentialEvery", backup.differential_every)):
        if interval.ToNanoseconds() > 0 and interval.seconds < MIN_INTERVAL_SECONDS:
            yield f"spec.backup.{name}", msg("postgresql_backup.interval_too_short", "must be 0s or at least 1m")
