"""Watch each local DRBD replica, also on a Standby, for what DRBD cannot see or does not tell the cluster.

DRBD's generation identifiers do not change while the nodes are connected, so it takes a disk that was reverted to a
snapshot for a current one. Each node therefore raises a counter on its own disk, the *pulse*, and then reports it. A
node whose pulse is below the stored one was reverted, and stays disconnected until an operator has chosen a side.
The volume's unit *postpones* the connection until that comparison (:mod:`hasys.model.drbd_boot`). A peer may lack
such a unit, so a Secondary whose peer is lost also postpones it, until the peer's pulse rises again.
"""

import logging
import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Protocol

import anyio

from hasys.api.schema import protobuf_time_conversion
from hasys.api.schema.kinds import Ref, Resource, ref_of, wrap
from hasys.api.schema.kinds.replicated_volume import REVERTED, STANDS_ALONE, describe_revert_refusal
from hasys.config.state import records
from hasys.config.state.divergences import Divergence, DivergenceIndex
from hasys.model import cluster_level
from hasys.model.drbd_settings import BOOT_SERVICE, describe_required_settings
from hasys.model.drbd_status import CONSISTENT, OUTDATED, STAND_ALONE, UP_TO_DATE, Volume
from hasys.model.errors import HasysError
from hasys.model.placement_records import NodeState
from hasys.model.value_class import value_class
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.util import dataclass_json
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

INTERVAL_SECONDS = 2.0
PULSE_SECONDS = 6.0
"""The interval of the pulse while DRBD is connected. A snapshot that is younger than this can go unnoticed."""
PROOF_PULSES = 2
"""The pulses that show a returning node to be current. The store may still commit one from before its loss."""


class ClusterObjects(Protocol):
    """The part of the agent's cache that the watch reads."""

    synced: bool
    stale: bool
    level: int
    groups: dict[str, pb.Group]
    nodes: dict[str, pb.Node]

    def resources(self, group: str) -> Mapping[str, Resource]: ...


@value_class
class ReplicaNotes:
    """What a node keeps on its disk about one replica. The field names are JSON keys."""

    pulse: int = 0
    alone_since: int = 0
    """When the replica began to be Primary without a connection, in seconds since the epoch. 0 once it is in sync."""
    is_split: bool = False
    """Whether its side of the present split brain has been reported."""
    is_revert_accepted: bool = False
    """Whether an operator has let it serve although it was reverted. It still stays disconnected."""


def read_notes(data_dir: Path, uid: str) -> ReplicaNotes:
    """Return the notes about a replica. Without them, it counts as current. Raises ``OSError``."""
    try:
        return records.read(data_dir / f"volume-{uid}.json", dataclass_json.parser(ReplicaNotes)) or ReplicaNotes()
    except records.Damaged:  # A copy of a running disk can tear them, so they count as the oldest.
        write_notes(data_dir, uid, notes := ReplicaNotes(pulse=1))
        return notes


def write_notes(data_dir: Path, uid: str, notes: ReplicaNotes) -> None:
    records.write(data_dir / f"volume-{uid}.json", dataclass_json.encode(notes))


@dataclass(slots=True)
class _Replica:
    resource: str
    notes: ReplicaNotes
    pulsed_at: float = -math.inf
    required_settings: list[str] = field(default_factory=list)
    awaited_pulses: dict[str, int] = field(default_factory=dict)
    """While the connection is postponed, the pulse that each other node must reach."""
    has_served: bool = False
    report: pb.CopyStatus | None = None


