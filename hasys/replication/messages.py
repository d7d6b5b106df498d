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
from hasys.replication.changes import Change, Id
from hasys.replication.outside import Mark, Record
from hasys.replication.port import Depth, Present

TOGETHER = 2048
"""Records in one frame."""
ANCESTORS = 1 << 14
"""A frame of records ends once they name this many directories above them. Each record of a deep tree is long."""

# ---- the writer says ----


@dataclass(frozen=True, slots=True)
class Hello:
    """The first frame."""

    identity: str
    """Of the group's directories."""
    copies: CopySet
    marks: tuple[Mark, ...]
    """Of the writer's good lists, the newest first."""


@dataclass(frozen=True, slots=True)
class Located:
    """Where an object lies that will be named."""

    id: Id
    parent: Id
    name: bytes


@dataclass(frozen=True, slots=True)
class Forgotten:
    """It will not be named again before it is located."""

    id: Id


@dataclass(frozen=True, slots=True)
class Listed:
    """Enter these before anything that comes later. The receiver says the same of its own lists after a ``Hello``."""

    records: tuple[Record, ...]


def listed(records: Sequence[Record]) -> Iterator[Listed]:
    """In frames that are not too long."""
    start = ancestors = 0
    for end, record in enumerate(records, 1):
        ancestors += len(record.above)
        if end == len(records) or end - start == TOGETHER or ancestors >= ANCESTORS:
            yield Listed(tuple(records[start:end]))
            start, ancestors = end, 0


@dataclass(frozen=True, slots=True)
class Flush:
    """Write an object back, and answer with ``Flushed``."""

    id: Id
    data_only: bool


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Open a new list, write everything back, and answer with ``Good``."""

    mark: Mark
    joined: int = -1
    """Nothing is left to do of a join whose receiver was ``Unable`` so often: the copy is no mixture any more."""


@dataclass(frozen=True, slots=True)
class Over:
    """Every node has this list: forget the older ones."""

    name: bytes


@dataclass(frozen=True, slots=True)
class Merge:
    """This list is nobody's newest: make it a part of the one before."""

    name: bytes


@dataclass(frozen=True, slots=True)
class Opened:
    """To a copy that joins: what comes now is listed since this list, which a copy at another site has."""

    mark: Mark


@dataclass(frozen=True, slots=True)
class Known:
    """The join is over: these lists are good, too."""

    names: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Agreed:
    """The set has changed: write it down, and answer with ``Noted``."""

    copies: CopySet


@dataclass(frozen=True, slots=True)
class Join:
    """A join begins: note that the copy is a mixture before anything of it changes."""

    everything: bool
    """There is no common list."""
    keep: bool
    """The copy went another way: set aside what would be overwritten."""


class Step(IntEnum):
    """What to do with a directory's names."""

    CLEAR = 0
    """Put aside what does not belong there."""
    FILL = 1
    """Take from aside what belongs there, and say what is missing."""
    LOOK = 2
    """Only say what is missing or too much."""


@dataclass(frozen=True, slots=True)
class Listing:
    """What a directory has, part by part. Answered with ``Wanted``."""

    directory: Id
    step: Step
    depth: Depth
    """What the digests speak for."""
    entries: tuple[tuple[bytes, Id, bytes], ...]
    """Name, id and digest, in the order of the names."""
    first: bool
    more: bool
    """Others follow. What lies between two parts in the order of the names has gone meanwhile, or is too much."""


@dataclass(frozen=True, slots=True)
class Whole:
    """An object is to be like this, and to have this name."""

    parent: Id
    name: bytes
    present: Present
    missing: bool = False
    """It may be made: all of its bytes follow."""
    named: bool = True
    """It may be named without being located anew."""
    data: bytes | None = None
    """All bytes of a small file."""


@dataclass(frozen=True, slots=True)
class Compare:
    """Are these bytes the same? Answered with ``Same``."""

    id: Id
    offset: int
    size: int
    digest: bytes
    """Empty: they are a hole."""


@dataclass(frozen=True, slots=True)
class Round:
    """This copy is behind, and a round begins: collect what comes, and change nothing. Answered with ``Collected``."""

    name: bytes
    """Random. What was collected of another one counts no more."""


@dataclass(frozen=True, slots=True)
class Every:
    """A directory may have lost names of which nobody knows: those that are not told from here on are gone."""

    directory: Id


@dataclass(frozen=True, slots=True)
class Gone:
    """These names are not there."""

    directory: Id
    names: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Taken:
    """That was all of the round: it makes the copy as the writer's was when this list was opened, and every copy of the
    set has that on its disk. Answered with ``Good`` when it was done here."""

    mark: Mark
    generation: int
    """Of the set under which it was taken."""
    node: str
    time: int
    """Nanoseconds since 1970 by that node's clock."""


@dataclass(frozen=True, slots=True)
class Still:
    """Nothing has changed since the last round, until this time."""

    time: int


@dataclass(frozen=True, slots=True)
class Ping:
    """Are you there?"""


# ---- the receiver says ----


@dataclass(frozen=True, slots=True)
class Here:
    """To ``Hello``, after the records since the common list."""

    life: str
    line: str
    joining: bool
    common: bytes
    """The newest of the writer's lists that is good here too; empty: none."""


@dataclass(frozen=True, slots=True)
class TooOld:
    """To ``Hello``: this copy served somebody newer."""

    floor: int


@dataclass(frozen=True, slots=True)
class Applied:
    """Everything up to this number was done, or answered with ``Unable``."""


@dataclass(frozen=True, slots=True)
class Unable:
    """Something could not be done here."""

    records: tuple[Record, ...]
    """What may be wrong now; without the directories above."""
    why: str


@dataclass(frozen=True, slots=True)
class Flushed:
    """To the ``Flush`` of that number: what came before it was done, too."""


@dataclass(frozen=True, slots=True)
class Good:
    """To ``Checkpoint``."""

    name: bytes


@dataclass(frozen=True, slots=True)
class Noted:
    """To ``Agreed``."""

    generation: int


@dataclass(frozen=True, slots=True)
class Wanted:
    """To each ``Listing``."""

    directory: Id
    missing: tuple[bytes, ...]
    """Names; when clearing, of what is not here at all."""
    different: tuple[bytes, ...]
    """Names of what has another digest, or is too much."""


@dataclass(frozen=True, slots=True)
class Same:
    """To ``Compare``."""

    id: Id
    offset: int
    size: int
    same: bool


@dataclass(frozen=True, slots=True)
class Collected:
    """To ``Round``."""

    name: bytes
    count: int
    """So many messages of it are here from an earlier connection."""
    until: int
    """The copy is as the writer's was at this time; 0: it has no whole state yet."""


@dataclass(frozen=True, slots=True)
class Alive:
    """To ``Ping``: sent also while the disk is busy."""


@dataclass(frozen=True, slots=True)
class Lost:
    """This copy's life is over: its disk failed."""

    why: str


ToReceiver: TypeAlias = (
    Change
    | Hello
    | Located
    | Forgotten
    | Listed
    | Flush
    | Checkpoint
    | Over
    | Merge
    | Agreed
    | Join
    | Listing
    | Whole
    | Compare
    | Round
    | Every
    | Gone
    | Taken
    | Still
    | Opened
    | Known
    | Ping
)
ToWriter: TypeAlias = (
    Listed | Here | TooOld | Applied | Unable | Flushed | Good | Noted | Wanted | Same | Collected | Alive | Lost
)
Message: TypeAlias = ToReceiver | ToWriter
