"""The registry of the implementations of all resource kinds, and the factory for their drivers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from pkgutil import resolve_name
from typing import Any

from hasys.api.schema.kinds import Resource, kind_name
from hasys.model.coded_messages import msg
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import AGENT_DIR, GROUPS_DIR, Cgroup, CompositeCgroup
from hasys.resources.application.migration import MigrationTunnels
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.dns_name.driver import DnsTarget
from hasys.resources.driver import Driver, DriverContext, TemporaryError
from hasys.resources.kind_registration import Implementation
from hasys.resources.load_balancer.driver import ServerCheck
from hasys.resources.load_balancer.ipvs import Ipvs, KernelIpvs
from hasys.resources.netbios_name.responder import NameAddress
from hasys.resources.ocf_promotable.instance import Instance
from hasys.resources.pooler.interfaces import PoolerEnvironment
from hasys.resources.postgresql.driver import ReplicaHandle
from hasys.resources.replicated_directory.driver import WorkerHandle as Worker
from hasys.resources.role_scripts import RoleScripts
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.resources.virtual_ip.addresses import AddressTable
from hasys.resources.virtual_ip.announce import Announcer
from hasys.resources.virtual_ip.bgp_status import BgpStatus
from hasys.resources.virtual_ip.driver import NO_CLAIM_WATCHER, ClaimWatcher
from hasys.resources.virtual_ip.farm_driver import FarmSettings
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.in_sync_replicas import VolumeRecordStore
from hasys.resources.volume.mounts import MountManager
from hasys.util.quarantine import Quarantine
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

_IMPLEMENTATION_PATHS = (
    "hasys.resources.application.kind_registration:APPLICATION",
    "hasys.resources.application.kind_registration:DATABASE",
    "hasys.resources.command:COMMAND",
    "hasys.resources.config_file.kind_registration:CONFIG_FILE",
    "hasys.resources.delay:DELAY",
    "hasys.resources.dns_name.kind_registration:DNS_NAME",
    "hasys.resources.load_balancer.kind_registration:LOAD_BALANCER",
    "hasys.resources.netbios_name.driver:NETBIOS_NAME",
    "hasys.resources.ocf.kind_registration:OCF_RESOURCE",
    "hasys.resources.pooler.kind_registration:POOLER",
    "hasys.resources.postgresql.kind_registration:POSTGRESQL",
    "hasys.resources.replicated_directory.kind_registration:REPLICATED_DIRECTORY",
    "hasys.resources.share:SHARE",
    "hasys.resources.systemd_unit.kind_registration:SYSTEMD_UNIT",
    "hasys.resources.virtual_ip.kind_registration:VIRTUAL_IP",
    "hasys.resources.volume.kind_registration:REPLICATED_VOLUME",
    "hasys.resources.volume.kind_registration:SHARED_DISK",
)
"""The location of each kind's :class:`Implementation`, as ``module:name``."""

IMPLEMENTATIONS: dict[str, Implementation[Any]] = {
    implementation.kind.name: implementation for implementation in map(resolve_name, _IMPLEMENTATION_PATHS)
}
"""The implementation of each kind of resource, by the name of the kind."""


def implementation_of(resource: Resource) -> Implementation[Resource]:
    return IMPLEMENTATIONS[kind_name(resource)]


async def _raise_store_unavailable(request: api_pb2.SaveFileRequest) -> None:
    raise TemporaryError(msg("resource.no_store", "the store is not available"))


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
    get_neighbors: Callable[[str], list[str]] = lambda interface: []
    """Return the addresses of the gateways and members that answer this node on an interface."""
    drbd: DrbdAdmin = field(default_factory=DrbdAdmin)
    address_conflict: Callable[[pb.VirtualIP], str] = lambda resource: ""
    """Return why hasys must not manage an address, or "" if it may."""
    on_address_announced: Callable[[str, int], None] = lambda address, epoch: None
    """Called after each announcement of a virtual IP."""
    on_address_removed: Callable[[str], None] = lambda address: None
    """Called when a virtual IP has been stopped."""
    get_farm: Callable[[str], FarmSettings | None] = lambda group: None
    """Return the farm settings for a farm or one of its instances, or None for a group that runs on one node."""
    get_volume_record: Callable[[pb.ReplicatedVolume], VolumeRecordStore] | None = None
    """Return access to the store's record of which replicas of a volume are in sync."""

    save_file: Callable[[api_pb2.SaveFileRequest], Awaitable[None]] = _raise_store_unavailable
    """Save the content of a ConfigFile to the store. Raise ``HasysError`` on failure."""

    quarantine: Quarantine | None = None
    """The quarantine that lists the edited files which a ConfigFile replaces."""

    get_cluster_generation: Callable[[], int] = lambda: 0
    """Return the cluster generation, which increases with each restore of a backup and each site takeover."""

    create_server_check: Callable[[pb.LoadBalancer, pb.RealServer], ServerCheck] = lambda balancer, server: (
        _always_healthy
    )
    """Return the health check for a server behind a load balancer."""
    ipvs: Ipvs = field(default_factory=KernelIpvs)
    get_dns_target: Callable[[pb.DnsName], DnsTarget] = lambda name: DnsTarget((), 0)
    """Return the addresses that a name should resolve to while its group runs here."""
    get_netbios_address: Callable[[pb.NetbiosName], NameAddress | None] = lambda name: None
    """Return the virtual IP to which a NetBIOS name resolves on this node, or None if there is none."""
    get_pooler_environment: Callable[[pb.Pooler], PoolerEnvironment] = lambda pooler: PoolerEnvironment()
    """Return this node's view of a pooler's database and addresses."""
    get_instance: Callable[[pb.OcfResource], Instance] | None = None
    """Return this node's instance of a promotable resource."""
    get_role_scripts: Callable[[pb.CommandStep], RoleScripts] | None = None
    """Return this node's runner for the scripts of a Command that has ``standby``."""
    bgp: BgpStatus | None = None
    migration_tunnels: MigrationTunnels | None = None

    def create(self, resource: Resource, context: DriverContext) -> Driver:
        """Return a new driver for ``resource``."""
        return implementation_of(resource).create_driver(resource, context, self)

    def build_service_paths(self, context: DriverContext, runs_in: Iterable[str] = ()) -> ServicePaths:
        """Return the cgroups, records and output files of a resource. ``runs_in`` names its external cgroups."""
        instance, base = context.instance, self.base.path
        external_paths = tuple(f"{base.parent}/{path.strip('/')}" for path in runs_in)
        return ServicePaths(
            instance,
            cgroup=CompositeCgroup(base / GROUPS_DIR / instance.group / instance.name, external_paths),
            helper_cgroup=Cgroup(base / AGENT_DIR / f"{instance.group}.{instance.name}"),
            records=self.records,
            outputs=self.outputs,
        )
