"""The types in which a kind of object is described. See "Adding a kind of resource" in docs/development/README.md."""

from collections.abc import Callable, Iterable, Mapping, MutableSequence, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from google.protobuf.message import Message

from hasys.model.cluster_level import BASE_LEVEL
from hasys.model.data_holders import DataHolders
from hasys.model.lost_node_hazard import Hazard
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState

MissingReference = tuple[str, str, str]
"""A problem, followed by the group that is missing or lacks the resource to which the field refers."""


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


class ResourceSpec(Protocol):
    """The fields that the spec of every resource has."""

    @property
    def after(self) -> MutableSequence[str]: ...

    @property
    def on_start_failure(self) -> pb.OnFailure.ValueType: ...


class Resource(Protocol):
    """The protobuf message of any resource that a group runs, such as a virtual IP or a database."""

    @property
    def metadata(self) -> pb.Metadata: ...

    @property
    def spec(self) -> ResourceSpec: ...

    @property
    def status(self) -> pb.ResourceStatus: ...


class RestartRole(Enum):
    """What ``hasys restart`` does with a resource."""

    KEPT = auto()
    """It keeps running."""
    STORAGE = auto()
    """It keeps running, and so does everything that starts before it. A kind with a mount point counts as this."""
    PROGRAM = auto()
    """It restarts with its group, and with any resource that starts before it."""
    EXPORT = auto()
    """Like a program, but an address that starts after it restarts too, or clients would find their files missing."""
    STEP = auto()
    """It is repeated if it is named, or if it starts directly after a resource that restarts."""


class Column(NamedTuple):
    """A column of ``hasys config get``: its heading, the formatter of a cell, and whether it needs ``-o wide``."""

    heading: str
    format_cell: Callable[[Any], str]
    wide: bool = False


RESTARTS_COLUMN = Column("RESTARTS", lambda resource: str(resource.status.restarts))


def format_argv(command: Sequence[str]) -> str:
    """Join a command line and truncate it to 48 characters."""
    text = " ".join(command)
    return text if len(text) <= 48 else text[:47] + "…"


@dataclass(frozen=True)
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
    level: int = BASE_LEVEL
    """The cluster level that is required to store objects of this kind (:mod:`hasys.model.cluster_level`)."""


