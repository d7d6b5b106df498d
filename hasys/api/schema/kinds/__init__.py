"""The registry of object kinds, and accessors for the ``Object`` envelope.

Objects are protobuf messages. Treat a shared object as immutable, and copy it before changing it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from google.protobuf.message import Message

from hasys.v1 import objects_pb2 as pb

Resource: TypeAlias = (
    pb.VirtualIP
    | pb.Application
    | pb.Delay
    | pb.SharedDisk
    | pb.ReplicatedVolume
    | pb.PostgreSQL
    | pb.ReplicatedDirectory
    | pb.ConfigFile
    | pb.Share
    | pb.LoadBalancer
    | pb.DnsName
    | pb.Database
    | pb.CommandStep
    | pb.SystemdUnit
)
"""The message types of the resources that a group runs."""

ObjectMessage: TypeAlias = (
    pb.Group
    | pb.Node
    | Resource
    | pb.Monitor
    | pb.Fencing
    | pb.Operation
    | pb.Event
    | pb.Cluster
    | pb.Access
    | pb.Manager
)
"""The message types that an envelope can hold."""

API_VERSION = "hasys/v1"


class Ref(NamedTuple):
    """The identity of an object. ``group`` is empty for objects that do not belong to a group."""

    kind: str
    group: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind}/{self.name}"

    def key(self) -> pb.Key:
        return pb.Key(kind=self.kind, group=self.group, name=self.name)

    @staticmethod
    def of_key(key: pb.Key) -> Ref:
        return Ref(key.kind, key.group, key.name)


@dataclass(frozen=True, slots=True)
class Kind:
    """The description of one kind of object."""

    name: str
    field: str
    """The name of the kind's field in the ``Object`` envelope."""
    plural: str
    aliases: tuple[str, ...]
    message: type[Message]
    grouped: bool = False
    """Whether objects of this kind belong to a group, which their key names."""
    is_monitor: bool = False
    """Whether the kind belongs to a group without being a resource, so that it is never started, stopped or waited
    for.
    """
    user_writable: bool = False
    """Whether users write the kind with ``apply``. hasys writes the other kinds itself."""


KINDS: dict[str, Kind] = {
    kind.name: kind
    for kind in (
        Kind("Group", "group", "groups", ("grp",), pb.Group, user_writable=True),
        Kind("Node", "node", "nodes", ("no",), pb.Node),
        Kind("VirtualIP", "virtual_ip", "virtualips", ("vip", "vips"), pb.VirtualIP, grouped=True, user_writable=True),
        Kind(
            "Application",
            "application",
            "applications",
            ("app", "apps"),
            pb.Application,
            grouped=True,
            user_writable=True,
        ),
        Kind("Delay", "delay", "delays", (), pb.Delay, grouped=True, user_writable=True),
        Kind(
            "SharedDisk",
            "shared_disk",
            "shareddisks",
            ("disk", "disks"),
            pb.SharedDisk,
            grouped=True,
            user_writable=True,
        ),
        Kind("Database", "database", "databases", ("db", "dbs"), pb.Database, grouped=True, user_writable=True),
        Kind("Command", "command", "commands", ("cmd", "cmds"), pb.CommandStep, grouped=True, user_writable=True),
        Kind(
            "SystemdUnit",
            "systemd_unit",
            "systemdunits",
            ("unit", "units"),
            pb.SystemdUnit,
            grouped=True,
            user_writable=True,
        ),
        Kind(
            "ReplicatedVolume",
            "replicated_volume",
            "replicatedvolumes",
            ("volume", "volumes", "drbd"),
            pb.ReplicatedVolume,
            grouped=True,
            user_writable=True,
        ),
        Kind(
            "PostgreSQL",
            "postgresql",
            "postgresqls",
            ("pg", "postgres"),
            pb.PostgreSQL,
            grouped=True,
            user_writable=True,
        ),
        Kind(
            "ReplicatedDirectory",
            "replicated_directory",
            "replicateddirectories",
            ("directory", "directories", "dir", "dirs"),
            pb.ReplicatedDirectory,
            grouped=True,
            user_writable=True,
        ),
        Kind(
            "ConfigFile",
            "config_file",
            "configfiles",
            ("file", "files", "config"),
            pb.ConfigFile,
            grouped=True,
            user_writable=True,
        ),
        Kind("Share", "share", "shares", (), pb.Share, grouped=True, user_writable=True),
        Kind(
            "LoadBalancer",
            "load_balancer",
            "loadbalancers",
            ("lb", "lbs", "balancer"),
            pb.LoadBalancer,
            grouped=True,
            user_writable=True,
        ),
        Kind("DnsName", "dns_name", "dnsnames", ("dns",), pb.DnsName, grouped=True, user_writable=True),
        Kind("Monitor", "monitor", "monitors", ("mon",), pb.Monitor, grouped=True, is_monitor=True, user_writable=True),
        Kind("Fencing", "fencing", "fencings", ("fence", "fences"), pb.Fencing, user_writable=True),
        Kind("Access", "access", "accesses", (), pb.Access, user_writable=True),
        Kind("Manager", "manager", "managers", (), pb.Manager, user_writable=True),
        Kind("Operation", "operation", "operations", ("op", "ops"), pb.Operation),
        Kind("Event", "event", "events", ("ev",), pb.Event),
        Kind("Cluster", "cluster", "clusters", (), pb.Cluster, user_writable=True),
    )
}

