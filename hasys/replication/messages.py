"""What the workers tell each other. All of :mod:`.changes` goes from the writer to the receivers too.

Each frame has a number. The writer counts its changes and orders up; the receiver's answer names the number it is for,
and ``Applied`` speaks for all up to it. What belongs to a join alone carries the number of the change before it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import TypeAlias

from hasys.model.copyset import CopySet
from hasys.replication.changes import Change, ObjectId
from hasys.replication.outside import Checkpoint, IntentRecord
from hasys.replication.port import DigestDepth, ObjectState

RECORDS_PER_FRAME = 2048
"""Records in one frame."""
MAX_ANCESTORS_PER_FRAME = 1 << 14
"""A frame of records ends once they name this many directories above them. Each record of a deep tree is long."""

# ---- the writer says ----


@dataclass(frozen=True, slots=True)
class Hello:
    """The first frame."""

    identity: str
    """Of the group's directories."""
    in_sync_set: CopySet
    checkpoints: tuple[Checkpoint, ...]
    """Of the writer's good lists, the newest first."""


@dataclass(frozen=True, slots=True)
class Located:
    """Where an object lies that will be named."""

    id: ObjectId
    parent: ObjectId
    name: bytes


@dataclass(frozen=True, slots=True)
class Forgotten:
    """It will not be named again before it is located."""

    id: ObjectId


@dataclass(frozen=True, slots=True)
class IntentRecords:
    """Enter these before anything that comes later. The receiver says the same of its own lists after a ``Hello``."""

    records: tuple[IntentRecord, ...]


def chunk_records(records: Sequence[IntentRecord]) -> Iterator[IntentRecords]:
    """In frames that are not too long."""
    start = ancestors = 0
    for end, record in enumerate(records, 1):
        ancestors += len(record.ancestors)
        if end == len(records) or end - start == RECORDS_PER_FRAME or ancestors >= MAX_ANCESTORS_PER_FRAME:
            yield IntentRecords(tuple(records[start:end]))
            start, ancestors = end, 0


@dataclass(frozen=True, slots=True)
class Flush:
    """Write an object back, and answer with ``Flushed``."""

    id: ObjectId
    data_only: bool


@dataclass(frozen=True, slots=True)
class StartCheckpoint:
    """Open a new list, write everything back, and answer with ``CheckpointDurable``."""

    checkpoint: Checkpoint
    resync_failures: int = -1
    """Nothing is left to do of a join whose receiver was ``ApplyFailed`` so often: the copy is no mixture any more."""


@dataclass(frozen=True, slots=True)
class TruncateLog:
    """Every node has this list: forget the older ones."""

    name: bytes


@dataclass(frozen=True, slots=True)
class MergeSegment:
    """This list is nobody's newest: make it a part of the one before."""

    name: bytes


@dataclass(frozen=True, slots=True)
class OpenSegment:
    """To a copy that joins: what comes now is listed since this list, which a copy at another site has."""

    checkpoint: Checkpoint


@dataclass(frozen=True, slots=True)
class SegmentsDurable:
    """The join is over: these lists are good, too."""

    names: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class SetChanged:
    """The set has changed: write it down, and answer with ``SetStored``."""

    in_sync_set: CopySet


@dataclass(frozen=True, slots=True)
class StartResync:
    """A join begins: note that the copy is a mixture before anything of it changes."""

    full: bool
    """There is no common list."""
    keep: bool
    """The copy went another way: set aside what would be overwritten."""


class ListingStep(IntEnum):
    """What to do with a directory's names."""

    CLEAR = 0
    """Put aside what does not belong there."""
    FILL = 1
    """Take from aside what belongs there, and say what is missing."""
    VERIFY = 2
    """Only say what is missing or too much."""


@dataclass(frozen=True, slots=True)
class Listing:
    """What a directory has, part by part. Answered with ``ListingReply``."""

    directory: ObjectId
    step: ListingStep
    depth: DigestDepth
    """What the digests speak for."""
    entries: tuple[tuple[bytes, ObjectId, bytes], ...]
    """Name, id and digest, in the order of the names."""
    first: bool
    more: bool
    """Others follow. What lies between two parts in the order of the names has gone meanwhile, or is too much."""


@dataclass(frozen=True, slots=True)
class PutObject:
    """An object is to be like this, and to have this name."""

    parent: ObjectId
    name: bytes
    state: ObjectState
    may_create: bool = False
    """It may be made: all of its bytes follow."""
    stays_located: bool = True
    """It may be named without being located anew."""
    data: bytes | None = None
    """All bytes of a small file."""