@dataclass(frozen=True, kw_only=True)
class ResourceKind[ResourceT: Resource](Kind):
    """The description of one kind of resource. No function does I/O.

    :class:`hasys.resources.kind_registration.Implementation` describes how a node runs the kind.
    """

    grouped: bool = True
    user_writable: bool = True
    feature_level: Callable[[ResourceT], tuple[str, int] | None] = lambda resource: None
    """Return a description and the level of a feature that the resource uses and that is newer than its kind."""

    complete_spec: Callable[[ResourceT, ResourceT | None], None] = lambda resource, stored: None
    """Fill in the defaults of an applied resource that depend on its stored version."""
    check_spec: Callable[[ResourceT], Iterable[Problem]] = lambda resource: ()
    """Yield the contradictions between fields that are individually valid."""
    check_in_state: Callable[[Ref, ResourceT, PendingState], Iterable[Problem | MissingReference]] = lambda *_: ()
    """Yield the conflicts between a valid resource and the other objects."""
    check_group: Callable[[Mapping[Ref, Resource]], Iterable[tuple[Ref, str, str]]] | None = None
    """Yield the problems among the resources of a group that has this kind, whenever a member is applied."""
    find_notes: Callable[[ResourceT, pb.Group | None], Iterable[str]] = lambda resource, group: ()
    """Yield the warnings of ``hasys apply`` about a valid resource. The group is None unless it is applied too."""
    farm_obstacle: str = ""
    """The reason why a farm cannot contain this kind, or "" if it can."""

    claims: Callable[[ResourceT], dict[str, str]] | None = None
    """Return the values that no other resource may use at the same time, by field. ``check_in_state`` enforces them."""
    mount_point: Callable[[ResourceT], str] | None = None
    """Return the path at which the resource is mounted on one node at a time."""
    replicated_path: Callable[[ResourceT], str] = lambda resource: ""
    """Return the directory that the group's worker must be able to open on every node, or "" if there is none."""
    is_backed_up: Callable[[ResourceT], bool] = lambda resource: False
    """Return whether the data of a resource with replicas or a mount point is backed up when its group is."""
    describe_salvage: Callable[[str, str, str], str] | None = None
    """Return the manual steps to the data in a quarantine entry, given its node, its ID and its location."""
    credential_files: Callable[[ResourceT], Iterable[str]] = lambda resource: ()
    """Return the paths of the keys and certificates that the spec names, with "" for an unset one."""
    used_groups: Callable[[ResourceT], Iterable[str]] = lambda resource: ()
    """Return the names of the groups that the resource connects to."""
    awaits_release: bool = True
    """Whether another group gets a claim or a mount point only after the resource that had it is gone."""
    has_replicas: bool = False
    """Whether each node has a replica that a monitor of type ``copy`` can watch."""
    replica_states: tuple[str, ...] = ()
    """The states that a node may report for its replica. Without any, the kind has no such reports."""
    read_holders: Callable[[pb.Group, ResourceT], DataHolders] = lambda group, resource: DataHolders()
    """Return which nodes have the resource's replicated data."""
    is_bound_to_site: bool = False
    """Whether its storage must be set up by hand on a node at another site."""
    published_addresses: Callable[[ResourceT], MutableSequence[str]] = lambda resource: []
    """Return the field that selects some of the group's virtual IPs by name."""
    needs_software: bool = False
    """Whether the resource runs the user's programs, which a new machine does not have."""
    handover_needs_leader: bool = False
    """Whether a failed Active of a pair must keep the resource's group while there is no leader."""
    has_owned_record: bool = False
    """Whether the resource has a replica record in its group, which a node of a pair can own."""

    editable: tuple[str, ...] = ()
    """The paths below ``spec`` that an editor may change, besides ``after`` and ``onStartFailure``.

    Never list a field that decides what a node runs, mounts or writes as root.
    """

    stop_timeout: Callable[[ResourceT], float] = lambda resource: 0.0
    """Return the seconds after which a graceful stop kills the program, if the spec sets that."""
    start_duration: Callable[[ResourceT], float] = lambda resource: 0.0
    """Return the seconds that a start may take according to the spec."""
    restart_role: Callable[[ResourceT], RestartRole] = lambda resource: RestartRole.KEPT
    """Return what a restart in place does with the resource."""
    outlives_lease: bool = True
    """Whether the resource can still act after the node's lease has expired."""
    can_freeze: Callable[[ResourceT], bool] = lambda resource: False
    """Return whether the resource is harmless to the next node with frozen cgroups and blocked addresses."""
    has_filtered_address: bool = False
    """Whether the resource gives clients an address that the guard blocks when the lease expires."""
    may_publish_node_address: bool = False
    """Whether the resource can direct clients to the node's own address, which the guard never blocks."""
    unmount_timeout: Callable[[ResourceT], float | None] | None = None
    """For a block device, return the seconds that a lost node gets to unmount it after its lease has expired.

    The result is None for a resource that mounts no device although others of its kind do.
    """
    needs_node_fencing: Callable[[ResourceT], bool] = lambda resource: False
    """Return whether the guard cannot undo all that the resource does, so that a lost node should be reset."""
    mounts_shared_storage: Callable[[ResourceT], bool] = lambda resource: False
    """Return whether the resource mounts a block device to which the next node would write too."""
    find_hazard: Callable[[ResourceT], Hazard] = lambda resource: (
        Hazard.ESCAPE if resource.status.escaped else Hazard.NONE
    )
    """Return how the resource can damage data from a lost node. The result may depend on its status."""
    shared_device: Callable[[ResourceT], str] | None = None
    """For a disk that all nodes reach, return its device."""
    may_be_reserved: Callable[[ResourceT], bool] = lambda resource: False
    """Return whether the storage may hold a reservation for that device."""
    quiesce: Callable[[ResourceT], pb.Quiesce | None] = lambda resource: None
    """Return the commands that freeze the resource for a backup, if it has any."""
    drill: Callable[[ResourceT], pb.ApplicationDrill | None] = lambda resource: None
    """Return the resource's own settings for drills, if it has any."""

    columns: tuple[Column, ...] = ()
    """The columns of ``hasys config get`` between the name and the node."""
    status_columns: tuple[Column, ...] = ()
    """The columns of ``hasys config get`` after the state."""
