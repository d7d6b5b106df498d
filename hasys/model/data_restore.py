"""The records of ``hasys data restore``. Nodes store and exchange them as JSON, so their names must not change."""

from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

WAIT_SECONDS = 30.0
"""The time after which the agent answers a request although the work continues. The client then repeats it."""

BEGUN = "Begun"
"""No file has been changed yet."""
CHANGING = "Changing"
"""The previous data is safe, and the files may be mixed."""
INSTALLING = "Installing"
"""The files are restored, and the group's PostgreSQL database has yet to start with its restored data."""
DONE, ABANDONED = "Done", "Abandoned"
ACCEPTED = "Accepted"
"""An administrator has given up an unfinished restore, and wants the service to start on the data as it is."""


@dataclass(frozen=True, slots=True)
class Source:
    """A state of a group's directories: a copy in one node's quarantine, or else a backup."""

    time: float = 0.0
    """The time of the data, in seconds since the epoch. It is 0 for previous data that has not been kept yet."""
    backup: str = ""
    """The ID of the snapshot. Together with ``copy``, it is one that was taken shortly before."""
    until: float = 0.0
    """The time to which MariaDB's binary logs are replayed, or 0."""
    node: str = ""
    copy: str = ""
    """The ID of the restore that has kept the copy on ``node``."""

    def describe(self, zone: tzinfo | None = UTC) -> str:
        """Describe the source. None stands for the time zone of this machine."""
        time = describe_time(self.time, zone)
        if self.copy:
            return msg("data_restore.kept_copy", t"the data of {time}, kept on {self.node}")
        return msg("data_restore.backup", "backup {id} of {time}", id=self.backup[:8], time=time)


@dataclass(frozen=True, slots=True)
class Marker:
    """A restore in place. While it runs, this record is replicated with the root of each directory."""

    id: str
    node: str
    """The node on which the restore was prepared."""
    source: Source
    previous: Source = Source()
    """The state to which an undo returns."""
    database: str = ""
    """The PostgreSQL resource that ``node`` restores together with the files, if any."""
    database_time: str = ""
    phase: str = BEGUN
    sequence: int = 0
    """Orders the markers that an interruption has left on the directories of a group."""
    changed: tuple[int, ...] = ()
    """The checksums of the paths whose files may be mixed. The paths might not fit into an extended attribute."""
    owner: str = ""
    """Identifies the group, because the marker can outlive it or be copied with the files."""
    can_undo: bool = True
    """False if ``previous`` is only what a new server had in these places, which is usually nothing."""

    @property
    def is_unfinished(self) -> bool:
        """Whether the service must not start. That includes the phases of later versions."""
        return self.phase not in (BEGUN, DONE, ABANDONED, ACCEPTED)

    @property
    def has_changed_files(self) -> bool:
        return self.phase not in (BEGUN, ABANDONED, ACCEPTED)


@dataclass(frozen=True, slots=True)
class Stamp:
    """What the root of each directory keeps after a restore, because the rest of it reaches a node by other ways."""

    restore: str = ""
    """The ID of the last restore that has replaced the files."""
    scope: str = ""
    """Identifies the database and the directories that were last restored together."""
    timeline: int = 0
    """The highest timeline that had been allocated before that. The restored database continues on a higher one."""
    needs_database: bool = False
    """False once an administrator has restored the database alone, or has accepted it as it is."""


@dataclass(frozen=True, slots=True)
class DatabaseStamp:
    """The counterpart of :class:`Stamp` in PostgreSQL's data directory."""

    restore: str = ""
    scope: str = ""
    timeline: int = 0