class VolumeWatch:
    """Examines the volumes of all groups that may run on this node."""

    def __init__(
        self,
        node: str,
        cache: ClusterObjects,
        drbd: DrbdAdmin,
        data_dir: Path,
        report: Callable[[Ref, pb.CopyStatus], None],
        has_leader: Callable[[], bool],
        instance: str,
    ) -> None:
        self._node, self._cache, self._drbd, self._data_dir = node, cache, drbd, data_dir
        self._report, self._has_leader, self._instance = report, has_leader, instance
        self._replicas: dict[str, _Replica] = {}

    async def run(self) -> None:
        while True:
            await self.examine_volumes()
            await anyio.sleep(INTERVAL_SECONDS)

    async def examine_volumes(self) -> None:
        volumes = list(self._list_volumes()) if self._is_enabled else []
        # Decided together with the listing, which may be the one that a reverted node had cached on its disk.
        is_current = self._cache.synced and not self._cache.stale and self._has_leader()
        if is_current:
            await self._connect_unwatched_resources({volume.spec.drbd_resource for volume in volumes})
        if self._cache.synced:
            await self._release_replicas(self._replicas.keys() - {volume.metadata.uid for volume in volumes})
        for volume in volumes:
            try:
                await self._examine(volume, await self._get_replica(volume), is_current)
            except (HasysError, OSError) as e:  # The group's status reports a volume that is down.
                log.debug("cannot examine the volume %s: %s", volume.metadata.name, e)

    async def _connect_unwatched_resources(self, watched: set[str]) -> None:
        """Connect what a unit has left to this agent, if there is no pulse to compare."""
        for resource in set(self._drbd.list_uncompared_resources(self._instance)) - watched:
            try:
                await self._drbd.end_postponement(resource)
            except (HasysError, OSError) as e:
                log.warning("cannot connect the DRBD resource %s: %s", resource, e)

    async def _release_replicas(self, uids: set[str]) -> None:
        """Hand the replicas that are no longer managed here back to DRBD. Nothing else would connect them again."""
        for uid in uids:
            resource = self._replicas[uid].resource
            try:
                if self._drbd.is_postponed(resource):
                    await self._drbd.end_postponement(resource)
                del self._replicas[uid]
            except (HasysError, OSError) as e:
                log.warning("cannot connect the DRBD resource %s: %s", resource, e)

    async def find_refusal(self, volume: pb.ReplicatedVolume) -> str:
        """Return why the replica must not be promoted, or "". Raises ``HasysError`` and ``OSError``."""
        current = self._cache.resources(volume.metadata.group).get(volume.metadata.name)
        if not isinstance(current, pb.ReplicatedVolume) or not self._is_enabled:
            return ""
        replica = await self._get_replica(current)
        if self._is_reverted(current, replica) and not self._is_revert_accepted(replica):
            nodes = self._cache.groups.get(volume.metadata.group, pb.Group()).spec.nodes
            others = [node.name for node in nodes if node.name != self._node]
            return describe_revert_refusal(self._node, volume.metadata.name, others)
        if self._has_served(current, replica):  # An existing service keeps running, but is not redundant.
            return ""
        settings = await self._drbd.list_required_settings(volume.spec.drbd_resource, volume.spec.device)
        return describe_required_settings(volume.spec.drbd_resource, self._node, settings) if settings else ""

    @property
    def _is_enabled(self) -> bool:
        return self._cache.level >= cluster_level.REPLICA_COMPARISON

    def _list_volumes(self) -> Iterator[pb.ReplicatedVolume]:
        for name, group in self._cache.groups.items():
            if any(candidate.name == self._node for candidate in group.spec.nodes):
                yield from (r for r in self._cache.resources(name).values() if isinstance(r, pb.ReplicatedVolume))

    async def _get_replica(self, volume: pb.ReplicatedVolume) -> _Replica:
        if (uid := volume.metadata.uid) not in self._replicas:
            notes = await run_abandonable(read_notes, self._data_dir, uid)
            self._replicas.setdefault(uid, _Replica(volume.spec.drbd_resource, notes))
        return self._replicas[uid]

    async def _update_notes(self, volume: pb.ReplicatedVolume, replica: _Replica, notes: ReplicaNotes) -> None:
        if notes != replica.notes:
            await run_abandonable(write_notes, self._data_dir, volume.metadata.uid, notes)
            replica.notes = notes

    def _get_record(self, volume: pb.ReplicatedVolume) -> pb.Copies:
        group = self._cache.groups.get(volume.metadata.group, pb.Group())
        return group.status.copies.get(volume.metadata.name, pb.Copies())

    def _get_stored_pulse(self, volume: pb.ReplicatedVolume) -> int:
        return volume.status.copies.get(self._node, pb.CopyStatus()).volume.pulse

    def _is_reverted(self, volume: pb.ReplicatedVolume, replica: _Replica) -> bool:
        return 0 < replica.notes.pulse < self._get_stored_pulse(volume)

    def _is_revert_accepted(self, replica: _Replica) -> bool:
        return replica.notes.is_revert_accepted or self._drbd.is_revert_accepted(replica.resource)

    def _has_served(self, volume: pb.ReplicatedVolume, replica: _Replica) -> bool:
        is_reported = any(report.volume.has_served for report in volume.status.copies.values())
        return replica.has_served or is_reported or self._get_record(volume).system == volume.metadata.uid

    async def _examine(self, volume: pb.ReplicatedVolume, replica: _Replica, is_current: bool) -> None:
        resource = volume.spec.drbd_resource
        state = await self._drbd.status(resource, volume.spec.device)
        is_connected = all(peer.is_connected for peer in state.replicas)
        stands_alone = any(peer.state == STAND_ALONE for peer in state.replicas)
        if is_current and self._drbd.is_revert_resolved(resource):
            await self._raise_pulse(volume, replica)
            self._drbd.forget_resolved_revert(resource)
        if is_reverted := self._is_reverted(volume, replica):
            await self._isolate(volume, replica, state, stands_alone)
        else:
            self._drbd.forget_accepted_revert(resource)
            await self._update_notes(volume, replica, replace(replica.notes, is_revert_accepted=False))
            if resource not in self._drbd.list_uncompared_resources(self._instance):
                await self._postpone_or_connect(volume, replica, state)
            elif is_current:
                await self._drbd.end_postponement(resource)
            if is_current and (not is_connected or anyio.current_time() >= replica.pulsed_at + PULSE_SECONDS):
                await self._raise_pulse(volume, replica)
                replica.required_settings = await self._drbd.list_required_settings(resource, volume.spec.device)
        await self._track_split_brain(volume, replica, state, stands_alone and not is_reverted)
        replica.has_served |= state.is_primary and volume.status.state == "Running"
        report = pb.CopyStatus(state=REVERTED if is_reverted else _name_state(state, stands_alone))
        report.volume.pulse, report.volume.has_served = replica.notes.pulse, self._has_served(volume, replica)
        report.volume.unsafe_settings.extend(replica.required_settings)
        if self._drbd.is_boot_service_enabled():
            report.volume.unsafe_settings.append(BOOT_SERVICE)
        if is_current and report != replica.report:
            replica.report = pb.CopyStatus.FromString(report.SerializeToString())  # The reporter adds the time.
            self._report(ref_of(wrap(volume)), report)

    async def _isolate(self, volume: pb.ReplicatedVolume, replica: _Replica, state: Volume, stands_alone: bool) -> None:
        """Keep a reverted replica disconnected. Even if it may serve, DRBD does not know all the blocks that differ."""
        resource = volume.spec.drbd_resource
        if self._is_revert_accepted(replica) and not self._drbd.is_victim(resource):
            await self._update_notes(volume, replica, replace(replica.notes, is_revert_accepted=True))
            if not (state.is_primary or self._drbd.is_postponed(resource)):  # StandAlone would prevent the promotion.
                await self._drbd.postpone_connection(resource)
        elif not (state.is_primary or stands_alone):
            await self._drbd.disconnect(resource)

    async def _raise_pulse(self, volume: pb.ReplicatedVolume, replica: _Replica) -> None:
        pulse = max(replica.notes.pulse, self._get_stored_pulse(volume)) + 1
        await self._update_notes(volume, replica, replace(replica.notes, pulse=pulse))
        replica.pulsed_at = anyio.current_time()

    async def _postpone_or_connect(self, volume: pb.ReplicatedVolume, replica: _Replica, state: Volume) -> None:
        """Keep a peer that may return from a snapshot from overwriting this replica. It cannot overwrite a Primary."""
        resource = volume.spec.drbd_resource
        others = {node: report.volume.pulse for node, report in volume.status.copies.items() if node != self._node}
        if self._drbd.is_postponed(resource):
            awaited = replica.awaited_pulses
            is_proven = [pulse >= awaited.setdefault(node, pulse + PROOF_PULSES) for node, pulse in others.items()]
            if state.is_primary or all(is_proven) or any(peer.is_connected for peer in state.replicas):
                await self._drbd.end_postponement(resource)
            return
        # With a third replica, the disconnection would also end the replication with that one.
        if state.is_primary or state.disk not in (UP_TO_DATE, CONSISTENT) or {len(state.replicas), len(others)} != {1}:
            return
        [(node, pulse)], [peer] = others.items(), state.replicas
        is_lost = not self._has_leader() or self._cache.nodes.get(node, pb.Node()).status.state == NodeState.LOST
        if is_lost and not peer.is_connected and peer.state != STAND_ALONE:
            replica.awaited_pulses = {node: pulse + PROOF_PULSES}
            await self._drbd.postpone_connection(resource)

    async def _track_split_brain(
        self, volume: pb.ReplicatedVolume, replica: _Replica, state: Volume, stands_alone: bool
    ) -> None:
        """Report this replica's writes if it has blocks of its own, while another replica is the one that serves."""
        notes, now = replica.notes, protobuf_time_conversion.now().seconds
        if state.disk == UP_TO_DATE and all(peer.is_in_sync for peer in state.replicas):
            notes = replace(notes, alone_since=0, is_split=False)
        elif state.is_primary and not any(peer.is_connected for peer in state.replicas):
            notes = replace(notes, alone_since=notes.alone_since or now - math.ceil(INTERVAL_SECONDS))
        elif not (state.is_primary or notes.is_split) and state.disk in (UP_TO_DATE, CONSISTENT, OUTDATED):
            others = [report for node, report in volume.status.copies.items() if node != self._node]
            # Only one of the two nodes may notice a split brain, while the other keeps waiting for it.
            has_given_up = stands_alone or any(report.state == STANDS_ALONE for report in others)
            has_own_blocks = any(peer.out_of_sync and not peer.is_connected for peer in state.replicas)
            serving = self._get_record(volume).primary or volume.status.node
            if has_given_up and has_own_blocks and serving not in ("", self._node):
                name, group = volume.metadata.name, volume.metadata.group
                writes = Divergence(
                    f"{now}-{volume.metadata.uid[:8]}", group, "ReplicatedVolume", (name,), notes.alone_since, found=now
                )
                await run_abandonable(DivergenceIndex(self._data_dir).add, writes)
                notes = replace(notes, is_split=True)
        await self._update_notes(volume, replica, notes)


def _name_state(state: Volume, stands_alone: bool) -> str:
    if stands_alone:
        return STANDS_ALONE
    if state.is_primary:
        return "Primary"
    if not any(peer.is_connected for peer in state.replicas):
        return "Starting"
    return "InStep" if state.disk == UP_TO_DATE else "Copying"
