"""The OcfResource kind: a service that an OCF resource agent starts, monitors and stops."""

import re
from collections.abc import Container, Iterator
from typing import TYPE_CHECKING, NamedTuple

from hasys.api.schema.kinds.base import RESTARTS_COLUMN, Column, Ref, ResourceKind, RestartRole
from hasys.api.schema.promotion import record_of
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.api.schema.string_formats import check_mount_point
from hasys.model.coded_messages import msg
from hasys.model.data_holders import DataHolders, of_promotion
from hasys.model.farm_names import farm_of
from hasys.model.lost_node_hazard import Hazard
from hasys.model.secret_patterns import is_secret_name
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState

DEFAULT_TIMEOUT_SECONDS = 20.0
"""The timeout of an action for which neither the spec nor the agent's metadata has one."""
META_PREFIX = "CRM_meta_"
"""The prefix of the parameters that the cluster manager sets."""
UNMOUNT_TIMEOUT_SECONDS = 5.0
"""The time that a lost node gets to unmount a Filesystem, which is the default of a SharedDisk."""

PROCESS_AGENTS = frozenset((
    "anything", "apache", "asterisk", "azure-lb", "dhcpd", "dovecot", "galera", "garbd", "gcp-ilb", "jboss", "kamailio",
    "mariadb", "minio", "mysql", "mysql-proxy", "nagios", "named", "nginx", "oralsnr", "pgagent", "pgsql", "pgsqlms",
    "postfix", "pound", "proftpd", "Pure-FTPd", "redis", "rsyncd", "rsyslog", "slapd", "Squid", "syslog-ng", "tomcat",
    "varnish", "vsftpd", "zabbixserver",
))  # fmt: skip
"""The agents whose service consists only of processes, so that killing them ends it."""
HARMLESS_AGENTS = frozenset(("Delay", "Dummy", "MailTo", "Stateful", "ethmonitor", "ping", "symlink"))
"""The agents whose resource does no harm if it stays active on a lost node."""
ADDRESS_AGENTS = frozenset(("IPaddr", "IPaddr2", "IPv6addr"))
STORAGE_AGENTS = frozenset((
    "Filesystem", "LVM", "LVM-activate", "Raid1", "ZFS", "crypt", "gcp-pd-move", "iscsi", "mdraid",
    "openstack-cinder-volume", "oraasm", "vdo-vol",
))  # fmt: skip
"""The agents that provide the disks on which later resources have their data."""
GUEST_AGENTS = frozenset(("VirtualDomain", "Xen", "docker", "docker-compose", "lxc", "podman"))
"""The agents whose service writes from outside the resource's cgroup."""
_UNFENCED_AGENTS = (
    STORAGE_AGENTS | GUEST_AGENTS | ADDRESS_AGENTS | {"ManageRAID", "ManageVE", "VIPArip", "rkt", "vmware"}
)
"""The agents whose resource keeps writing, or answering clients, after a fence."""
_SHAREABLE_FILE_SYSTEMS = ("cifs", "glusterfs", "ceph", "nfs", "nfs4", "none", "smbfs", "tmpfs")
"""The types that two nodes may have mounted at once. A bind mount has the type none."""
_STANDARD_PROVIDERS = ("ocf:heartbeat:", "ocf:pacemaker:")
_LOCAL_FILE_SYSTEMS = ("ext2", "ext3", "ext4", "xfs")
_DEVICE_TAG = re.compile(r"(?:(?P<uuid>-U ?|--uuid |UUID=)|-L ?|--label |LABEL=)(?P<value>[\w.-]+)", re.ASCII)


class Mount(NamedTuple):
    """The block device and the mount point of a Filesystem resource."""

    device: str
    point: str


def is_standard_agent(agent: str, types: Container[str]) -> bool:
    """Return whether the agent is one of these types. An agent of another provider may do anything."""
    provider, _, resource_type = agent.removeprefix("ocf:").partition(":")
    return provider in ("heartbeat", "pacemaker") and resource_type in types


def is_semisynchronous(agent: str) -> bool:
    """Return whether the agent sets up semisynchronous replication with GTIDs, and syncs each commit."""
    return is_standard_agent(agent, ("mariadb",))


def is_process_agent(agent: str) -> bool:
    return is_standard_agent(agent, PROCESS_AGENTS)


