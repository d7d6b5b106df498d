"""The messages between the workers of a group.

The primary also sends every change of :mod:`hasys.directories.protocol.changes` to its receivers.

Each frame carries a sequence number. The primary increments it for each change and each ordered request. A reply
carries the number that it refers to, and ``Applied`` acknowledges everything up to its number. A message that belongs
only to a resync carries the number of the preceding change.

The order and the types of the fields define the wire format (see :mod:`hasys.directories.protocol.wire`).
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum, IntFlag

from hasys.directories.protocol.changes import Change, ObjectId
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord, ProgressCounter
from hasys.directories.protocol.storage_interfaces import DigestDepth, ObjectState
from hasys.model.in_sync_set import CopySet

RECORDS_PER_FRAME = 2048
"""The maximum number of records in one frame."""
MAX_ANCESTORS_PER_FRAME = 1 << 14
"""A frame of records ends once they have this many ancestors in total, because the records of a deep tree are long."""

# ---- from the primary


@dataclass(frozen=True, slots=True)
class Hello:
    """The first message on a connection. The reply is ``HelloReply`` or ``StaleGeneration``."""

    identity: str
    """The identity of the group's directories."""
    in_sync_set: CopySet
    checkpoints: tuple[Checkpoint, ...]
    """The primary's durable checkpoints, newest first."""


@dataclass(frozen=True, slots=True)
class ExclusionsInUse:
    """The exclusions of the primary. It precedes ``Hello`` if the manifest has others, and needs cluster level 20."""

    exclusions: Mapping[str, tuple[str, ...]]
    """The excluded paths and patterns by directory name."""


@dataclass(frozen=True, slots=True)
class CheckCounter:
    """The primary's progress counter for this replica. It is the first message after the handshake."""

    counter: ProgressCounter


@dataclass(frozen=True, slots=True)
class AdvanceCounter:
    """A request to store the count after this one, which the primary has stored. The reply is ``CounterStored``.

    The count 0 only asks for the receiver's count.
    """

    counter: ProgressCounter


@dataclass(frozen=True, slots=True)
class Located:
    """The location of an object that later messages refer to by its ID."""

    id: ObjectId
    parent: ObjectId
    name: bytes


@dataclass(frozen=True, slots=True)
class Forgotten:
    """Tells a receiver that no message will use this object's ID until ``Located`` gives its location again."""

    id: ObjectId


@dataclass(frozen=True, slots=True)
class IntentRecords:
    """Records that the receiver must log before it processes any later message.

    After a ``Hello``, the receiver uses the same message to send its own records.
    """

    records: tuple[IntentRecord, ...]


def chunk_records(records: Sequence[IntentRecord]) -> Iterator[IntentRecords]:
    """Split records into messages that fit into a frame."""
    start = ancestors = 0
    for end, record in enumerate(records, 1):
        ancestors += len(record.ancestors)
        if end == len(records) or end - start == RECORDS_PER_FRAME or ancestors >= MAX_ANCESTORS_PER_FRAME:
            yield IntentRecords(tuple(records[start:end]))
            start, ancestors = end, 0


@dataclass(frozen=True, slots=True)
class Flush:
    """A request to fsync an object. The reply is ``Flushed``."""

    id: ObjectId
    data_only: bool


@dataclass(frozen=True, slots=True)
class StartCheckpoint:
    """A request to open a new log segment and flush everything to disk. The reply is ``CheckpointDurable``."""

    checkpoint: Checkpoint
    resync_failures: int = -1
    """For the final checkpoint of a resync, the number of ``ApplyFailed`` messages that the primary has handled;
    otherwise -1.

    If the receiver has sent exactly that many, it is consistent again.
    """


@dataclass(frozen=True, slots=True)
class TruncateLog:
    """Every node has reached this checkpoint, so the older log segments can be deleted."""

    name: bytes


@dataclass(frozen=True, slots=True)
class MergeSegment:
    """Tells a receiver that it can merge this write-intent log segment into its predecessor.

    The segment is not the newest of any replica.
    """

    name: bytes


@dataclass(frozen=True, slots=True)
class OpenSegment:
    """Starts a write-intent log segment on a receiver, at a checkpoint that an asynchronous replica reached.

    The records that follow were logged since this checkpoint.

    It is sent to a replica at the end of its resync.
    """

    checkpoint: Checkpoint


