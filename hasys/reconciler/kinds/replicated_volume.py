"""The node services of ReplicatedVolume resources: DRBD, the replica records and the metrics."""

from collections.abc import Callable
from functools import partial

from hasys.api.schema.kinds import Ref, Resource
from hasys.linux.disks.device import number_of
from hasys.linux.disks.mounts_holding_disk import is_mount_of
from hasys.model import cluster_level
from hasys.model.drbd_boot import AgentStart
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.components import Components
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.monitoring.volume_metrics import VolumeMetrics
from hasys.reconciler.replicas.interfaces import ReplicaManager
from hasys.reconciler.replicas.two_node_record_keeper import TwoNodeContext
from hasys.reconciler.replicas.volume_handlers import HandlerUpgrade, LocalVolume, UnitUpgrade
from hasys.reconciler.replicas.volumes import VolumeRecord
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.kind_registration import DRBD, FIND_REFUSAL, GET_RECORD, NEEDS_MAJORITY
from hasys.resources.volume.watch import VolumeWatch
from hasys.util import systemd
from hasys.v1 import objects_pb2 as pb


class VolumeRecordManager(ReplicaManager):
    """Manages the records of all volumes of which this node has a replica."""

    def __init__(self, node: str, cache: ObjectCache, create: Callable[[pb.ReplicatedVolume], VolumeRecord]) -> None:
        self._node, self._cache, self._create = node, cache, create
        self._records: dict[Ref, VolumeRecord] = {}

    def get_or_create(self, volume: pb.ReplicatedVolume) -> VolumeRecord:
        record = self._records.get(ref := ref_of(volume))
        if record is None or record.uid != volume.metadata.uid:
            if record is not None:
                record.close()
            record = self._records[ref] = self._create(volume)
        record.volume = volume
        record.update_keeper()
        return record

    def _list_volumes(self, cache: ObjectCache, group: str) -> list[pb.ReplicatedVolume]:
        if all(node.name != self._node for node in cache.groups.get(group, pb.Group()).spec.nodes):
            return []
        return [item for item in cache.resources(group).values() if isinstance(item, pb.ReplicatedVolume)]

    def _records_of(self, group: str) -> list[VolumeRecord]:
        return [self.get_or_create(volume) for volume in self._list_volumes(self._cache, group)]

    def reconcile_standby(self, group: str) -> None:
        desired = self._records_of(group)
        for ref, record in list(self._records.items()):
            if ref.group == group and record not in desired:
                self._records.pop(ref).close()
        for record in desired:
            if record.keeper is not None:
                record.keeper.wake()

    reconcile_active = reconcile_standby

    def resume_tracking_replicas(self, previous: ObjectCache) -> set[str]:
        volumes = [volume for group in previous.groups for volume in self._list_volumes(previous, group)]
        for volume in volumes:
            if ref_of(volume) not in self._records:
                self._records[ref_of(volume)] = self._create(volume)
        return {volume.metadata.group for volume in volumes}

    def can_take_over(self, group: str) -> bool:
        return all(record.keeper is None or record.keeper.can_take_over for record in self._records_of(group))

    def is_known_to_store(self, group: str) -> bool:
        return all(record.is_known_to_store for record in self._records_of(group))

    def on_policy_change(self) -> None:
        for record in self._records.values():
            record.update_keeper()
            if record.keeper is not None:
                record.keeper.on_policy_change()


def list_local_volumes(node: str, cache: ObjectCache) -> list[LocalVolume]:
    return [
        LocalVolume(ref_of(resource), resource.metadata.uid, resource.spec.drbd_resource, resource.spec.device)
        for name, group in cache.groups.items()
        if any(candidate.name == node for candidate in group.spec.nodes)
        for resource in cache.resources(name).values()
        if isinstance(resource, pb.ReplicatedVolume)
    ]


def list_compared_volumes(node: str, cache: ObjectCache) -> list[LocalVolume]:
    return list_local_volumes(node, cache) if cache.level >= cluster_level.REPLICA_COMPARISON else []


async def wire(agent: Components) -> None:
    def is_mounted(volume: Resource) -> bool:
        assert isinstance(volume, pb.ReplicatedVolume)
        number = number_of(volume.spec.device)
        return any(is_mount_of(mount, {number}, number_of) for mount in agent.mounts.table())

    def create_record(volume: pb.ReplicatedVolume) -> VolumeRecord:
        two_nodes = TwoNodeContext.of(agent)
        return VolumeRecord(agent.node, agent.cache, agent.store, agent.tasks, two_nodes, volume, is_mounted)

    manager = VolumeRecordManager(agent.node, agent.cache, create_record)
    agent.replicas.managers.append(manager)
    agent.services[DRBD] = DrbdAdmin()
    agent.services[GET_RECORD] = manager.get_or_create
    agent.services[NEEDS_MAJORITY] = lambda group: (
        not agent.policy.mode.policy and agent.guard.override_of(group) is None
    )
    metrics = VolumeMetrics(agent.node, agent.cache, DrbdAdmin().status)
    agent.metric_sources.append(metrics.add_metrics)
    watch = VolumeWatch(
        agent.node,
        agent.cache,
        DrbdAdmin(),
        agent.config.data_dir,
        agent.reporter.set_replica_status,
        lambda: bool(agent.guard.leader_uptime()),
        agent.config.instance,
    )
    agent.services[FIND_REFUSAL] = watch.find_refusal
    link = systemd.UNIT_DIR / "multi-user.target.wants" / agent.systemctl.node_unit
    start = AgentStart(agent.config.instance, link, agent.config.standalone_marker)
    agent.start(
        UnitUpgrade(partial(list_compared_volumes, agent.node, agent.cache), start, agent.reporter.record_event),
        metrics,
        watch,
        HandlerUpgrade(partial(list_local_volumes, agent.node, agent.cache), DrbdAdmin(), agent.reporter.record_event),
    )
