"""The request and the result of ``hasys postgresql restore``, which the CLI and the agent exchange as JSON."""

from dataclasses import dataclass, field

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

WAIT_SECONDS = 300.0
"""The time after which the agent answers a request although the step continues. The client then repeats it."""
COPY_TIMELINE_JUMP = 100
"""The number of timelines that a restored copy leaves to its original, which may still be running."""


@dataclass(frozen=True, slots=True)
class RecoveryTarget:
    """The point to which a database is restored.

    At most one of the first three fields is set. Without any, the target is the end of the WAL.
    """

    time: str = ""
    """An ISO 8601 time with a UTC offset. Commits at this time are included."""
    lsn: str = ""
    """A WAL position such as ``0/3000060``. The record that begins there is not included."""
    name: str = ""
    """The name of a restore point."""
    backup: str = ""
    """The label of the backup to start from, or "" for the newest one that leads to the target."""
    timeline: int = 0
    """The timeline to follow, or 0 for the one that was current at the target."""
    entry: str = field(default="", metadata={"omit_empty": True})
    """The quarantine entry that is restored instead of a backup. ``time`` is then that of its last commit."""

    @property
    def is_latest(self) -> bool:
        """Whether the target is the end of the WAL."""
        return not (self.time or self.lsn or self.name)

    def describe(self) -> str:
        """Return the target as a phrase."""
        if self.name:
            return msg("postgresql_restore.target_name", t"restore point {self.name}")
        if self.lsn:
            return msg("postgresql_restore.target_lsn", t"LSN {self.lsn}")
        return self.time or msg("postgresql_restore.target_latest", "the end of the WAL")


@dataclass(frozen=True, slots=True)
class RecoveryResult:
    """What a finished recovery contains."""

    backup: str
    system_id: str
    timeline: int
    lsn: str
    """The position at which the recovery ended."""
    last_commit: str = ""
    """The time of the last replayed commit in ISO 8601 format, or "" if none followed the backup."""
    is_complete: bool = True
    """Whether it is certain that no commit before the target is missing."""
    highest_timeline: int = 0
    """The highest timeline number that the archive uses."""
    archive_error: str = ""
    """Why WAL that exists only on the restoring node could not be archived, or "" if nothing failed."""
    is_copy: bool = False
    """Whether the backup belongs to another group, whose stanza this one must only read."""
    repository_error: str = field(default="", metadata={"omit_empty": True})
    """Why one of several repositories was left out, or "" if all could be read."""


def became_incomplete_error(node: str) -> Refused:
    return Refused(
        msg(
            "postgresql_restore.became_incomplete",
            t"{node} no longer has the WAL of every commit, because its replica fell behind or is damaged; "
            t"repeat the restore",
        )
    )


def describe_skipped_repository(error: str) -> str:
    return msg(
        "postgresql_restore.repository_skipped", t"one of the repositories cannot be read and was left out ({error})"
    )
