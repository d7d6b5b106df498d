"""The control protocol between an agent and a group's directory worker: JSON lines over a Unix socket.

The worker listens. The agent connects and sends :class:`Settings` first. If the agent dies, the worker keeps serving
and the next agent reconnects. The worker uses only the newest connection.

The field names and each class's ``WIRE_NAME``, or else its own name, are the wire format and must not change.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from hasys.model.in_sync_set import Change, CopySet, ReplicaMetadata
from hasys.model.weekly_hours import WeeklyHours
from hasys.util import dataclass_json

MAX_LINE_BYTES = 1 << 20


def greeting(group: str) -> bytes:
    """Return the plain-text line with which a connecting worker names the group that it wants to reach."""
    return f"hasys directories 1 {group}\n".encode()


# ---- from the agent


@dataclass(frozen=True, slots=True)
class Directory:
    """One replicated directory of the group."""

    name: str
    """The name of the directory's resource."""
    path: str
    exclude: tuple[str, ...] = ()
    """The paths and patterns that are not replicated. See :mod:`hasys.model.directory_exclusions`."""
    hidden: bool = False
    """Whether the path looks empty on nodes where the group is not running. Otherwise it is readable there."""
    exported: bool = False
    """Whether an NFS server exports the directory, so that files need the same inode numbers on every node."""


@dataclass(frozen=True, slots=True)
class Peer:
    """The addresses at which another node accepts replication connections."""

    addresses: tuple[str, ...]
    port: int
    far: bool = False
    """Whether the node is at another site, so that its replica is asynchronous and no write waits for it."""
    may_write: bool = True
    """Whether this node's replica accepts that node as its primary."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The worker's configuration. It is the first message, and is sent again whenever it changes."""

    identity: str
    """Identifies the group's directories. It is the same on every node and never changes."""
    group: str
    node: str
    directories: tuple[Directory, ...]
    peers: Mapping[str, Peer]
    """The other nodes that may run the group."""
    ca: str
    certificate: str
    key: str
    data_dir: str
    """The node's data directory. A marker there records the replica, so that an unmounted disk is not taken for a new
    one.
    """
    loss_timeout: float = 2.0
    """The seconds without contact after which a replica may be dropped."""
    slow_timeout: float = 5.0
    """The seconds by which a change may take longer on a reachable replica than locally."""
    join_limit: int = 0
    """The bytes per second that are sent to a replica that is not in sync, or 0 for no limit."""
    compare_every: float = 0.0
    """The seconds between two verifications, or 0 to verify only on request."""
    round_every: float = 30.0
    """The seconds between two batches to a replica at another site."""
    announces_exclusions: bool = True
    """Only a worker of 0.6.0 reads this."""
    write_back: tuple[str, ...] = ()
    """The names of the directories in write-back mode. Only a primary uses this, so a change restarts no worker."""
    departing: tuple[str, ...] = ()
    """The other nodes at this site that are shutting down."""
    compare_limit: int = 0
    """The bytes per second that verifications read, or 0 for no limit."""
    compare_hours: tuple[WeeklyHours, ...] = ()
    """The windows in which a regular verification may run. Without any, it may always run."""
    prepares_handover: bool = False
    """Whether the group is about to move. The primary then starts a checkpoint, which shortens the final one."""
    expects_primary: bool = False
    """Whether the group is assigned to a node that has not become the primary yet."""
    has_backups: bool = field(default=False, metadata={"omit_empty": True})
    """Whether the clone of a backup is kept for the next one."""


