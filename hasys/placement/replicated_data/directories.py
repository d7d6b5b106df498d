"""The adapter of replicated directories."""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, DirectoryReplica, Group
from hasys.model.data_holders import DataHolders, of_in_sync_set
from hasys.model.in_sync_set import SITE_GENERATION_STEP, SURVIVOR_GENERATION_STEP, CopySet
from hasys.model.placement_records import RECOVERY_JUMP, GroupRecord
from hasys.placement import directory_replica_eligibility as eligibility
from hasys.placement.replicated_data.base import NewGeneration, ReplicatedData


class Directories(ReplicatedData):
    """All replicated directories of a group, which share one in-sync set."""

    @staticmethod
    def list_names(group: Group) -> list[str]:
        return [""] if group.has_directories or group.record.directories.generation else []

    @property
    def resources(self) -> list[str]:
        return [resource.name for resource in self.group.resources if resource.kind == "ReplicatedDirectory"]

    @property
    def is_deleted(self) -> bool:
        return not self.group.has_directories

    def _report(self, node: str) -> DirectoryReplica:
        return self.group.directory_replicas.get(node) or DirectoryReplica()

    def _read_holders(self) -> DataHolders:
        group = self.group
        incarnations = {node: replica.incarnation for node, replica in group.directory_replicas.items()}
        return of_in_sync_set(group.record.directories, incarnations, is_partial=group.has_unreplicated_directory)

    @property
    def is_undecided(self) -> bool:
        group = self.group
        if self.is_recorded or self.is_deleted or group.assignment.epoch < RECOVERY_JUMP:
            return False
        # A group that was created after the restore has a high epoch too. Its files were never part of a replica.
        if any(replica.metadata and not replica.metadata.released for replica in group.directory_replicas.values()):
            return True
        return not (self._report(group.first_copy).has_files or all(map(self.has_reported, group.nodes_by_priority)))

    def has_caught_up(self, node: str, *, is_remote: bool) -> bool:
        if node in self.current_nodes:  # The set can still name the machine that had this name before.
            return self.group.record.directories.can_serve(node, self._report(node).incarnation)
        is_following = is_remote and node in self._report(self.last_primary).remote_followers
        return is_following and not self.group.has_unreplicated_directory and self.is_usable(node)

    def was_never_replicated_to(self, node: str) -> bool:
        return (
            self.is_recorded and node not in self.group.record.directories.members and not self._report(node).metadata
        )

    def is_usable(self, node: str) -> bool:
        is_broken = self.has_reported(node) and not self._report(node).incarnation
        is_damaged = self.is_inconsistent(node) or eligibility.is_externally_modified(node, self.group)
        return not (is_broken or is_damaged or self.was_never_replicated_to(node))

    def is_inconsistent(self, node: str) -> bool:
        return eligibility.is_inconsistent(node, self.group)

    def has_reported(self, node: str) -> bool:
        return node in self.group.directory_replicas

    def rank_replica(self, node: str) -> tuple[int, ...] | None:
        replica = self._report(node)
        if not replica.incarnation or not (replica.has_files or replica.metadata):
            return None
        seen = replica.metadata.copies if replica.metadata else CopySet()
        return not self.is_inconsistent(node), seen.generation, seen.writer == node

    def explain_loss(self, node: str, view: ClusterView) -> str:
        return eligibility.explain_missing_writes(node, self.group, view)

    def find_obstacle(self, node: str, view: ClusterView) -> str:
        return eligibility.find_obstacle(node, self.group, view)

    def explain_unprepared(self, node: str, view: ClusterView) -> str:
        gets_batch = eligibility.can_receive_final_batch(node, self.group, view) and node == self._batch_receiver(view)
        return "" if gets_batch else self.explain_loss(node, view)

    def _batch_receiver(self, view: ClusterView) -> str:
        """Return the node at another site that would receive the final changes if the group stopped now."""
        group, site = self.group, view.nodes[self.group.assignment.node].site
        remote = {name for name, node in view.nodes.items() if node.site != site}
        remote -= {candidate.node for candidate in group.candidates if candidate.takeover}
        return group.record.destination or next((node for node in group.nodes_by_priority if node in remote), "")

    def forced_to(self, record: GroupRecord, node: str, view: ClusterView) -> GroupRecord:
        if not self.explain_loss(node, view):
            return record
        stored = record.directories
        may_be_ahead = stored.kept and stored.writer not in eligibility.current_incarnations(self.group, view)
        step = SURVIVOR_GENERATION_STEP if may_be_ahead else 1  # A lost owner may have advanced the generation alone.
        if not self.is_recorded:  # A node that is down would return with a higher generation, and count as newer.
            reports = [replica.metadata for replica in self.group.directory_replicas.values() if replica.metadata]
            step = SITE_GENERATION_STEP + max((max(r.copies.generation, r.floor) for r in reports), default=0)
        return replace(record, directories=record.directories.force_primary(node, step))

    def in_new_generation(self, record: GroupRecord, generation: NewGeneration, source: str) -> GroupRecord:
        stored = record.directories
        if generation.is_restore or not stored.generation:  # The replicas have newer information than a backup.
            return replace(record, directories=CopySet())
        # Replicas refuse a lower generation than they have seen.
        stored = replace(stored, generation=stored.generation + generation.behind * SITE_GENERATION_STEP)
        return replace(record, directories=stored.force_primary(source, SITE_GENERATION_STEP) if source else stored)

    def without_peer(self, record: GroupRecord, survivor: str, *, is_at_risk: bool) -> GroupRecord:
        stored = record.directories
        if survivor in stored.members:  # The generation stays, so that the survivor can report what it changed alone.
            stored = replace(
                stored,
                members={survivor: stored.members[survivor]},
                permitted=survivor if stored.permitted == survivor else "",
                kept=stored.kept and stored.writer == survivor,
            )
        elif stored.members:
            stored = stored.force_primary(survivor)
        return replace(record, directories=stored)

    def with_external_writes(self, record: GroupRecord, node: str) -> GroupRecord:
        return replace(record, directories=record.directories.force_primary(node))

    def ahead_of_absent_nodes(self, record: GroupRecord, rank: int, *, is_running: bool) -> GroupRecord:
        stored = record.directories
        if is_running or not stored.members:  # A running primary reports what it has changed alone.
            return record
        # The next primary of a set without a timeline starts a new one.
        return replace(
            record, directories=replace(stored, line="", generation=stored.generation + SURVIVOR_GENERATION_STEP)
        )