@dataclass(frozen=True, slots=True)
class CompareBlock:
    """Are these bytes the same? Answered with ``CompareReply``."""

    id: ObjectId
    offset: int
    size: int
    digest: bytes
    """Empty: they are a hole."""


@dataclass(frozen=True, slots=True)
class BeginBatch:
    """This copy is behind, and a round begins: collect what comes, and change nothing. Answered with ``BatchProgress``."""

    name: bytes
    """Random. What was collected of another one counts no more."""


@dataclass(frozen=True, slots=True)
class FullListing:
    """A directory may have lost names of which nobody knows: those that are not told from here on are gone."""

    directory: ObjectId


@dataclass(frozen=True, slots=True)
class AbsentNames:
    """These names are not there."""

    directory: ObjectId
    names: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class CommitBatch:
    """That was all of the round: it makes the copy as the writer's was when this list was opened, and every copy of the
    set has that on its disk. Answered with ``CheckpointDurable`` when it was done here."""

    checkpoint: Checkpoint
    generation: int
    """Of the set under which it was taken."""
    node: str
    time: int
    """Nanoseconds since 1970 by that node's clock."""


@dataclass(frozen=True, slots=True)
class Unchanged:
    """Nothing has changed since the last round, until this time."""

    time: int


@dataclass(frozen=True, slots=True)
class Ping:
    """Are you there?"""


# ---- the receiver says ----


@dataclass(frozen=True, slots=True)
class HelloReply:
    """To ``Hello``, after the records since the common list."""

    incarnation: str
    timeline: str
    inconsistent: bool
    common_checkpoint: bytes
    """The newest of the writer's lists that is good here too; empty: none."""


@dataclass(frozen=True, slots=True)
class StaleGeneration:
    """To ``Hello``: this copy served somebody newer."""

    min_generation: int


@dataclass(frozen=True, slots=True)
class Applied:
    """Everything up to this number was done, or answered with ``ApplyFailed``."""


@dataclass(frozen=True, slots=True)
class ApplyFailed:
    """Something could not be done here."""

    records: tuple[IntentRecord, ...]
    """What may be wrong now; without the directories above."""
    reason: str


@dataclass(frozen=True, slots=True)
class Flushed:
    """To the ``Flush`` of that number: what came before it was done, too."""


@dataclass(frozen=True, slots=True)
class CheckpointDurable:
    """To ``StartCheckpoint``."""

    name: bytes


@dataclass(frozen=True, slots=True)
class SetStored:
    """To ``SetChanged``."""

    generation: int


@dataclass(frozen=True, slots=True)
class ListingReply:
    """To each ``Listing``."""

    directory: ObjectId
    missing: tuple[bytes, ...]
    """Names; when clearing, of what is not here at all."""
    different: tuple[bytes, ...]
    """Names of what has another digest, or is too much."""


@dataclass(frozen=True, slots=True)
class CompareReply:
    """To ``CompareBlock``."""

    id: ObjectId
    offset: int
    size: int
    same: bool


@dataclass(frozen=True, slots=True)
class BatchProgress:
    """To ``BeginBatch``."""

    name: bytes
    count: int
    """So many messages of it are here from an earlier connection."""
    replicated_until: int
    """The copy is as the writer's was at this time; 0: it has no whole state yet."""


@dataclass(frozen=True, slots=True)
class Alive:
    """To ``Ping``: sent also while the disk is busy."""


@dataclass(frozen=True, slots=True)
class ReplicaFailed:
    """This copy's life is over: its disk failed."""

    reason: str


ToReceiver: TypeAlias = (
    Change
    | Hello
    | Located
    | Forgotten
    | IntentRecords
    | Flush
    | StartCheckpoint
    | TruncateLog
    | MergeSegment
    | SetChanged
    | StartResync
    | Listing
    | PutObject
    | CompareBlock
    | BeginBatch
    | FullListing
    | AbsentNames
    | CommitBatch
    | Unchanged
    | OpenSegment
    | SegmentsDurable
    | Ping
)
ToPrimary: TypeAlias = (
    IntentRecords
    | HelloReply
    | StaleGeneration
    | Applied
    | ApplyFailed
    | Flushed
    | CheckpointDurable
    | SetStored
    | ListingReply
    | CompareReply
    | BatchProgress
    | Alive
    | ReplicaFailed
)
Message: TypeAlias = ToReceiver | ToPrimary