@dataclass(frozen=True, slots=True)
class Promote:
    """Tells a directory worker to make its replica the primary, because the guard permits the group to start.

    A worker does this only once. :class:`State` reports when the directories are mounted.
    """

    WIRE_NAME = "Write"

    copies: CopySet
    """The in-sync set according to the store."""
    epoch: int
    on_oath: bool = False
    absent: tuple[str, ...] = ()
    """The nodes that the cluster has lost. The first write does not wait for them."""
    keeps: bool = False
    """See :attr:`hasys.model.in_sync_set.CopySet.kept`."""
    won: bool = False
    """See :attr:`hasys.model.in_sync_set.Begin.won`."""

    def is_blocked_by_external_change(self, node: str, metadata: ReplicaMetadata | None) -> bool:
        """Return whether the replica was modified outside hasys and no user has chosen it in spite of that."""
        return metadata is not None and metadata.modified and not (self.on_oath or self.copies.is_forced_by_user(node))


@dataclass(frozen=True, slots=True)
class StoreReply:
    """The store's response to a directory worker's request to change the in-sync set.

    It answers the :class:`StoreRequest` with the same number.

    The other fields correspond to those of :class:`hasys.directories.protocol.environment_interfaces.StoreResponse`.
    """

    WIRE_NAME = "Answer"

    number: int
    copies: CopySet | None = None
    refused: str = ""
    alone: bool = False
    stops_alone: bool = False


@dataclass(frozen=True, slots=True)
class Stop:
    """Tells the worker to unmount, bring the other replicas up to date, and exit.

    A primary whose directory is still in use reports that instead.
    """

    WIRE_NAME = "End"

    to: str = ""
    """The node at another site to which the group moves. Its replica gets a final batch and is then in sync."""


@dataclass(frozen=True, slots=True)
class Verify:
    """Tells the primary to verify all other in-sync replicas now."""

    WIRE_NAME = "Compare"


@dataclass(frozen=True, slots=True)
class Freeze:
    """Tells a secondary replica to apply no changes until the agent's next message, or for at most ``seconds``.

    The worker replies with the :class:`Event` ``Holds``, and later with ``GoesOn``. If the hold ended too early, the
    text of ``GoesOn`` says why.
    """

    WIRE_NAME = "Hold"

    seconds: float


@dataclass(frozen=True, slots=True)
class Thaw:
    """Tells a secondary replica to resume applying changes after a :class:`Freeze`."""

    WIRE_NAME = "GoOn"


# ---- from the worker


class Role(StrEnum):
    """The current role of a worker."""

    IDLE = "Idle"
    """The worker has no settings yet, or cannot use its replica. ``State.trouble`` says why."""
    RECEIVING = "Receiving"
    BEGINNING = "Beginning"
    WRITING = "Writing"
    """The worker is the primary and has mounted the directories, so the application may start."""
    ENDING = "Ending"


@dataclass(frozen=True, slots=True)
class VerificationStatus:
    """The progress of an unfinished verification. A figure is 0 if it is unknown."""

    bytes_done: int = 0
    files_done: int = 0
    bytes_total: int = 0
    paused: bool = False
    rate: float = 0.0
    seconds_left: float = 0.0


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """The status of another node's replica, as the primary sees it."""

    WIRE_NAME = "Standing"

    in_step: bool = False
    since: float = 0.0
    """The time at which ``in_step`` last changed, in seconds since the epoch."""
    why: str = ""
    """The reason why the replica is not in sync."""
    bytes_left: int = 0
    files_left: int = 0
    rate: float = 0.0
    """The resync rate in bytes per second."""
    still: float = 0.0
    """The seconds for which the resync has made no progress."""
    joining: bool = False
    """Whether the replica is being resynced."""
    seconds_left: float = 0.0
    """The estimated seconds until the resync is complete, or 0 if that is unknown."""
    far: bool = False
    """Whether the replica is at another site, and so asynchronous rather than in sync."""
    until: float = 0.0
    """The time at which the primary had the replica's state, in seconds since the epoch, or 0 if it has no consistent
    state.
    """
    current: bool = False
    """Whether nothing has changed since ``until``."""
    verification: VerificationStatus | None = None
    progress: int = 0
    """Rises while the primary is stopping and the replica's checkpoint or batch advances."""


