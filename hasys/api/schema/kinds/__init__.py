"""The registry of object kinds, and accessors for the ``Object`` envelope.

Each kind of resource is described in a module of this package. Every client imports these modules, so they import
nothing heavy.

Objects are protobuf messages. Treat a shared object as immutable, and copy it before changing it.
"""

from collections.abc import Mapping
from importlib import import_module
from typing import Any, cast

from google.protobuf.message import Message

from hasys.api.schema.kinds.base import Kind as Kind
from hasys.api.schema.kinds.base import Ref as Ref
from hasys.api.schema.kinds.base import Resource as Resource
from hasys.api.schema.kinds.base import ResourceKind
from hasys.v1 import objects_pb2 as pb

type ObjectMessage = (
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

_RESOURCE_MODULES = (
    "virtual_ip",
    "application",
    "delay",
    "shared_disk",
    "database",
    "command",
    "systemd_unit",
    "replicated_volume",
    "postgresql",
    "replicated_directory",
    "config_file",
    "share",
    "load_balancer",
    "dns_name",
    "pooler",
    "netbios_name",
    "ocf_resource",
    "scheduled_jobs",
)
"""The modules of this package that describe a kind of resource. Each one defines ``KIND``."""

RESOURCES: dict[str, ResourceKind[Any]] = {
    kind.name: kind for kind in (import_module(f"{__name__}.{module}").KIND for module in _RESOURCE_MODULES)
}
"""The kinds that a group runs, by name, in the order in which messages and tables list them."""

KINDS: dict[str, Kind] = {
    kind.name: kind
    for kind in (
        Kind("Group", "group", "groups", ("grp",), pb.Group, user_writable=True),
        Kind("Node", "node", "nodes", ("no",), pb.Node),
        *RESOURCES.values(),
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

RESOURCE_KINDS: tuple[str, ...] = tuple(RESOURCES)
"""The names of the kinds that a group runs."""

_BY_FIELD = {kind.field: kind for kind in KINDS.values()}
_BY_MESSAGE: dict[type, str] = {kind.message: kind.name for kind in KINDS.values()}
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
    """Return the specific message, such as a Group, inside a generic ``Object`` envelope.

    Raise ``ValueError`` if the envelope is empty.
    """
    field = obj.WhichOneof("kind")
    if field is None:
        raise ValueError("the envelope is empty")
    message: ObjectMessage = getattr(obj, field)
    return message


def metadata(obj: pb.Object) -> pb.Metadata:
    """Return the metadata of an object. Raise ``ValueError`` if the envelope is empty."""
    return unwrap(obj).metadata


def spec_of(message: ObjectMessage) -> Message:
    """Return the spec as a plain message, for code that works on any spec. An event has none."""
    assert not isinstance(message, pb.Event)
    return cast(Message, message.spec)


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
        raise ValueError("the envelope is empty")
    meta = getattr(obj, field).metadata
    return Ref(_BY_FIELD[field].name, meta.group, meta.name)


def kind_name(message: ObjectMessage) -> str:
    return _BY_MESSAGE[type(message)]


def resource_kind(resource: Resource) -> ResourceKind[Resource]:
    return RESOURCES[kind_name(resource)]


def wrap(message: ObjectMessage) -> pb.Object:
    """Return a generic ``Object`` envelope that holds a copy of a specific message, such as a Group."""
    obj = pb.Object()
    getattr(obj, KINDS[kind_name(message)].field).CopyFrom(message)
    return obj


def executing_node_of(spec: pb.OperationSpec) -> str:
    """Return the node whose agent executes the operation, or "" if the controllers execute it."""
    node_types = (pb.OperationSpec.Run, pb.OperationSpec.RestartProcess)
    return spec.node if spec.type in node_types else spec.by


def copy_object(obj: pb.Object) -> pb.Object:
    new = pb.Object()
    new.CopyFrom(obj)
    return new


def unwrap_resource(obj: pb.Object) -> Resource | None:
    """Return the resource in the envelope, or None if the envelope holds something else."""
    field = obj.WhichOneof("kind")
    if field is None or _BY_FIELD[field].name not in RESOURCES:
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
