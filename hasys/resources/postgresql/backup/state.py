"""The backup state of one replica: what it reports, what it knows of the other replicas, and who waits for a backup."""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import anyio

from hasys.api.schema.prose_fields import set_prose
from hasys.model.coded_messages import join_texts, msg
from hasys.resources.postgresql.replica_details import ReplicaDetails
from hasys.v1 import objects_pb2 as pb

MAX_SKIPPED_TIMELINES = 1000
"""The most timelines that a promotion skips to avoid those in the archive. It writes a file for each."""
_PART = "backup"


@dataclass(slots=True)
class BackupRequest:
    """The progress of one ``hasys postgresql backup run``."""

    type: str
    ended: anyio.Event = field(default_factory=anyio.Event)
    label: str = ""
    """The label of the backup, if it succeeded."""
    error: str = ""


class BackupState:
    """The state that outlives the roles of a replica."""

    def __init__(self, details: ReplicaDetails) -> None:
        self.get_reports: Callable[[], Mapping[str, pb.CopyStatus]] = dict
        """Return the status of each replica as the store has it."""
        self.get_address: Callable[[], str] = str
        """Return the address at which the other nodes reach this one."""
        self.node = self.resource_uid = ""
        self.withheld_stanza = ""
        """The stanza of another database to which the user's own ``archive_command`` would write, if it ran."""
        self.report = pb.PostgreSQLBackupStatus()
        """The report of this replica. Call :meth:`publish` after changing it."""
        self.requests: list[BackupRequest] | None = None
        """The backups that administrators have requested, or None unless this replica is the primary."""
        self._details = details
        self._warnings: dict[str, str] = {}

    def attach(
        self, node: str, get_reports: Callable[[], Mapping[str, pb.CopyStatus]], get_address: Callable[[], str]
    ) -> None:
        """Connect the state to the agent, and take over what this node has last reported about the stanza."""
        self.node, self.get_reports, self.get_address = node, get_reports, get_address
        previous = get_reports().get(node, pb.CopyStatus()).postgresql.backup
        self.report = pb.PostgreSQLBackupStatus(
            location=previous.location,
            system=previous.system,
            highest_timeline=previous.highest_timeline,
            repository_unusable=previous.repository_unusable,
        )
        self.publish()

    def reset(self, spec: pb.PostgreSQLBackup | None) -> None:
        """Remove everything from the report that depends on the role or on another repository than that of ``spec``."""
        location = location_of(spec) if spec is not None else ""
        kept = self.report if self.report.location == location else pb.PostgreSQLBackupStatus()
        self.report = pb.PostgreSQLBackupStatus(
            location=location,
            system=kept.system,
            highest_timeline=kept.highest_timeline,
            repository_unusable=self.report.repository_unusable,
        )
        self._warnings = {}
        self.publish()
        if spec is None:
            self.fail_requests()

    def fail_requests(self) -> None:
        """End the requests for a backup, because this replica no longer takes backups."""
        while self.requests:
            request = self.requests.pop()
            request.error = msg(
                "postgresql_backup.interrupted",
                "the backup was interrupted, because the primary stopped or moved, or its spec changed",
            )
            request.ended.set()

    def known_systems(self) -> set[str]:
        """Return the system identifiers under which the replicas of this database have used the stanza."""
        return {report.system for report in self._stanza_reports() if report.system}

    def has_used_stanza(self, spec: pb.PostgreSQLBackup) -> bool:
        """Return whether a replica of this database reports that it writes to the stanza that ``spec`` names."""
        return any(report.system for report in self._stanza_reports(location_of(spec)))

    def highest_used_timeline(self, own: int) -> int:
        """Return the timeline that a promotion must exceed, given the highest one that this replica has."""
        archived = (report.highest_timeline for report in self._stanza_reports())
        return max([own, *(timeline for timeline in archived if timeline <= own + MAX_SKIPPED_TIMELINES)])

    def _stanza_reports(self, location: str = "") -> list[pb.PostgreSQLBackupStatus]:
        reports = [self.report, *(status.postgresql.backup for status in self.get_reports().values())]
        return [report for report in reports if report.location == (location or self.report.location)]

    def set_warning(self, topic: str, text: str) -> bool:
        """Set or clear the warning about one topic. Return whether it appeared or disappeared."""
        had_warning = bool(self._warnings.get(topic))
        self._warnings[topic] = text
        self.publish()
        return had_warning != bool(text)

    def publish(self) -> None:
        """Send the report to the store if it has changed."""
        set_prose(self.report, warning=join_texts("; ", dict.fromkeys(filter(None, self._warnings.values()))))
        self._details.set(_PART, pb.PostgreSQLReplica(backup=self.report if self.report.location else None))


def backup_spec(spec: pb.PostgreSQLSpec) -> pb.PostgreSQLBackup | None:
    """Return a copy of ``spec.backup``, or None if it is absent."""
    return pb.PostgreSQLBackup.FromString(spec.backup.SerializeToString()) if spec.HasField("backup") else None


def location_of(spec: pb.PostgreSQLBackup) -> str:
    """Return a short key for the stanza and the repository that ``spec`` names."""
    return hashlib.sha256(f"{spec.stanza}\0{spec.repository}\0{spec.config}".encode()).hexdigest()[:12]
