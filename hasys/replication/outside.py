"""What else stands around the rules: a copy's notes and lists, the other nodes, the store.

Everything that takes long returns at once and calls back in the same thread, later or immediately. What fails is not
called back: who keeps it tells :meth:`Writer.failed` or :meth:`Receiver.failed`, since the life of the copy is over.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, TypeAlias

from hasys.model.copyset import Change, CopySet, Notes
from hasys.replication.changes import ObjectId
from hasys.replication.port import ObjectStore

if TYPE_CHECKING:
    from hasys.replication.messages import ToReceiver

Callback: TypeAlias = Callable[[], None]
Buffer: TypeAlias = bytes | bytearray | memoryview


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Names a list, and says how old it is."""

    name: bytes
    """Random: two copies that know the same name were equal when it began."""
    max_id: ObjectId
    """Objects with greater ids were made later."""


@dataclass(frozen=True, slots=True)
class IntentRecord:
    """Something that may differ."""

    id: ObjectId
    ancestors: tuple[ObjectId, ...] = ()
    """The directories from the root to it, when this was written; without the root."""
    first_extent: int = 0
    extent_count: int = 0
    """So many extents from the first on, and the attributes; 0: the attributes, and the names in a directory.

    For a directory more than 0 means: all that is below it.
    """
    hard_linked: bool = False
    """The object had more names than one: it may lie elsewhere too."""
    name: bytes = b""
    """That it had then, so that nobody has to look for it; empty: not known."""


class WriteIntentLog(Protocol):
    """Lists of what may differ from other copies, on this copy's own disk. They survive everything that it survives."""

    def durable_checkpoints(self) -> Sequence[Checkpoint]:
        """Of the lists that are good, the oldest first."""

    def add(self, records: Sequence[IntentRecord], on_done: Callback) -> None:
        """To the newest list, good or not; ``on_done``: they are on the disk. Without any list nothing is written.

        The callbacks come in the order of the calls.
        """

    def records_since(self, name: bytes) -> Iterable[IntentRecord]:
        """All in the list of that name and in every later one, also what is still on its way to the disk."""

    def open(self, checkpoint: Checkpoint) -> None:
        """A new list: whatever is added from now on stands there. It is not good yet."""

    def mark_durable(self, name: bytes, on_done: Callback) -> None:
        """All that was done before it was opened is on the disk: a copy that knows it too differs by it at most."""

    def drop_before(self, name: bytes) -> None:
        """Every node has this list: older ones are of no use any more."""

    def merge(self, name: bytes) -> None:
        """Nobody's newest list: what stands in it belongs to the one before, its name is forgotten."""

    def clear(self, on_done: Callback) -> None:
        """Nothing is known any more; ``on_done``: the disk says so."""


class MetadataStore(Protocol):
    """The notes of a copy."""

    @property
    def metadata(self) -> Notes:
        """As they were last written, or are being written."""

    def write(self, metadata: Notes, on_done: Callback) -> None:
        """``on_done``: they are on the disk, and so is everything written before them."""


class Spool(Protocol):
    """Messages of one round on this node's own disk: the writer packs them, a copy that is behind collects them."""

    @property
    def size(self) -> int:
        """Bytes."""

    @property
    def sealed(self) -> bool:
        """It was sealed, by this process or an earlier one."""

    def free_bytes(self) -> int:
        """So many bytes more may be taken: the disk belongs to the application."""

    def add(self, message: ToReceiver) -> bool:
        """False: it does not fit, and what is there is of no use."""

    def read(self) -> Iterator[ToReceiver]:
        """All of them, in their order."""

    def seal(self, on_done: Callback) -> None:
        """Nothing more is added; ``on_done``: all of it is on the disk, and survives everything that the copy survives."""

    def clear(self, on_done: Callback = lambda: None) -> None:
        """Nothing is there any more; ``on_done``: for sure."""


class Link(Protocol):
    """A connection to the worker of another node: what is sent arrives in order and unchanged, or not at all."""

    def send(self, parts: Sequence[Buffer]) -> None:
        """Of one frame. The parts may change after this returns: what does not go out at once is copied."""

    def backlog(self) -> int:
        """Bytes that did not go out yet."""

    def close(self, reason: str) -> None:
        """Nothing arrives from it any more, and nobody is told that it broke."""


@dataclass(frozen=True, slots=True)
class StoreResponse:
    """To a request for a change of the set."""

    record: CopySet | None = None
    """The record after it, or the one for which it was refused. None: nobody knows whether it was carried out."""
    refusal: str = ""
    """Why nothing was changed."""
    decide_locally: bool = False
    """There is no majority, and this node has the right to go on alone: it decides the set itself."""


class InSyncStore(Protocol):
    """The group's record, by way of the agent."""

    def request(self, change: Change, generation: int, on_response: Callable[[StoreResponse], None]) -> None:
        """Called back in every case, at the latest after some seconds. Never answered from a record that was only read.

        Whether and when the guard gives away a right to go on alone depends on it: a smaller set first.
        """


@dataclass(frozen=True, slots=True)
class LocalReplica:
    """This node's copy, in this life."""

    node: str
    incarnation: str
    """Boot, mount, and how often writing back failed since: another one after each of these."""
    objects: ObjectStore
    log: WriteIntentLog
    metadata_store: MetadataStore
