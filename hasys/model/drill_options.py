"""The options of a drill that inspects data, as opposed to one that tests a failover or the latest backup."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime

from hasys.model.errors import Refused

MAX_LIMIT_SECONDS = 3600
MAX_KEEP_SECONDS = 7 * 86_400
SNAPSHOT_ID = re.compile(r"[0-9a-fA-F]{4,64}")
BACKUP_NAME = re.compile(rf"{SNAPSHOT_ID.pattern}|[0-9]{{8}}-[0-9]{{6}}F(_[0-9]{{8}}-[0-9]{{6}}[DI])?")
"""The ID of a restic snapshot, or the label of a pgBackRest backup."""


@dataclass(frozen=True, slots=True)
class DrillOptions:
    """Creating invalid options raises ``ValueError``."""

    limit_seconds: int = MAX_LIMIT_SECONDS
    from_backup: bool = False
    time: float | None = None
    backup: str = ""
    keep_seconds: int = 0

    def __post_init__(self) -> None:
        if not (0 < self.limit_seconds <= MAX_LIMIT_SECONDS and 0 <= self.keep_seconds <= MAX_KEEP_SECONDS):
            raise ValueError("a duration is out of range")
        if self.backup and not BACKUP_NAME.fullmatch(self.backup):
            raise ValueError("invalid name of a backup")
        if (self.backup or self.time is not None) and not self.from_backup:
            raise ValueError("only a drill from a backup has a time")

    def to_words(self) -> list[str]:
        return [
            f"--limit={self.limit_seconds}s",
            *["--from-backup"] * self.from_backup,
            *([] if self.time is None else [f"--time={datetime.fromtimestamp(self.time, UTC).isoformat()}"]),
            *[f"--backup={self.backup}"] * bool(self.backup),
            *[f"--for={self.keep_seconds}s"] * bool(self.keep_seconds),
        ]

    @classmethod
    def from_words(cls, *words: str) -> DrillOptions:
        values = {word.partition("=")[0]: word.partition("=")[2] for word in words}
        return cls(
            int(values.get("--limit", "").removesuffix("s")),
            "--from-backup" in values,
            datetime.fromisoformat(values["--time"]).timestamp() if "--time" in values else None,
            values.get("--backup", ""),
            int(values.get("--for", "0").removesuffix("s")),
        )


class DrillInconclusive(Refused):
    """A drill started but ended for a reason that says nothing about the group."""
