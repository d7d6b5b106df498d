"""The interfaces between the protocol and its environment: replica metadata, log, other nodes and the store.

A slow operation returns at once and invokes its callback in the same thread, either immediately or later. If the
operation fails, the callback is not invoked. The implementation calls :meth:`Primary.on_failed` or
:meth:`Receiver.on_failed` instead, because the failure ends the incarnation of the replica.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.storage_interfaces import ObjectStore
from hasys.model.in_sync_set import Change, CopySet, ReplicaMetadata
lazy from hasys.directories.protocol.messages import ToReceiver

type Callback = Callable[[], None]
type Buffer = bytes | bytearray | memoryview


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Identifies a checkpoint and the log segment that it opens."""

    name: bytes
    """A random name. Two replicas that know the same name were identical at that checkpoint."""
    max_id: ObjectId
    """Objects with a greater ID were created after the checkpoint."""


@dataclass(frozen=True, slots=True)
class IntentRecord:
    """A record in the write-intent log: an object that may differ between replicas."""

    id: ObjectId
    ancestors: tuple[ObjectId, ...] = ()
    """The directories between the root and the object when the record was written, excluding the root."""
    first_extent: int = 0
    extent_count: int = 0
    """The number of extents, starting at ``first_extent``, that may differ in addition to the attributes.

    0 covers the attributes and, for a directory, its entries. For a directory, a positive count covers its whole
    subtree.
    """
    hard_linked: bool = False
    """Whether the object had several names, so that it may also be somewhere else."""
    name: bytes = b""
    """The name of the object when the record was written, which saves a search. Empty if it is unknown."""


@dataclass(frozen=True, slots=True)
class ProgressCounter:
    """One side of a counter that two replicas share. See :mod:`hasys.model.progress_counters`."""

    count: int = 0
    time: int = 0
    """The Unix time at which the primary last advanced it."""


class WriteIntentLog(Protocol):
    """The on-disk log of everything that may differ from the other replicas.

    The log has one segment for each checkpoint. It survives every failure that the replica survives.
    """

    @property
    def counters(self) -> Mapping[str, ProgressCounter]:
        """The progress counters that were stored last, or that are being stored, by the node of the other replica."""

    def store_counters(self, counters: Mapping[str, ProgressCounter], on_done: Callback) -> None:
        """Replace the progress counters, and call ``on_done`` once that is durable. They belong to no segment."""

    def durable_checkpoints(self) -> Sequence[Checkpoint]:
        """Return the durable checkpoints, oldest first."""

    def add(self, records: Sequence[IntentRecord], on_done: Callback) -> None:
        """Append records to the newest segment, whether or not its checkpoint is durable.

        ``on_done`` is called once the records are on disk. Callbacks run in the order of the calls. Nothing is written
        if the log has no segment.
        """

    def records_since(self, name: bytes) -> Iterable[IntentRecord]:
        """Return the records of the named segment and all later ones, including those not yet on disk."""

    def open(self, checkpoint: Checkpoint) -> None:
        """Open a new segment, which receives all later records. Its checkpoint is not durable yet."""

    def mark_durable(self, name: bytes, on_done: Callback) -> None:
        """Record that all changes before the named checkpoint are on disk.

        A replica that has the same checkpoint then differs at most by the records logged since.
        """

    def drop_before(self, name: bytes) -> None:
        """Delete the segments before the named one, which every node has reached."""

    def merge(self, name: bytes) -> None:
        """Merge the named segment, which is not the newest of any replica, into its predecessor."""

    def clear(self, on_done: Callback) -> None:
        """Delete all segments, and call ``on_done`` once that is durable."""


class MetadataStore(Protocol):
    """The persistent metadata of a replica."""

    @property
    def metadata(self) -> ReplicaMetadata:
        """The metadata that was written last, or that is being written."""

    def write(self, metadata: ReplicaMetadata, on_done: Callback) -> None:
        """Write the metadata, and call ``on_done`` once it and all earlier writes are on disk."""


class Spool(Protocol):
    """The messages of one batch on the local disk.

    The primary spools a batch before sending it, and an asynchronous replica spools it before applying it.
    """

    @property
    def size(self) -> int:
        """The size of the spool in bytes."""

    @property
    def sealed(self) -> bool:
        """Whether this process or an earlier one has sealed the spool."""

    def free_bytes(self) -> int:
        """Return how many more bytes the spool may use. The limit leaves disk space for the application."""

    def add(self, message: ToReceiver) -> bool:
        """Append a message. Return False if it does not fit, in which case the contents are unusable."""

    def read(self, start: int = 0) -> Iterator[ToReceiver]:
        """Yield the messages in order, except for the first ``start`` ones. Raises ``SpoolDamagedError``."""

    def last_message(self) -> ToReceiver | None:
        """Return the last message of a sealed spool, if there is one. Raises ``SpoolDamagedError``."""

    def seal(self, on_done: Callback) -> None:
        """Finish the spool, and call ``on_done`` once it is as durable as the replica itself."""

    def clear(self, on_done: Callback = lambda: None) -> None:
        """Empty the spool, and call ``on_done`` once that is durable."""


class PeerConnection(Protocol):
    """A connection to the worker on another node. Frames arrive in order and unchanged, or not at all."""

    def send(self, parts: Sequence[Buffer]) -> None:
        """Send the parts of one frame. The caller may modify them afterwards, because unsent data is copied."""

    def backlog(self) -> int:
        """Return the number of bytes that have not been sent yet."""

    def close(self, reason: str) -> None:
        """Close the connection. No more messages are delivered, and no disconnect callback is invoked."""


@dataclass(frozen=True, slots=True)
class StoreResponse:
    """The response to a request to change the in-sync set."""

    record: CopySet | None = None
    """The record after the change, or the record that caused the refusal. None if the outcome is unknown."""
    refusal: str = ""
    """The reason why nothing was changed, or an empty string."""
    standalone: bool = False
    """Whether there is no quorum and this node may continue without one, so that it decides the set itself."""
    stops_alone: bool = False
    """Whether this node has no right, and its programs write only to save their state before they exit."""


class InSyncStore(Protocol):
    """The group's in-sync set in the cluster store, reached through the agent."""

    def request(self, change: Change, generation: int, on_response: Callable[[StoreResponse], None]) -> None:
        """Request a change to the given generation of the set.

        ``on_response`` is always called, within a few seconds at most. The response never comes from a mere read of the
        record. If the other node of a two-node cluster may take over, a smaller set is declared to the guard first, so
        that an arbiter disk, if there is one, shows it before any write is acknowledged under it.
        """


@dataclass(frozen=True, slots=True)
class LocalReplica:
    """The replica on this node, in its current incarnation."""

    node: str
    incarnation: str
    """Identifies the boot, the mount and the number of write-back failures. It changes whenever one of them does."""
    objects: ObjectStore
    log: WriteIntentLog
    metadata_store: MetadataStore