@dataclass(frozen=True, slots=True)
class SegmentsDurable:
    """Tells a receiver that its resync is complete, so these write-intent log segments count as durable too."""

    names: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class SetChanged:
    """The in-sync set has changed and must be stored. The reply is ``SetStored``."""

    in_sync_set: CopySet


@dataclass(frozen=True, slots=True)
class StartResync:
    """A resync starts. The receiver must mark itself as inconsistent before it changes any file."""

    full: bool
    """Whether the replicas have no common checkpoint, so that everything is compared."""
    back_up: bool
    """Whether the replica is on another timeline, and must back up everything that would be overwritten."""


@dataclass(frozen=True, slots=True)
class ResyncBase:
    """The base of the journal for the full resync that starts next. The records since then follow ``StartResync``."""

    checkpoint: Checkpoint


@dataclass(frozen=True, slots=True)
class FileProgress:
    """The leading extents of a file have been sent or found equal, in a full resync."""

    id: ObjectId
    extents: int
    """Their number: 0 when the transfer starts, and ``ALL_EXTENTS`` when it ends."""
    is_new: bool
    """Whether the transfer skips zeros, because it takes the receiver's file to be empty."""


class ListingStep(IntEnum):
    """What the receiver does with a directory listing."""

    CLEAR = 0
    """Move the entries that do not belong in the directory to the staging directory."""
    FILL = 1
    """Restore the entries that belong in the directory from the staging directory, and report those still missing."""
    VERIFY = 2
    """Only report the entries that are missing, different or extra."""


@dataclass(frozen=True, slots=True)
class Listing:
    """One part of the entries of a directory. The reply is ``ListingReply``."""

    directory: ObjectId
    step: ListingStep
    depth: DigestDepth
    """What the digests cover."""
    entries: tuple[tuple[bytes, ObjectId, bytes], ...]
    """The name, ID and digest of each entry, sorted by name."""
    first: bool
    more: bool
    """Whether more parts follow. A name that sorts between two parts has been removed in the meantime, or is extra."""


@dataclass(frozen=True, slots=True)
class PartialListing:
    """Like ``Listing``, but it says nothing about the names that it does not mention. The reply is ``ListingReply``."""

    directory: ObjectId
    step: ListingStep
    depth: DigestDepth
    entries: tuple[tuple[bytes, ObjectId, bytes], ...]
    absent: tuple[bytes, ...]
    """Names that do not exist in the directory."""

    def as_listing(self) -> Listing:
        """Return the complete listing of a directory that would have only the mentioned names."""
        return Listing(self.directory, self.step, self.depth, self.entries, first=True, more=False)


@dataclass(frozen=True, slots=True)
class PutObject:
    """A request to give an object this state and this name."""

    parent: ObjectId
    name: bytes
    state: ObjectState
    may_create: bool = False
    """Whether the receiver may create the object, because all of its data follows."""
    stays_located: bool = True
    """Whether later messages may refer to the object without locating it again."""
    data: bytes | None = None
    """The complete contents of a small file."""


@dataclass(frozen=True, slots=True)
class CompareBlock:
    """A request to compare a range of a file with a digest. The reply is ``CompareReply``."""

    id: ObjectId
    offset: int
    size: int
    digest: bytes
    """The digest of the range, or empty if the range is a hole."""


@dataclass(frozen=True, slots=True)
class CompareParts:
    """A request to compare ranges of a file part by part. The reply is ``PartsReply``."""

    id: ObjectId
    ranges: tuple[tuple[int, int], ...]
    """The start and the end of each range."""
    part_size: int
    digests: bytes
    """The 16-byte digests of all parts, in order."""


@dataclass(frozen=True, slots=True)
class CompareEntries:
    """A request to compare a range of the names that ``ListAhead`` has read. The reply is ``EntriesReply``."""

    directory: ObjectId
    index: int
    """The position of the first fingerprint among all those of the directory."""
    after: bytes
    last: bytes | None
    """The range has the names above ``after`` up to this one, or up to the end if it is None."""
    fingerprints: bytes


@dataclass(frozen=True, slots=True)
class ReadDataAhead:
    """A request to load ranges of a file into the cache. The reply is ``ReadAheadDone``."""

    number: int
    id: ObjectId
    ranges: tuple[tuple[int, int], ...]


