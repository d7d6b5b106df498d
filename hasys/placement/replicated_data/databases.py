"""The adapters of PostgreSQL databases and DRBD volumes, which both have a ``ReplicaRecord``."""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, DatabaseReplica, Group
from hasys.model.coded_messages import concat
from hasys.model.data_holders import DataHolders, of_replica_record
from hasys.model.database_replica_record import UNKNOWN_SYSTEM, ReplicaRecord
from hasys.model.drbd_status import explain_missed_writes
from hasys.model.placement_records import RECOVERY_JUMP, GroupRecord, ResourceState
from hasys.model.two_node_replica_record import OVERRIDE_TIMELINE_JUMP, take_from_lost_owner
from hasys.placement import database_eligibility
from hasys.placement.replicated_data.base import NewGeneration, ReplicatedData
from hasys.placement.unseen_writes import explain_unseen_writes

TIMELINE_JUMP = 100
"""How far a timeline number jumps ahead. It is small, because each timeline is a small file next to the WAL."""
_NO_RECORD, _NO_REPORT = ReplicaRecord(), DatabaseReplica()


class _RecordedReplicas:
    """A mixin with what the adapters of databases and volumes have in common."""

    group: Group
    name: str

    @property
    def _stored(self) -> ReplicaRecord:
        return self.group.record.copies.get(self.name, _NO_RECORD)

    def _put(self, record: GroupRecord, entry: ReplicaRecord) -> GroupRecord:
        return record if entry is self._stored else replace(record, copies={**record.copies, self.name: entry})

    def _report(self, node: str) -> DatabaseReplica:
        return self.group.replicas.get(self.name, {}).get(node, _NO_REPORT)

    def _read_holders(self) -> DataHolders:
        return of_replica_record(self._stored, is_orphaned=self.name in self.group.forgotten)

    def is_usable(self, node: str) -> bool:
        return self._report(node).state not in database_eligibility.UNUSABLE_STATES

    def explain_loss(self, node: str, view: ClusterView) -> str:
        return database_eligibility.explain_replica(node, self.name, self.group, view, allow_loss=False)

    def find_obstacle(self, node: str, view: ClusterView) -> str:
        reason = database_eligibility.explain_replica(node, self.name, self.group, view, allow_loss=True)
        report = self._report(node)
        return (
            concat(reason, "; ", report.message) if reason and report.state == "Broken" and report.message else reason
        )

    def explain_unprepared(self, node: str, view: ClusterView) -> str:
        return "" if self._read_holders().is_in_sync(node) else self.group.outdated_data_reason(node)

    def forced_to(self, record: GroupRecord, node: str, view: ClusterView) -> GroupRecord:
        if not self.explain_loss(node, view):
            return record
        entry = self._stored
        if explain_unseen_writes(entry.owner, node, view):
            entry = take_from_lost_owner(entry)
        return self._put(record, entry.without_standbys().force_primary(node))

    def _advance(self, record: GroupRecord, generation: NewGeneration, source: str, system: str) -> GroupRecord:
        entry, steps = self._stored, generation.steps
        if entry is _NO_RECORD and not system:
            return record
        if not generation.keeps_records:  # Another replica may have taken over since.
            entry = replace(entry.without_standbys(), primary="", system=system)
        entry = replace(
            entry, number=entry.number + steps * TIMELINE_JUMP, generation=entry.generation + steps * RECOVERY_JUMP
        )
        return self._put(record, entry.force_primary(source) if source else entry)

    def without_peer(self, record: GroupRecord, survivor: str, *, is_at_risk: bool) -> GroupRecord:
        entry = self._stored
        if not entry.system:
            return record
        if entry.primary != survivor:
            entry = replace(entry.force_primary(survivor), primary=survivor, line=0)
        return self._put(record, replace(entry.without_standbys(), generation=self._stored.generation + 1))

    def ahead_of_absent_nodes(self, record: GroupRecord, rank: int, *, is_running: bool) -> GroupRecord:
        entry = record.copies[self.name]
        jump = 0 if is_running else OVERRIDE_TIMELINE_JUMP + (1 + rank) * TIMELINE_JUMP
        return self._put(
            record, replace(entry, number=entry.number + jump, generation=entry.generation + RECOVERY_JUMP)
        )


