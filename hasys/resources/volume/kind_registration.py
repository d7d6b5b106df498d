"""The driver, preflight check and drill behavior of SharedDisk and ReplicatedVolume resources."""

from collections.abc import Awaitable, Callable
from functools import partial

from hasys.api.schema.kinds import replicated_volume, shared_disk
from hasys.linux.disks.luns import luns_of
from hasys.model.coded_messages import msg
from hasys.resources.driver import Driver, DriverContext
from hasys.resources.kind_registration import (
    Implementation,
    PreflightContext,
    ServiceKey,
    switchover_hint,
)
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.in_sync_replicas import InSyncRecorder, VolumeRecordStore
from hasys.resources.volume.replicated_volume import DrbdReplica
from hasys.resources.volume.reservation import DiskReservation
from hasys.resources.volume.reservation_rules import describe_foreign_key, online_nodes
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.v1 import objects_pb2 as pb
lazy from hasys.resources.registry import DriverFactory

DRBD: ServiceKey[DrbdAdmin] = ServiceKey()
GET_RECORD: ServiceKey[Callable[[pb.ReplicatedVolume], VolumeRecordStore]] = ServiceKey()
"""Returns access to the store's record of which replicas of a volume are in sync."""
FIND_REFUSAL: ServiceKey[Callable[[pb.ReplicatedVolume], Awaitable[str]]] = ServiceKey()
"""Returns why this node's replica must not be promoted, or ""."""
NEEDS_MAJORITY: ServiceKey[Callable[[str], bool]] = ServiceKey()
"""Returns whether this node loses a group without a majority. It keeps it with two voters, and under an override."""


async def _preflight_block_device(resource: pb.SharedDisk, context: PreflightContext) -> str:
    if not context.independent:
        return ""
    number = context.host.mounts.disk(resource.spec.device).number
    if not number:
        return msg(
            "shared_disk.not_block_device",
            t"{resource.spec.device} is not a block device on this node; attach it or correct spec.device",
        )
    watch = context.host.mounts.path_watch(resource.spec.device)
    await watch.check(number)
    if watch.outage or resource.spec.reservation != pb.SharedDiskSpec.Auto:
        return watch.outage
    for lun in luns_of(number):
        state = await context.host.mounts.ask_lun("inspect", online_nodes(lun))
        if foreign := describe_foreign_key(resource.spec.device, resource.metadata.group, lun, state):
            return foreign
    return ""


def _create_disk_driver(resource: pb.SharedDisk, context: DriverContext, factory: DriverFactory) -> Driver:
    paths, reservation = factory.build_service_paths(context), DiskReservation(context, resource.spec, factory.mounts)
    return SharedDiskDriver(context, resource.spec, paths, factory.mounts, reservation=reservation)


def _create_volume_driver(resource: pb.ReplicatedVolume, context: DriverContext, factory: DriverFactory) -> Driver:
    record = factory.services[GET_RECORD](resource)
    needs_majority = partial(factory.services[NEEDS_MAJORITY], resource.metadata.group)
    recorder = InSyncRecorder(context.instance, resource.metadata.uid, record, needs_majority)
    find_refusal = partial(factory.services[FIND_REFUSAL], resource)
    replica = DrbdReplica(context, resource.spec, factory.services[DRBD], recorder, find_refusal)
    return SharedDiskDriver(context, resource.spec, factory.build_service_paths(context), factory.mounts, replica)


def _drill_obstacle(resource: pb.SharedDisk | pb.ReplicatedVolume) -> str:
    return msg(
        "shared_disk.drill_unsupported",
        "its file system can be mounted on only one node at a time; {advice}",
        advice=switchover_hint(resource.metadata.group),
    )


SHARED_DISK = Implementation(
    kind=shared_disk.KIND,
    create_driver=_create_disk_driver,
    preflight=_preflight_block_device,
    drill_obstacle=_drill_obstacle,
)

REPLICATED_VOLUME = Implementation(
    kind=replicated_volume.KIND, create_driver=_create_volume_driver, drill_obstacle=_drill_obstacle
)