@dataclass(frozen=True, slots=True)
class ReadEntriesAhead:
    """A request to load entries of a directory into the cache. The reply is ``ReadAheadDone``."""

    number: int
    directory: ObjectId
    names: tuple[bytes, ...]
    with_data: bool
    """Whether the data of small files is loaded too."""


@dataclass(frozen=True, slots=True)
class ListAhead:
    """A request to read the names of a directory for its next ``Listing``. The reply is ``ReadAheadDone``."""

    number: int
    directory: ObjectId


@dataclass(frozen=True, slots=True)
class VerificationPosition:
    """Everything before this path, and before this offset in its file, has been verified."""

    path: tuple[bytes, ...] = ()
    offset: int = 0
    bytes_done: int = 0
    files_done: int = 0


@dataclass(frozen=True, slots=True)
class VerificationState:
    """What the receiver needs to continue the verifications if it becomes the primary. It stores this frame."""

    verified_at: int
    """The end of the last verification in seconds since the epoch, or 0 if it is unknown."""
    positions: Mapping[str, VerificationPosition]
    """The unfinished verifications, by the node of the other replica."""
    requested: tuple[str, ...]
    """The nodes whose verification a user has requested."""


@dataclass(frozen=True, slots=True)
class BeginBatch:
    """A batch starts or resumes. The reply is ``BatchProgress``.

    The asynchronous replica spools the messages that follow, without changing any file.
    """

    name: bytes
    """The random name of the batch. Spooled messages of any other batch are discarded."""


@dataclass(frozen=True, slots=True)
class FullListing:
    """A directory may have lost unknown names. Every name that the rest of the batch does not list is removed."""

    directory: ObjectId


@dataclass(frozen=True, slots=True)
class AbsentNames:
    """These names do not exist in the directory."""

    directory: ObjectId
    names: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class CommitBatch:
    """The end of a batch. The reply is ``CheckpointDurable``, once the batch is applied.

    The batch brings the replica to the primary's state at this checkpoint, which is already durable on every in-sync
    replica.
    """

    checkpoint: Checkpoint
    generation: int
    """The generation of the in-sync set at the time of the checkpoint."""
    node: str
    time: int
    """The time of the checkpoint on the clock of ``node``, in nanoseconds since the epoch."""


@dataclass(frozen=True, slots=True)
class Unchanged:
    """Nothing has changed between the replica's last checkpoint and this time."""

    time: int


@dataclass(frozen=True, slots=True)
class Ping:
    """A liveness probe. The reply is ``Alive``."""


# ---- from the receiver


class ReplyFlag(IntFlag):
    """The bits of the sequence number in the frame of a ``HelloReply``. Earlier releases send 0, and ignore it."""

    EXTENDED_RESYNC = 1
    """The receiver understands ``PartialListing``, ``CompareParts``, ``CompareEntries`` and ``ReadAheadRequest``."""
    SAME_PRIMARY = 2
    """The replica is on the primary's timeline, and its last primary was on the same node."""
    STORES_VERIFICATION = 4
    """The receiver understands ``VerificationState``."""
    KEEPS_JOURNAL = 8
    """The receiver understands ``ResyncBase`` and ``FileProgress``."""
    KEEPS_SETID_BITS = 16
    """The receiver drops no setuid or setgid bit, and preserves a file whose bit the primary lacks."""
    KEEPS_COUNTERS = 32
    """The receiver understands ``CheckCounter`` and ``AdvanceCounter``."""


@dataclass(frozen=True, slots=True)
class HelloReply:
    """The reply to ``Hello``. It follows the receiver's records since the common checkpoint."""

    incarnation: str
    timeline: str
    inconsistent: bool
    common_checkpoint: bytes
    """The newest of the primary's checkpoints that is also durable on the receiver, or empty if there is none."""


@dataclass(frozen=True, slots=True)
class StaleGeneration:
    """The reply to ``Hello`` from a replica that has already followed a newer primary."""

    min_generation: int


@dataclass(frozen=True, slots=True)
class Applied:
    """Everything up to the frame's number has been applied, or rejected with ``ApplyFailed``."""


@dataclass(frozen=True, slots=True)
class ApplyFailed:
    """The receiver could not apply a message."""

    records: tuple[IntentRecord, ...]
    """The objects that may now be wrong. The records have no ancestors."""
    reason: str