@dataclass(frozen=True, slots=True)
class State:
    """The worker's status. It is sent after ``Settings``, after each change, and every second during a transfer."""

    role: str
    """A value of :class:`Role`."""
    life: str = ""
    """The incarnation of the local replica, by which the store recognizes an in-sync one.

    Empty if there is no replica.
    """
    notes: ReplicaMetadata | None = None
    trouble: str = ""
    """The reason why the replica cannot be used, as one line that includes the remedy."""
    copies: CopySet | None = None
    """The in-sync set, if this worker is the primary."""
    nodes: Mapping[str, PeerStatus] = field(default_factory=dict)
    """The primary's view of the other replicas."""
    directories: tuple[Directory, ...] = ()
    """The directories that this worker holds. If the settings have others, the next worker uses those."""
    listed: int = 0
    """The approximate number of places in which a replica that is not in sync may differ."""
    write_back: tuple[str, ...] = ()
    """The names of the directories that this primary has mounted in write-back mode."""
    is_flushing: bool = False
    """Whether the checkpoint for :attr:`Settings.prepares_handover` is in progress."""
    has_lingering_mount: bool = False
    """Whether programs in another mount namespace can still use a directory that was unmounted and flushed."""
    progress: int = 0
    """Rises while the work that a promotion has to wait for advances: an inspection, or a batch from another site."""
    records_changes: bool = field(default=False, metadata={"omit_empty": True})
    """Whether the worker serves clone processes."""
    is_broken: bool = field(default=False, metadata={"omit_empty": True})
    """Whether an idle worker has failed to open its replica, and is not merely still inspecting it."""
    stop_wait: str = field(default="", metadata={"omit_empty": True})
    """What a primary that is stopping waits for."""
    is_path_missing: bool = field(default=False, metadata={"omit_empty": True})
    """Whether it has failed because one of the directories does not exist."""
    checkpoint: str = field(default="", metadata={"omit_empty": True})
    """The hexadecimal ``max_id`` of the newest checkpoint when the worker opened the replica."""
    counts: Mapping[str, int] = field(default_factory=dict, metadata={"omit_empty": True})
    """The counts of the progress counters at that time, by the node of the other replica."""


@dataclass(frozen=True, slots=True)
class StoreRequest:
    """The primary's request to the store to change the set of in-sync replicas, given that set's generation."""

    WIRE_NAME = "Ask"

    number: int
    change: Change
    generation: int


@dataclass(frozen=True, slots=True)
class Event:
    """An event for the group's history."""

    kind: str
    """The kind of event, such as ``DirectoryCopies``, ``CopyOutdated`` or ``FilesSetAside``."""
    text: str
    node: str = ""
    replica: str = ""
    """The node whose replica ``verdict`` concerns."""
    verdict: str = ""
    """``same`` if a comparison found no difference, ``different`` if the replica was dropped, and otherwise empty."""
    is_expected: bool = field(default=False, metadata={"omit_empty": True})
    """Whether ``FilesSetAside`` is about a first copy, which ``DataQuarantined`` reports well enough."""


type ToWorker = Settings | Promote | StoreReply | Stop | Verify | Freeze | Thaw
type ToAgent = State | StoreRequest | Event


def encode_line(message: ToWorker | ToAgent) -> bytes:
    """Encode a message as one line, including the newline."""
    return dataclass_json.encode(message) + b"\n"


class MessageDecoder:
    """Splits the byte stream from one side into messages."""

    def __init__(self, kind: Any) -> None:
        """Create a decoder for ``kind``, which is ``ToWorker`` or ``ToAgent``."""
        self._kind = kind
        self._rest = b""

    def feed(self, data: bytes) -> list[Any]:
        """Add received data, and return the messages that are now complete.

        Raises :class:`hasys.util.dataclass_json.DecodeError`.
        """
        *lines, self._rest = (self._rest + data).split(b"\n")
        if len(self._rest) > MAX_LINE_BYTES:
            raise dataclass_json.DecodeError(f"line exceeds {MAX_LINE_BYTES} bytes")
        return [dataclass_json.decode(self._kind, line) for line in lines]