MEMBER_KINDS: tuple[str, ...] = tuple(kind.name for kind in KINDS.values() if kind.grouped)
"""The kinds that belong to a group."""

RESOURCE_KINDS: tuple[str, ...] = tuple(kind.name for kind in KINDS.values() if kind.grouped and not kind.is_monitor)
"""The kinds that a group runs."""

_RESOURCES = frozenset(RESOURCE_KINDS)
_BY_FIELD = {kind.field: kind for kind in KINDS.values()}
_BY_MESSAGE: dict[type[Message], str] = {kind.message: kind.name for kind in KINDS.values()}
_BY_SPELLING = {
    spelling: kind
    for kind in KINDS.values()
    for spelling in (kind.name.lower(), kind.plural, *kind.aliases)
}  # fmt: skip


def find_kind(spelling: str) -> Kind | None:
    """Return the kind for a name, plural or alias such as ``VirtualIP``, ``virtualips`` or ``vip``, ignoring case."""
    return _BY_SPELLING.get(spelling.lower())


def kind_of(obj: pb.Object) -> Kind | None:
    field = obj.WhichOneof("kind")
    return _BY_FIELD[field] if field else None


def unwrap(obj: pb.Object) -> ObjectMessage:
    """Return the message inside the envelope. Raise ``ValueError`` if the envelope is empty."""
    field = obj.WhichOneof("kind")
    if field is None:
        raise ValueError("empty envelope")
    message: ObjectMessage = getattr(obj, field)
    return message


def metadata(obj: pb.Object) -> pb.Metadata:
    """Return the metadata of an object. Raise ``ValueError`` if the envelope is empty."""
    return unwrap(obj).metadata


def has_labels(obj: pb.Object, labels: Mapping[str, str]) -> bool:
    """Return whether the object has all of these labels with these values."""
    return not labels or labels.items() <= metadata(obj).labels.items()


def has_same_labels(message: ObjectMessage, other: ObjectMessage) -> bool:
    """Return whether the labels are equal. Empty labels take a shortcut, because protobuf compares maps slowly."""
    ours, theirs = message.metadata.labels, other.metadata.labels
    return not (ours or theirs) or ours == theirs


def ref_of(obj: pb.Object) -> Ref:
    """Return the identity of an object. Raise ``ValueError`` if the envelope is empty."""
    field = obj.WhichOneof("kind")
    if field is None:
        raise ValueError("empty envelope")
    meta = getattr(obj, field).metadata
    return Ref(_BY_FIELD[field].name, meta.group, meta.name)


def kind_name(message: ObjectMessage) -> str:
    return _BY_MESSAGE[type(message)]


def wrap(message: ObjectMessage) -> pb.Object:
    """Return an envelope that holds a copy of the message."""
    obj = pb.Object()
    getattr(obj, KINDS[kind_name(message)].field).CopyFrom(message)
    return obj


def executor_of(spec: pb.OperationSpec) -> str:
    """Return the node whose agent executes the operation, or "" if the controllers execute it."""
    node_types = (pb.OperationSpec.Run, pb.OperationSpec.RestartProcess)
    return spec.node if spec.type in node_types else spec.by if spec.type == pb.OperationSpec.Fence else ""


def copy_object(obj: pb.Object) -> pb.Object:
    new = pb.Object()
    new.CopyFrom(obj)
    return new


def resource_in(obj: pb.Object) -> Resource | None:
    """Return the resource in the envelope, or None if the envelope holds something else."""
    field = obj.WhichOneof("kind")
    if field is None or _BY_FIELD[field].name not in _RESOURCES:
        return None
    message: Resource = getattr(obj, field)
    return message


def group_of(obj: pb.Object) -> str:
    """Return the name of the group that an object is, belongs to or refers to, or "" if there is none."""
    match obj.WhichOneof("kind"):
        case "group":
            return obj.group.metadata.name
        case "operation":
            return obj.operation.spec.group
        case "event":
            regarding = obj.event.regarding
            return regarding.name if regarding.kind == "Group" else regarding.group
        case None:
            return ""
        case _:
            return unwrap(obj).metadata.group