def explain_unsupported_promotion(agent: str) -> str:
    """Return why a promotable agent cannot work with hasys, or "" if no reason is known."""
    # PAF recognizes a switchover and a crash by the other actions of Pacemaker's transition, and skips checks without.
    if agent.rpartition(":")[2] != "pgsqlms":
        return ""
    return msg(
        "promotable.paf_unsupported",
        "PAF (pgsqlms) works only with Pacemaker; use a PostgreSQL resource instead (see 'hasys help --manual "
        "postgresql')",
    )


def find_mount(spec: pb.OcfResourceSpec) -> Mount | None:
    """Return the mount of a Filesystem resource if the guard can unmount it, or None."""
    device, point = spec.parameters.get("device", ""), spec.parameters.get("directory", "").rstrip("/")
    if spec.agent != "ocf:heartbeat:Filesystem" or spec.parameters.get("fstype") not in _LOCAL_FILE_SYSTEMS:
        return None
    if tag := _DEVICE_TAG.fullmatch(device):
        device = f"/dev/disk/by-{'uuid' if tag['uuid'] else 'label'}/{tag['value']}"
    is_device = re.fullmatch(r"/dev(/(?!\.\.?(/|$))[!-.0-~]+)+", device) is not None and len(device) <= 1024
    return Mount(device, point) if is_device and len(point) <= 1024 and not check_mount_point(point) else None


def instance_name(resource: pb.OcfResource) -> str:
    """Return the value of ``OCF_RESOURCE_INSTANCE``. It is the same on every node, also in a farm."""
    return resource.spec.instance or f"{farm_of(resource.metadata.group)}_{resource.metadata.name}"


def _check_spec(resource: pb.OcfResource) -> Iterator[Problem]:
    for name in sorted(resource.spec.parameters):
        if name.startswith(META_PREFIX):
            yield f"spec.parameters.{name}", msg("ocf.meta_parameter", "is set by hasys; remove it")


def _check_against_state(ref: Ref, resource: pb.OcfResource, state: PendingState) -> Iterator[Problem]:
    yield from _check_no_new_secret(ref, resource, state)
    yield from _check_instance_name(ref, resource, state)


def _check_no_new_secret(ref: Ref, resource: pb.OcfResource, state: PendingState) -> Iterator[Problem]:
    """A secret that is stored or comes from a backup is accepted, so that its resource can be changed and restored."""
    if state.is_being_restored(ref.group):
        return
    known = (state.stored.get(ref) or pb.Object()).ocf_resource.spec.parameters
    for name, value in sorted(resource.spec.parameters.items()):
        if is_secret_name(name) and value not in ("", known.get(name)):
            message = msg(
                "ocf_check.new_secret", "would be visible to every viewer of the group; move it to secretFile"
            )
            yield f"spec.parameters.{name}", message


def _check_instance_name(ref: Ref, resource: pb.OcfResource, state: PendingState) -> Iterator[Problem]:
    """Check that no other resource has the same instance name, because both would use the same state files."""
    name = instance_name(resource)
    for other, obj in state.objects(ref.kind):
        is_same_resource = (farm_of(other.group), other.name) == (farm_of(ref.group), ref.name)
        if not is_same_resource and instance_name(obj.ocf_resource) == name:
            message = msg(
                "validation.already_claimed",
                "{value} is already used by {other} of group {group!r}",
                value=name,
                other=other,
                group=other.group,
            )
            yield "spec.instance", message + state.prune_hint(other, ref)
            return


def _needs_node_fencing(resource: pb.OcfResource) -> bool:
    spec = resource.spec
    return not (is_standard_agent(spec.agent, PROCESS_AGENTS | HARMLESS_AGENTS) or find_mount(spec))


def _mounts_shared_storage(resource: pb.OcfResource) -> bool:
    mount = find_mount(resource.spec)
    return mount is not None and not mount.device.startswith("/dev/drbd")


