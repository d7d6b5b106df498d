"""Create the driver for each kind of resource."""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

from hasys.api.schema.addresses import applies_to_node
from hasys.api.schema.kinds import Resource
from hasys.model.farms import is_instance
from hasys.resources.application.cgroup import AGENT_DIR, GROUPS_DIR, Cgroup, CompositeCgroup
from hasys.resources.application.driver import create_application_driver, create_database_driver
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service import ServicePaths
from hasys.resources.command import CommandDriver
from hasys.resources.config_file.driver import ConfigFileDriver
from hasys.resources.delay import DelayDriver
from hasys.resources.dns_name.driver import DnsNameDriver, DnsTarget
from hasys.resources.driver import Driver, DriverContext, TemporaryError
from hasys.resources.load_balancer.driver import LoadBalancerDriver, ServerCheck
from hasys.resources.load_balancer.ipvs import Ipvs, KernelIpvs
from hasys.resources.noop_driver import NoopDriver
from hasys.resources.postgresql.driver import PostgreSQLDriver, ReplicaHandle
from hasys.resources.replicated_directory.driver import ReplicatedDirectoryDriver
from hasys.resources.replicated_directory.driver import WorkerHandle as Worker
from hasys.resources.runtime_records import RuntimeRecords
from hasys.resources.share import create_share_driver
from hasys.resources.systemd_unit.driver import create_systemd_unit_driver
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.resources.virtual_ip.addresses import AddressTable
from hasys.resources.virtual_ip.announce import Announcer
from hasys.resources.virtual_ip.driver import NO_CLAIM_WATCHER, ClaimWatcher, VirtualIPDriver
from hasys.resources.virtual_ip.farm_driver import FarmInstanceIP, FarmSettings
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.in_sync_replicas import InSyncRecorder, VolumeRecord
from hasys.resources.volume.mounts import MountManager
from hasys.resources.volume.replicated_volume import DrbdReplica
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.util.quarantine import Quarantine
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb


async def _save_without_store(request: api_pb2.SaveFileRequest) -> None:
    raise TemporaryError("no store")


async def _always_healthy() -> str:
    return ""


@dataclass(frozen=True, slots=True)
class DriverFactory:
    """A factory for drivers, with the dependencies that they share. ``base`` is the root cgroup of this node."""

    base: Cgroup
    addresses: AddressTable
    records: RuntimeRecords
    outputs: OutputFiles
    mounts: MountManager
    systemctl: Systemctl
    get_replica: Callable[[pb.PostgreSQL], ReplicaHandle]
    """Return this node's replica of a database."""
    get_worker: Callable[[pb.ReplicatedDirectory], Worker]
    """Return the worker that serves the replicated directories of the resource's group."""
    watch_claims: ClaimWatcher = NO_CLAIM_WATCHER
    announcer: Announcer = field(default_factory=Announcer)
    drbd: DrbdAdmin = field(default_factory=DrbdAdmin)
    address_conflict: Callable[[pb.VirtualIP], str] = lambda resource: ""
    """Return why hasys must not manage an address, or "" if it may."""
    get_farm: Callable[[str], FarmSettings | None] = lambda group: None
    """Return the farm settings for a farm or one of its instances, or None for a group that runs on one node."""
    get_volume_record: Callable[[pb.ReplicatedVolume], VolumeRecord] | None = None
    """Return access to the store's record of which replicas of a volume are in sync."""

    save_file: Callable[[api_pb2.SaveFileRequest], Awaitable[None]] = _save_without_store
    """Save the content of a ConfigFile to the store. Raise ``HasysError`` on failure."""

    quarantine: Quarantine | None = None
    """The quarantine that lists the edited files which a ConfigFile replaces."""

    create_server_check: Callable[[pb.LoadBalancer, pb.RealServer], ServerCheck] = lambda balancer, server: (
        _always_healthy
    )
    """Return the health check for a server behind a load balancer."""
    ipvs: Ipvs = field(default_factory=KernelIpvs)
    get_dns_target: Callable[[pb.DnsName], DnsTarget] = lambda name: DnsTarget((), 0)
    """Return the addresses that a name should resolve to while its group runs here."""

    def create(self, resource: Resource, context: DriverContext) -> Driver:
        """Return a new driver for ``resource``."""
        match resource:
            case pb.VirtualIP():
                return self._create_virtual_ip(resource, context)
            case pb.Application():
                return create_application_driver(
                    context, resource.spec, self._service_paths(context, resource.spec.runs_in)
                )
            case pb.Database():
                return create_database_driver(
                    context, resource.spec, self._service_paths(context, resource.spec.runs_in)
                )
            case pb.CommandStep():
                return CommandDriver(context, resource.spec, self._service_paths(context))
            case pb.SystemdUnit():
                return create_systemd_unit_driver(
                    context, resource.spec, self._service_paths(context), self.base.path.parent, self.systemctl
                )
            case pb.SharedDisk():
                return SharedDiskDriver(context, resource.spec, self._service_paths(context), self.mounts)
            case pb.ReplicatedVolume():
                recorder = self.get_volume_record and InSyncRecorder(
                    context.instance, resource.metadata.uid, self.get_volume_record(resource)
                )
                replica = DrbdReplica(context, resource.spec, self.drbd, recorder)
                return SharedDiskDriver(context, resource.spec, self._service_paths(context), self.mounts, replica)
            case pb.PostgreSQL():
                return PostgreSQLDriver(
                    context, resource.spec, self._service_paths(context), self.get_replica(resource)
                )
            case pb.ReplicatedDirectory():
                return ReplicatedDirectoryDriver(
                    context, resource.spec, self._service_paths(context), self.get_worker(resource)
                )
            case pb.ConfigFile():
                return ConfigFileDriver(
                    context, resource, self._service_paths(context), self.save_file, self.quarantine
                )
            case pb.Share():
                return create_share_driver(context, resource)
            case pb.LoadBalancer():
                create_check = functools.partial(self.create_server_check, resource)
                return LoadBalancerDriver(
                    context, resource.spec, self.ipvs, create_check, self.records, resource.status.servers
                )
            case pb.DnsName():
                return DnsNameDriver(
                    context,
                    resource.spec,
                    self._service_paths(context),
                    functools.partial(self.get_dns_target, resource),
                )
            case pb.Delay():
                return DelayDriver(context, resource.spec, self.records)

    def _create_virtual_ip(self, resource: pb.VirtualIP, context: DriverContext) -> Driver:
        if not applies_to_node(resource.spec, context.instance.node):
            return NoopDriver(context, resource.spec.nodes)
        conflict, farm = functools.partial(self.address_conflict, resource), self.get_farm(context.instance.group)
        if farm is not None and is_instance(context.instance.group):
            return FarmInstanceIP(context, resource.spec, self.addresses, farm, conflict)
        send, relay, first_start = self.announcer.send, farm is not None, not resource.status.node
        return VirtualIPDriver(
            context,
            resource.spec,
            self.addresses,
            send,
            self.watch_claims,
            conflict,
            relay=relay,
            first_start=first_start,
        )

    def _service_paths(self, context: DriverContext, runs_in: Iterable[str] = ()) -> ServicePaths:
        instance, base = context.instance, self.base.path
        external_paths = tuple(f"{base.parent}/{path.strip('/')}" for path in runs_in)
        return ServicePaths(
            instance,
            cgroup=CompositeCgroup(base / GROUPS_DIR / instance.group / instance.name, external_paths),
            helper_cgroup=Cgroup(base / AGENT_DIR / f"{instance.group}.{instance.name}"),
            records=self.records,
            outputs=self.outputs,
        )
