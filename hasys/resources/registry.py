"""The registry of the implementations of all resource kinds, and the factory for their drivers."""

from collections.abc import Awaitable, Callable, Iterable
from functools import cache
from pkgutil import resolve_name
from typing import Any

from hasys.api.schema.kinds import Resource, resource_kind
from hasys.config.state.quarantine import Quarantine
from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import AGENT_DIR, GROUPS_DIR, Cgroup, CompositeCgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import Driver, DriverContext, TemporaryError
from hasys.resources.kind_registration import Implementation, NodeServices
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.resources.virtual_ip.addresses import AddressTable
from hasys.resources.volume.mounts import MountManager
from hasys.v1 import api_pb2

_IMPLEMENTATION_PATHS = {
    "application": "hasys.resources.application.kind_registration:APPLICATION",
    "database": "hasys.resources.application.kind_registration:DATABASE",
    "command": "hasys.resources.command:COMMAND",
    "config_file": "hasys.resources.config_file.kind_registration:CONFIG_FILE",
    "delay": "hasys.resources.delay:DELAY",
    "dns_name": "hasys.resources.dns_name.kind_registration:DNS_NAME",
    "load_balancer": "hasys.resources.load_balancer.kind_registration:LOAD_BALANCER",
    "netbios_name": "hasys.resources.netbios_name.driver:NETBIOS_NAME",
    "ocf_resource": "hasys.resources.ocf.kind_registration:OCF_RESOURCE",
    "pooler": "hasys.resources.pooler.kind_registration:POOLER",
    "postgresql": "hasys.resources.postgresql.kind_registration:POSTGRESQL",
    "replicated_directory": "hasys.resources.replicated_directory.kind_registration:REPLICATED_DIRECTORY",
    "scheduled_jobs": "hasys.resources.scheduled_jobs.kind_registration:SCHEDULED_JOBS",
    "share": "hasys.resources.share:SHARE",
    "systemd_unit": "hasys.resources.systemd_unit.kind_registration:SYSTEMD_UNIT",
    "virtual_ip": "hasys.resources.virtual_ip.kind_registration:VIRTUAL_IP",
    "replicated_volume": "hasys.resources.volume.kind_registration:REPLICATED_VOLUME",
    "shared_disk": "hasys.resources.volume.kind_registration:SHARED_DISK",
}
"""The location of each kind's :class:`Implementation`, as ``module:name``, by the kind's field in ``Object``."""


@cache
def load_implementation(field: str) -> Implementation[Any]:
    """Return the implementation of a kind. The first call imports it, which the agent does in a thread."""
    implementation: Implementation[Any] = resolve_name(_IMPLEMENTATION_PATHS[field])
    return implementation


def implementation_of(resource: Resource) -> Implementation[Resource]:
    return load_implementation(resource_kind(resource).field)


async def _raise_store_unavailable(request: api_pb2.SaveFileRequest) -> None:
    raise TemporaryError(msg("resource.no_store", "the store is not available"))


@value_class
class DriverFactory:
    """A factory for drivers, with the dependencies that they share. ``base`` is the root cgroup of this node."""

    base: Cgroup
    addresses: AddressTable
    records: RuntimeRecords
    outputs: OutputFiles
    mounts: MountManager
    systemctl: Systemctl
    services: NodeServices

    save_file: Callable[[api_pb2.SaveFileRequest], Awaitable[None]] = _raise_store_unavailable
    """Save the content of a ConfigFile to the store. Raise ``HasysError`` on failure."""

    quarantine: Quarantine | None = None
    """The quarantine that lists the edited files which a ConfigFile replaces."""

    get_cluster_generation: Callable[[], int] = lambda: 0
    """Return the cluster generation, which increases with each restore of a backup and each site takeover."""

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
            helper_cgroup=Cgroup(context.script_cgroup or base / AGENT_DIR / f"{instance.group}.{instance.name}"),
            records=self.records,
            outputs=self.outputs,
        )
