"""What an agent and the worker of a group's directories say to each other: one JSON object a line, over a unix socket.

The worker listens, the agent connects and says :class:`Settings` first. When the agent dies the worker serves on, and
the next agent finds it. Only one agent is listened to, the newest.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Any, TypeAlias

from hasys.directories import forms
from hasys.model.copyset import Change, CopySet, Notes

MAX_LINE_BYTES = 1 << 20
"""Bytes."""


def control_socket(run_dir: Path, group: str) -> Path:
    """Where a group's worker listens for the agent."""
    return run_dir / "directories" / f"{group}.sock"


def handoff_socket(run_dir: Path, group: str) -> Path:
    """Where it takes connections of other nodes, one a datagram (:mod:`.door`)."""
    return run_dir / "directories" / f"{group}.door"


def greeting(group: str) -> bytes:
    """What a worker that dials another node's says first, in plain text: whom it means."""
    return f"hasys directories 1 {group}\n".encode()


# ---- the agent says ----


@dataclass(frozen=True, slots=True)
class Directory:
    """One of the group's."""

    name: str
    """Of its object."""
    path: str
    exclude: tuple[str, ...] = ()
    """Directories below it that stay local."""
    hidden: bool = False
    """Where the group does not run nothing is seen there; otherwise all of it, to be read only."""
    exported: bool = False
    """An NFS server offers it: files have the same numbers on every node."""


@dataclass(frozen=True, slots=True)
class Peer:
    """Where another node takes connections."""

    addresses: tuple[str, ...]
    port: int
    far: bool = False
    """At another site: nothing waits for its copy, which goes from one whole state to the next."""
    may_write: bool = True
    """Whether this node's replica accepts that node as its writer."""


@dataclass(frozen=True, slots=True)
class Settings:
    """Said first, and again when something of it changed."""

    identity: str
    """Of the group's directories, the same on every node and for ever."""
    group: str
    node: str
    directories: tuple[Directory, ...]
    peers: Mapping[str, Peer]
    """The other nodes that may run the group."""
    ca: str
    certificate: str
    key: str
    data_dir: str
    """Of the node. There it is noted that a copy exists: a disk that is not mounted is not taken for a new one."""
    loss_timeout: float = 2.0
    """Seconds without a sign of life after which a copy may be left behind."""
    slow_timeout: float = 5.0
    """Seconds that a change may take longer on a copy that gives signs of life than here."""
    join_limit: int = 0
    """Bytes a second that are sent to a copy that is behind; 0: as fast as it goes."""
    compare_every: float = 0.0
    """Seconds between comparisons of everything; 0: only on command."""
    round_every: float = 30.0
    """Seconds from one round of a copy at another site to the next."""


@dataclass(frozen=True, slots=True)
class Write:
    """The guard permits the start: write from now on. Only once in a worker's life; :class:`State` tells when the
    directories are mounted."""

    copies: CopySet
    """As the store has it."""
    epoch: int
    on_oath: bool = False
    absent: tuple[str, ...] = ()
    """Nodes that the cluster has lost: the first change does not wait for them."""
    keeps: bool = False
    """See :attr:`hasys.model.copyset.CopySet.kept`."""
    won: bool = False
    """See :attr:`hasys.model.copyset.Begin.won`."""

    def is_refused(self, node: str, metadata: Notes | None) -> bool:
        """Return whether the replica was modified outside hasys and no user has chosen it in spite of that."""
        return metadata is not None and metadata.modified and not (self.on_oath or self.copies.is_chosen(node))


@dataclass(frozen=True, slots=True)
class Answer:
    """To the :class:`Ask` of that number; the fields are those of :class:`hasys.replication.outside.StoreResponse`."""

    number: int
    copies: CopySet | None = None
    refused: str = ""
    alone: bool = False


@dataclass(frozen=True, slots=True)
class End:
    """Unmount, bring the other copies up to date, and end. A writer whose directory is in use says who uses it."""

    to: str = ""
    """The node at another site where the group goes: its copy gets a last round, and is in step then."""


@dataclass(frozen=True, slots=True)
class Compare:
    """Compare everything with all other copies now."""


@dataclass(frozen=True, slots=True)
class Hold:
    """Change nothing on this copy, which follows, until the agent says the next word, or for so many seconds. It is
    answered by an :class:`Event` ``Holds``, then by another one, ``GoesOn``, whose text says why that was too early."""

    seconds: float


@dataclass(frozen=True, slots=True)
class GoOn:
    """After :class:`Hold`."""


# ---- the worker says ----


class Role(StrEnum):
    """What a worker does."""

    IDLE = "Idle"
    """It has no settings yet, or cannot use its copy: ``trouble`` says why."""
    RECEIVING = "Receiving"
    BEGINNING = "Beginning"
    WRITING = "Writing"
    """The directories are mounted: the application may start."""
    ENDING = "Ending"


@dataclass(frozen=True, slots=True)
class Standing:
    """Another node's copy, as the writer sees it."""

    in_step: bool = False
    since: float = 0.0
    """Seconds since 1970."""
    why: str = ""
    """It is not in step."""
    bytes_left: int = 0
    files_left: int = 0
    rate: float = 0.0
    """Bytes a second."""
    still: float = 0.0
    """Seconds without progress."""
    joining: bool = False
    """It is brought up to date."""
    seconds_left: float = 0.0
    """0: nobody knows."""
    far: bool = False
    """It is at another site, and never in step."""
    until: float = 0.0
    """Seconds since 1970: as this copy was then, the other one is; 0: it has no whole state."""
    current: bool = False
    """Nothing has changed since."""


@dataclass(frozen=True, slots=True)
class State:
    """Said after ``Settings``, after each change, and each second while something is being sent."""

    role: str
    """A :class:`Role`."""
    life: str = ""
    """Of this copy: the store needs it to know a whole one. Empty: there is no copy."""
    notes: Notes | None = None
    trouble: str = ""
    """Why this copy cannot be used: one line, with what mends it."""
    copies: CopySet | None = None
    """The writer's."""
    nodes: Mapping[str, Standing] = field(default_factory=dict)
    """The writer's view of the others."""
    directories: tuple[Directory, ...] = ()
    """Of this copy. When the settings have others, the next worker takes those."""
    listed: int = 0
    """Places where a copy that is not in step may differ, roughly."""


@dataclass(frozen=True, slots=True)
class Ask:
    """The writer asks the store for a change of the set, for the set of this generation."""

    number: int
    change: Change
    generation: int


@dataclass(frozen=True, slots=True)
class Event:
    """For the history of the group."""

    kind: str
    """As ``CopyLeft``, ``CopyJoined``, ``CopiesDiffer``."""
    text: str
    node: str = ""


ToWorker: TypeAlias = Settings | Write | Answer | End | Compare | Hold | GoOn
ToAgent: TypeAlias = State | Ask | Event


def encode_line(message: ToWorker | ToAgent) -> bytes:
    """With its end."""
    return forms.encode(message) + b"\n"


class Lines:
    """Cuts what arrives into messages of one side."""

    def __init__(self, kind: Any) -> None:
        """``ToWorker`` or ``ToAgent``."""
        self._kind = kind
        self._rest = b""

    def feed(self, data: bytes) -> list[Any]:
        """Those that are complete now. Raises :class:`.forms.BadForm`."""
        *lines, self._rest = (self._rest + data).split(b"\n")
        if len(self._rest) > MAX_LINE_BYTES:
            raise forms.DecodeError(f"a line of more than {MAX_LINE_BYTES} bytes")
        return [forms.decode(self._kind, line) for line in lines]