class Database(_RecordedReplicas, ReplicatedData):
    """A PostgreSQL database."""

    @staticmethod
    def list_names(group: Group) -> list[str]:
        return sorted({*group.record.copies, *group.replicas} - group.volumes)

    @property
    def is_deleted(self) -> bool:
        return self.name in self.group.forgotten

    def has_caught_up(self, node: str, *, is_remote: bool) -> bool:
        entry, state = self._stored, self._report(node).state
        if state == "Following":  # A database has at most one standby in state InStep, and a remote site has none.
            return is_remote or node in entry.standbys or entry.partner in set(self.group.nodes_by_priority) - {node}
        # The last report of a reinstalled node can be that of the old machine, which the record no longer names.
        return state in ("InStep", "Primary") and node in self.current_nodes

    def has_reported(self, node: str) -> bool:
        return not self.is_undecided or self._report(node) is not _NO_REPORT

    def rank_replica(self, node: str) -> tuple[int, ...] | None:
        if not self.is_undecided:
            return ()
        history = database_eligibility.usable_histories(self.group, self.name).get(node)
        return None if history is None else (history.timeline, history.was_primary)

    def prepared_for(self, record: GroupRecord, node: str, view: ClusterView) -> GroupRecord:
        is_streaming = self._report(node).state in ("Following", "InStep")
        if self.is_in_sync(node) or not is_streaming or not database_eligibility.can_prepare(self.group, view):
            return record
        return self._put(record, replace(self._stored.without_standbys(), partner=node))

    def in_new_generation(self, record: GroupRecord, generation: NewGeneration, source: str) -> GroupRecord:
        system = self._stored.system
        if generation.is_restore and not self.is_deleted:
            system = system or UNKNOWN_SYSTEM  # It may have run since the backup, so not just any replica may start.
        return self._advance(record, generation, source, system)

    def without_peer(self, record: GroupRecord, survivor: str, *, is_at_risk: bool) -> GroupRecord:
        record = super().without_peer(record, survivor, is_at_risk=is_at_risk)
        if self.is_deleted or (entry := record.copies.get(self.name)) is None:
            return record
        jump = OVERRIDE_TIMELINE_JUMP if is_at_risk else 0  # The lost node may have archived timelines of its own.
        return self._put(record, replace(entry, owner=survivor, requester="", number=entry.number + jump))


class Volume(_RecordedReplicas, ReplicatedData):
    """A DRBD volume. With more than two nodes it has no record, and only a mount shows where the data is."""

    @staticmethod
    def list_names(group: Group) -> list[str]:
        return sorted(group.volumes)

    def _read_holders(self) -> DataHolders:
        if (recorded := super()._read_holders()).is_recorded:
            return recorded
        running = (r for r in self.group.resources if r.name == self.name and r.state is ResourceState.RUNNING)
        node = next((report.node for report in running if self.group.is_resource_report_current(report)), "")
        return DataHolders(last_primary=node, current_nodes=(node,) if node else ())

    def _has_missed_writes(self, node: str) -> bool:
        """Return whether the node has served from its peer's disk, and so has sealed the record."""
        return self.is_recorded and self._stored.sealed and node == self._stored.primary

    def explain_loss(self, node: str, view: ClusterView) -> str:
        if self._has_missed_writes(node):
            return concat(self.name, ": ", explain_missed_writes(node, self._stored.partner))
        return super().explain_loss(node, view)

    def find_obstacle(self, node: str, view: ClusterView) -> str:
        return self.explain_loss(node, view) if self._has_missed_writes(node) else super().find_obstacle(node, view)

    @property
    def is_undecided(self) -> bool:
        return self._stored is not _NO_RECORD and not self.last_primary

    def without_peer(self, record: GroupRecord, survivor: str, *, is_at_risk: bool) -> GroupRecord:
        record = super().without_peer(record, survivor, is_at_risk=is_at_risk)
        if not self._stored.owner:
            return record
        return self._put(record, replace(record.copies[self.name], owner=survivor, requester=""))

    def in_new_generation(self, record: GroupRecord, generation: NewGeneration, source: str) -> GroupRecord:
        return self._advance(record, generation, source, system="")  # DRBD decides once both sides are connected.
