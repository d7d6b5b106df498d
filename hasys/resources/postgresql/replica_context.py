"""The state and components that the primary and standby roles of a replica share."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property

from hasys.model.database_replica_record import ReplicaRecord
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.backup.ownership import StanzaOwnership
from hasys.resources.postgresql.backup.state import BackupState
from hasys.resources.postgresql.configuration.sharing import ConfigSharing
from hasys.resources.postgresql.hung_disk_probe import WriteProbe
from hasys.resources.postgresql.interfaces import ReplicaState, ReplicaStatus
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.planned_restart import PlannedRestarter
from hasys.resources.postgresql.quarantine_writer import QuarantineWriter
from hasys.resources.postgresql.replica_details import ReplicaDetails
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.settings import ManagedConfig
from hasys.resources.postgresql.slots.files import StagedSlots
from hasys.v1 import objects_pb2 as pb


@dataclass
class ReplicaContext:
    """The components and status of one replica on this node."""

    cluster: PostgresCluster
    node: str
    password: str
    server: PostgresServer
    settings: ManagedConfig
    write_probe: WriteProbe
    quarantine_writer: QuarantineWriter
    on_change: Callable[[], None]
    record_event: Callable[[str, str], None]
    """Record an event, given its reason and a one-line cause."""
    get_spec: Callable[[], pb.PostgreSQLSpec] = pb.PostgreSQLSpec
    """Return the latest spec that this node knows."""
    get_virtual_ips: Callable[[], Sequence[str]] = tuple
    """Return the virtual IPs at which clients expect this server while it is the primary."""
    get_peer_report: Callable[[str], pb.CopyStatus | None] = lambda node: None
    """Return what another node has reported about its replica, or None if no newer report can arrive."""
    is_peer_ready: Callable[[str], bool] = lambda node: False
    """Return whether the agent on another node is working."""
    status: ReplicaStatus = field(default_factory=ReplicaStatus)
    details: ReplicaDetails = field(default_factory=ReplicaDetails)
    staged_slots: StagedSlots = field(default_factory=StagedSlots)
    wal_obstacle: str = ""
    """Why the full WAL disk could not be freed before the last start as the primary."""

    @cached_property
    def backups(self) -> BackupState:
        return BackupState(self.details)

    @cached_property
    def stanza_ownership(self) -> StanzaOwnership:
        return StanzaOwnership(self.cluster, self.password, self.backups)

    @cached_property
    def restarter(self) -> PlannedRestarter:
        return PlannedRestarter(self)

    @cached_property
    def config_sharing(self) -> ConfigSharing:
        return ConfigSharing(self)

    async def rely_on_slots(self, *, enabled: bool) -> None:
        """Choose whether only slots retain old WAL on this server. See ``wal_retention.default_settings``."""
        with suppress(OSError):  # The periodic refresh of the settings tries again.
            if await self.cluster.threads.run(lambda: self.settings.rely_on_slots(enabled=enabled)):
                self.server.reload()

    async def check_data_is_complete(self, record: ReplicaRecord) -> None:
        """Report whether an interrupted clone or rewind rules out a promotion, so that no command advises one."""
        is_incomplete = await self.cluster.threads.run(control_data.is_data_incomplete, self.cluster, record, self.node)
        self.report_incomplete_data(is_incomplete)

    def report_incomplete_data(self, is_incomplete: bool) -> None:
        self.details.set("incomplete", pb.PostgreSQLReplica(incomplete=is_incomplete))

    def set_state(self, state: ReplicaState, message: str = "", **fields: object) -> None:
        """Update the status, and call ``on_change`` if a reported field has changed.

        Fields that are not given keep their values. A change of state resets them, except for the timeline and the
        position.
        """
        previous = self.status
        base = (
            previous
            if previous.state is state
            else ReplicaStatus(timeline=previous.timeline, position=previous.position)
        )
        self.status = base.with_(state=state, message=message, **fields)
        if _reported_fields(previous) != _reported_fields(self.status):
            self.on_change()


def _reported_fields(status: ReplicaStatus) -> tuple[object, ...]:
    return status.state, status.message, status.timeline, status.sync_standby, status.commits_waiting_since
