"""Create, change and find the pooler of a PostgreSQL database."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import ref_of, wrap
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.pgbouncer_settings import find_settings_error, not_installed_message, render_check_file
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import run_on_node
from hasys.workflows.per_site_virtual_ips import VirtualAddress, resolve_addresses
from hasys.workflows.postgresql.lookup import Database
from hasys.workflows.wait import wait_until_running

if TYPE_CHECKING:
    from hasys.api.client import Client

CHECK_TIMEOUT_SECONDS = 10
"""The timeout for checking PgBouncer on one node."""
START_TIMEOUT_SECONDS = 60.0
"""The time to wait for the pooler. It includes the interval at which the primary updates pg_hba.conf."""
_NOT_INSTALLED_STATUS = 127
_CHECK_SCRIPT = (
    'file=$(mktemp) && printf %s "$1" >"$file" && pgbouncer "$file"; status=$?; rm -f "$file"; '
    "[ $status -eq 1 ] || exit $status"
)
"""Runs PgBouncer with a check file. Its status 1 is expected even for valid settings, and must not raise a warning."""


@dataclass(frozen=True, slots=True)
class PoolerOptions:
    """The changes that a user asks for. None keeps the present value or the default."""

    address: VirtualAddress | None = None
    port: int | None = None
    pause_timeout: float | None = None
    settings: Mapping[str, str] = field(default_factory=dict)
    unset: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class InstalledPooler:
    """A Pooler with its group and the virtual IPs of that group."""

    resource: pb.Pooler
    group: pb.Group
    virtual_ips: Sequence[pb.VirtualIP]


async def find_pooler(cluster: Client, database: Database) -> InstalledPooler | None:
    """Return the pooler of a database, or None if it has none."""
    key = database.group.metadata.name, database.resource.metadata.name
    for obj in (await cluster.list("Pooler")).objects:
        pooler, name = obj.pooler, obj.pooler.metadata.group
        if (pooler.spec.database_group, pooler.spec.database) == key and not pooler.metadata.HasField("deleting"):
            group = next(o.group for o in (await cluster.list("Group")).objects if o.group.metadata.name == name)
            virtual_ips = [o.virtual_ip for o in (await cluster.list("VirtualIP", name)).objects]
            return InstalledPooler(pooler, group, virtual_ips)
    return None


async def configure_pooler(cluster: Client, database: Database, options: PoolerOptions) -> None:
    """Create the pooler of a database or change it, and wait until it runs.

    Raise ``Refused`` before anything is stored if a node lacks PgBouncer or its PgBouncer rejects the settings.
    """
    installed = await find_pooler(cluster, database)
    if installed is None:
        group, virtual_ip, pooler = await _build_objects(cluster, database, options.address)
        others = [wrap(group), wrap(virtual_ip)]
    else:
        _check_address_is_unchanged(installed, options.address)
        group, others = installed.group, []
        metadata = installed.resource.metadata
        pooler = pb.Pooler(
            metadata=pb.Metadata(name=metadata.name, group=metadata.group, labels=metadata.labels),
            spec=installed.resource.spec,
        )
    _apply_options(pooler.spec, options)
    objects = [*others, wrap(pooler)]
    await cluster.apply(objects, dry_run=True)
    for node in group.spec.nodes:
        await _check_node(cluster, node.name, pooler.spec.settings)
    await cluster.apply(objects)
    await wait_until_running(cluster, map(ref_of, objects), START_TIMEOUT_SECONDS)


async def _build_objects(
    cluster: Client, database: Database, address: VirtualAddress | None
) -> tuple[pb.Group, pb.VirtualIP, pb.Pooler]:
    """Return the objects of a new pooler, which may run on the database's nodes in the network of ``address``."""
    database_group, name = database.group.metadata.name, f"{database.group.metadata.name}-pooler"
    if address is None:
        raise Refused(no_pooler_message(database_group))
    if any(obj.group.metadata.name == name for obj in (await cluster.list("Group")).objects):
        raise Refused(
            msg(
                "postgresql_pooler.group_exists",
                "group {group} already exists; delete it, or write a manifest for a Pooler in another group",
                group=name,
            )
        )
    nodes = database.group.spec.nodes
    remote_nodes = (await resolve_addresses(cluster, [node.name for node in nodes], address, ())).remote_nodes
    group = pb.Group(
        metadata=pb.Metadata(name=name),
        spec=pb.GroupSpec(nodes=[node for node in nodes if node.name not in remote_nodes], needs=[database_group]),
    )
    virtual_ip = pb.VirtualIP(
        metadata=pb.Metadata(name=f"{name}-ip", group=name), spec=pb.VirtualIPSpec(address=str(address))
    )
    spec = pb.PoolerSpec(database_group=database_group, database=database.resource.metadata.name, after=[f"{name}-ip"])
    return group, virtual_ip, pb.Pooler(metadata=pb.Metadata(name=name, group=name), spec=spec)


def no_pooler_message(group: str) -> str:
    return msg(
        "postgresql_pooler.none",
        t"{group} has no pooler; create one with 'hasys postgresql pooler {group} --address ADDRESS/PREFIX'",
    )


def _check_address_is_unchanged(installed: InstalledPooler, address: VirtualAddress | None) -> None:
    if address is not None and str(address) not in (virtual_ip.spec.address for virtual_ip in installed.virtual_ips):
        raise Refused(
            msg(
                "postgresql_pooler.address_changed",
                "the pooler of {group} has another address; to change it, remove the pooler with --remove first",
                group=installed.resource.spec.database_group,
            )
        )


def _apply_options(spec: pb.PoolerSpec, options: PoolerOptions) -> None:
    if options.port is not None:
        spec.port = options.port
    if options.pause_timeout is not None:
        spec.pause_timeout.CopyFrom(duration(options.pause_timeout))
    for name in options.unset:
        spec.settings.pop(name, None)
    spec.settings.update(options.settings)


async def _check_node(cluster: Client, node: str, settings: Mapping[str, str]) -> None:
    command = ["sh", "-c", _CHECK_SCRIPT, "hasys-check", render_check_file(settings)]
    result = await run_on_node(cluster, node, command, CHECK_TIMEOUT_SECONDS)
    if result.exit_code == _NOT_INSTALLED_STATUS:
        raise Refused(concat(node, ": ", not_installed_message()))
    if error := find_settings_error(result.output):
        raise Refused(concat(node, ": ", error))