@dataclass(frozen=True, slots=True)
class SoftwareRequest:
    """The settings and programs that one node restores together with the data."""

    restore: str
    backup: str
    skipped: tuple[str, ...] = ()
    config_files: tuple[str, ...] = ()
    until: float = 0.0
    """The time on the node's clock after which a change is no longer the damage that the restore undoes."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What a node knows of the restores of a group."""

    last: Marker | None = None
    """The last restore that has changed files on this node."""
    problem: str = ""
    """Why the last attempt has failed."""
    copies: tuple[str, ...] = ()
    """The restores whose previous data is still in this node's quarantine."""
    awaits_software: bool = False
    """Whether the node has yet to restore the settings and programs of an earlier restore."""

    def has_finished(self, restore_id: str) -> bool:
        return self.last is not None and (self.last.id, self.last.phase) == (restore_id, DONE)


@dataclass(frozen=True, slots=True)
class Progress:
    """The reply to a request whose work continues."""

    percent: int


@dataclass(frozen=True, slots=True)
class Prepared:
    """The data is ready beside the running service."""

    can_keep: bool
    """Whether the node has room for a copy of the present data."""
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RestoredFiles:
    """The result of a restore of single files, or of a copy."""

    restored: int = 0
    quarantined: int = 0
    """The number of present versions that went to the quarantine."""
    notes: tuple[str, ...] = ()


def describe_time(time: float, zone: tzinfo | None = None) -> str:
    """Return a time as a plan shows it, by default in the time zone of this machine."""
    return f"{datetime.fromtimestamp(time, UTC).astimezone(zone):%Y-%m-%d %H:%M:%S %Z}"


def describe_way_out(group: str, problem: object) -> str:
    """Return the error of a restore that has begun to replace files and cannot continue."""
    return msg(
        "data_restore.unfinished",
        "{group} does not start, because its restore is unfinished: {problem}; hasys keeps trying; to restore another "
        "backup instead, run 'hasys data restore {group}'",
        group=group,
        problem=problem,
    )


def software_pending_message(group: str, node: str, error: object) -> str:
    return msg(
        "software_restore.pending",
        t"{node} has not restored its settings and programs yet: {error}; it keeps trying, and does not start {group} "
        t"on the restored data before that",
    )


def partly_restored_message(group: str) -> str:
    """Return why the group's data must stay under the control of hasys."""
    return msg(
        "data_restore.partly_restored",
        t"a restore of {group} is unfinished; let it finish (see 'hasys status {group}'), or keep the partly restored "
        t"data with 'hasys data restore {group} --cancel --accept-loss'",
    )


def describe_activity(phase: str, percent: int) -> str:
    """Describe the phase Fetching, Keeping or Replacing of a ``RestoreStatus``."""
    if phase == "Fetching":
        return msg("data_restore.fetching", t"fetching the backup: {percent} %")
    if phase == "Keeping":
        return msg("data_restore.keeping", t"copying the present data to the quarantine: {percent} %")
    return msg("data_restore.replacing", t"restoring the files: {percent} %")


def interrupted_message() -> str:
    return msg("data_restore.interrupted", "the restore was interrupted; check the data, and repeat it if necessary")


def too_late_error(group: str) -> Refused:
    return Refused(
        msg(
            "data_restore.too_late",
            t"the restore of {group} has begun; let the group start, which finishes it, and then run "
            t"'hasys data restore {group} --undo'; if no backup is left, '--cancel --accept-loss' starts it on partly "
            t"restored data",
        )
    )


def no_backups_error(group: str) -> Refused:
    return Refused(
        msg(
            "data_restore.no_backups",
            t"{group} has no backup repository; name it with 'hasys data backup {group} --repository REPOSITORY'",
        )
    )


def no_common_directory_error(group: str) -> Refused:
    return Refused(
        msg(
            "data_restore.no_common_directory",
            t"this backup has none of the directories of {group}; copy its files elsewhere with --save-to",
        )
    )


def not_mounted_error(group: str, node: str) -> Refused:
    return Refused(
        msg(
            "data_restore.not_mounted",
            t"{group} is not running on {node}; start it, restore the whole group, or use --save-to",
        )
    )