@dataclass(frozen=True, slots=True)
class Flushed:
    """The reply to the ``Flush`` with the same number. It also acknowledges everything before that number."""


@dataclass(frozen=True, slots=True)
class CheckpointDurable:
    """The reply to ``StartCheckpoint`` and to ``CommitBatch``."""

    name: bytes


@dataclass(frozen=True, slots=True)
class SetStored:
    """The reply to ``SetChanged``."""

    generation: int


@dataclass(frozen=True, slots=True)
class ListingReply:
    """The reply to each ``Listing``."""

    directory: ObjectId
    missing: tuple[bytes, ...]
    """The missing names. In the ``CLEAR`` step, only those whose objects are not in the staging directory either."""
    different: tuple[bytes, ...]
    """The names that have another digest, or that are extra."""


@dataclass(frozen=True, slots=True)
class RemainingExtents:
    """Only these extents of a file may differ after an interrupted attempt. It precedes ``ListingReply``."""

    id: ObjectId
    extents: tuple[tuple[int, int], ...]
    """The first extent and the count of each range."""


@dataclass(frozen=True, slots=True)
class CompareReply:
    """The reply to ``CompareBlock``."""

    id: ObjectId
    offset: int
    size: int
    same: bool


@dataclass(frozen=True, slots=True)
class PartsReply:
    """The reply to ``CompareParts``."""

    id: ObjectId
    part_size: int
    different: tuple[tuple[int, int], ...]
    """The start and the end of each run of parts that differ."""


@dataclass(frozen=True, slots=True)
class EntriesReply:
    """The reply to ``CompareEntries``."""

    directory: ObjectId
    unmatched: tuple[int, ...]
    """The positions of the primary's fingerprints that the receiver does not have."""
    surplus: tuple[bytes, ...]
    """The receiver's names whose fingerprints the primary does not have."""
    has_failed: bool = False


@dataclass(frozen=True, slots=True)
class ReadAheadDone:
    """The reply to the ``ReadAheadRequest`` with the same ``number``, also if the read has failed."""

    number: int


@dataclass(frozen=True, slots=True)
class BatchProgress:
    """The reply to ``BeginBatch``."""

    name: bytes
    count: int
    """The number of the batch's messages that were spooled from an earlier connection."""
    replicated_until: int
    """The time at which the primary had the replica's current state, or 0 if the replica has no consistent state
    yet.
    """


@dataclass(frozen=True, slots=True)
class CounterStored:
    """The reply to ``AdvanceCounter``, with the count that is on the receiver's disk, or 0 if it has none."""

    count: int


@dataclass(frozen=True, slots=True)
class Alive:
    """The reply to ``Ping``. It is sent even while the disk is busy.

    With the sequence number 1, it reports that a checkpoint or a batch has advanced. Earlier releases ignore that.
    """


@dataclass(frozen=True, slots=True)
class ReplicaFailed:
    """The receiver's disk has failed, which ends the incarnation of its replica."""

    reason: str


ReadAheadRequest = ReadDataAhead | ReadEntriesAhead | ListAhead
ResyncReply = RemainingExtents | ListingReply | CompareReply | PartsReply | EntriesReply | ReadAheadDone
type ToReceiver = (
    Change
    | Hello
    | ExclusionsInUse
    | CheckCounter
    | AdvanceCounter
    | Located
    | Forgotten
    | IntentRecords
    | Flush
    | StartCheckpoint
    | TruncateLog
    | MergeSegment
    | SetChanged
    | StartResync
    | ResyncBase
    | FileProgress
    | Listing
    | PutObject
    | CompareBlock
    | PartialListing
    | CompareParts
    | CompareEntries
    | ReadAheadRequest
    | VerificationState
    | BeginBatch
    | FullListing
    | AbsentNames
    | CommitBatch
    | Unchanged
    | OpenSegment
    | SegmentsDurable
    | Ping
)
type ToPrimary = (
    IntentRecords
    | HelloReply
    | StaleGeneration
    | Applied
    | ApplyFailed
    | Flushed
    | CheckpointDurable
    | SetStored
    | CounterStored
    | ResyncReply
    | BatchProgress
    | Alive
    | ReplicaFailed
)
type Message = ToReceiver | ToPrimary