def _find_hazard(resource: pb.OcfResource) -> Hazard:
    spec = resource.spec
    if resource.status.unreserved_in_guest:
        return Hazard.PAUSE
    if is_standard_agent(spec.agent, ("Filesystem",)):
        is_safe = find_mount(spec) or spec.parameters.get("fstype") in _SHAREABLE_FILE_SYSTEMS
        return Hazard.NONE if is_safe else Hazard.HANG
    is_unknown = not spec.agent.startswith(_STANDARD_PROVIDERS)
    # The guard waits for the stop action of an escaped program, so a watchdog is sufficient.
    is_outside = resource.status.escaped or is_standard_agent(spec.agent, _UNFENCED_AGENTS)
    return Hazard.HANG if is_unknown or is_outside else Hazard.NONE


def _restart_role(resource: pb.OcfResource) -> RestartRole:
    spec = resource.spec
    if is_standard_agent(spec.agent, STORAGE_AGENTS):
        return RestartRole.STORAGE
    # The stop of a promotable resource only demotes it.
    return RestartRole.KEPT if spec.promotable or is_standard_agent(spec.agent, ADDRESS_AGENTS) else RestartRole.PROGRAM


def _find_notes(resource: pb.OcfResource, group: pb.Group | None) -> Iterator[str]:
    if is_standard_agent(resource.spec.agent, ADDRESS_AGENTS):
        yield msg("ocf.prefer_virtual_ip", "use a VirtualIP instead, whose address the kernel blocks on a lost node")
    if reason := explain_unsupported_promotion(resource.spec.agent):
        yield reason
    is_mysql = resource.spec.promotable and is_standard_agent(resource.spec.agent, ("mariadb", "mysql"))
    if is_mysql and resource.spec.parameters.get("binary", "mysqld_safe").endswith("_safe"):
        yield msg(
            "promotable.hidden_restart", "set the parameter binary to the server, because mysqld_safe hides a crash"
        )
    stop_timeout = duration_field_seconds(resource.spec.timeouts, "stop")
    default = duration_field_seconds(pb.Failover(), "stop_timeout")  # It grows with the limits of the resources.
    limit = default if group is None else duration_field_seconds(group.spec.failover, "stop_timeout")
    if limit != default and stop_timeout > limit:
        yield msg(
            "ocf.stop_timeout_too_long",
            "timeouts.stop exceeds the {seconds:g} s after which the group is fenced; raise its failover.stopTimeout",
            seconds=limit,
        )


def _describe_salvage(node: str, entry_id: str, _location: str) -> str:
    return msg(
        "quarantine_restore.promotable",
        "hasys cannot put the data of a promotable resource back; on {node}, run 'hasys data quarantine export "
        "{id} /var/tmp/found', read that copy with a separate redis-server (--dir) or with mariadb-binlog, and repeat "
        "the missing writes on the primary (see 'hasys help --manual ocf-promotable')",
        node=node,
        id=entry_id,
    )


def _read_holders(_group: pb.Group, resource: pb.OcfResource) -> DataHolders:
    is_replicated = resource.spec.promotable and not resource.metadata.HasField("deleting")
    return of_promotion(record_of(resource.status.promotion)) if is_replicated else DataHolders()


KIND = ResourceKind[pb.OcfResource](
    name="OcfResource",
    field="ocf_resource",
    plural="ocfresources",
    aliases=("ocf",),
    message=pb.OcfResource,
    replica_states=("Stopped", "Starting", "Unpromoted", "Following", "Promoting", "Primary", "Broken"),
    describe_salvage=_describe_salvage,
    check_spec=_check_spec,
    stop_timeout=lambda resource: duration_field_seconds(resource.spec.timeouts, "stop"),
    check_in_state=_check_against_state,
    find_notes=_find_notes,
    credential_files=lambda resource: (resource.spec.secret_file,),
    read_holders=_read_holders,
    editable=("timeouts", "checkInterval", "restart"),
    start_duration=lambda resource: duration_field_seconds(resource.spec.timeouts, "start") or DEFAULT_TIMEOUT_SECONDS,
    unmount_timeout=lambda resource: UNMOUNT_TIMEOUT_SECONDS if find_mount(resource.spec) else None,
    needs_node_fencing=_needs_node_fencing,
    mounts_shared_storage=_mounts_shared_storage,
    find_hazard=_find_hazard,
    restart_role=_restart_role,
    columns=(Column("AGENT", lambda resource: resource.spec.agent),),
    status_columns=(RESTARTS_COLUMN,),
    needs_software=True,
)
