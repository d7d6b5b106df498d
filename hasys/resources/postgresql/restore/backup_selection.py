"""Choose the backup from which a recovery starts. The module does no I/O."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.resources.postgresql.backup.repository import Backup
from hasys.resources.postgresql.control_data import parse_lsn


def find_candidates(backups: Sequence[Backup], target: RecoveryTarget, version: int) -> list[Backup]:
    """Return the backups of one database cluster that precede the target, oldest first. Raise ``Refused`` if none does.

    A stanza holds several clusters after a major upgrade. The newest backup before the target decides among them.
    """
    if not backups:
        raise Refused(msg("postgresql_restore.no_backup", "the repository has no backup of this database"))
    if target.backup and not (backups := [backup for backup in backups if backup.label == target.backup]):
        raise Refused(
            msg("postgresql_restore.unknown_backup", "the repository has no backup {label}", label=target.backup)
        )
    earlier = [backup for backup in backups if _precedes(backup, target)]
    if not earlier:
        raise Refused(
            msg(
                "postgresql_restore.target_too_early",
                "cannot restore to {target}: backup {label} ended later, at {time}; choose a later target",
                target=target.describe(),
                label=backups[0].label,
                time=datetime.fromtimestamp(backups[0].finished + 1, UTC).isoformat(),
            )
        )
    matching = [backup for backup in earlier if backup.archive.version == version]
    if not matching or (target.time and matching[-1] is not earlier[-1]):
        raise Refused(
            msg(
                "postgresql_restore.other_version",
                "backup {label} needs PostgreSQL {backup_version}, but the group runs PostgreSQL {version}; restore "
                "it into a group of that version",
                label=earlier[-1].label,
                backup_version=earlier[-1].archive.version,
                version=version,
            )
        )
    return [backup for backup in matching if backup.archive.system_id == matching[-1].archive.system_id]


def choose_backup(candidates: Sequence[Backup], timeline: int, forks: Mapping[int, int], end: int | None) -> Backup:
    """Return the newest backup in the history of ``timeline``, up to position ``end``. Raise ``Refused`` if none is."""
    ends = {**forks, timeline: end}
    for backup in reversed(candidates):
        if backup.timeline in ends and ((limit := ends[backup.timeline]) is None or backup.stop_lsn <= limit):
            return backup
    raise Refused(
        msg(
            "postgresql_restore.no_backup_on_timeline",
            "no suitable backup is in the history of timeline {timeline}; backup {label} is on timeline {other}",
            timeline=timeline,
            label=candidates[-1].label,
            other=candidates[-1].timeline,
        )
    )


def _precedes(backup: Backup, target: RecoveryTarget) -> bool:
    if target.time:  # pgBackRest rounds the end of a backup down to a whole second.
        return backup.finished + 1 <= datetime.fromisoformat(target.time).timestamp()
    return not target.lsn or backup.stop_lsn <= parse_lsn(target.lsn)
