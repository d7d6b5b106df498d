"""Simulate the write-intent log and the replica metadata of a node.

These small files are written in order, and a power loss preserves a prefix of the pending writes.
"""

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

from hasys.directories.protocol.environment_interfaces import Callback, Checkpoint, IntentRecord, ProgressCounter
from hasys.model.in_sync_set import ReplicaMetadata


@dataclass
class LogSegment:
    """One segment of the write-intent log."""

    checkpoint: Checkpoint
    is_durable: bool = False
    records: dict[IntentRecord, None] = field(default_factory=dict)


@dataclass
class MetadataContents:
    """The replica metadata and the log segments at one point in time."""

    metadata: ReplicaMetadata = field(default_factory=ReplicaMetadata)
    segments: list[LogSegment] = field(default_factory=list)
    counters: Mapping[str, ProgressCounter] = field(default_factory=dict)

    def counts(self) -> dict[str, int]:
        return {node: counter.count for node, counter in self.counters.items()}

    def apply(self, op: str, *args: Any) -> None:
        names = [segment.checkpoint.name for segment in self.segments]
        match op:
            case "notes":
                (self.metadata,) = args
            case "counters":
                (self.counters,) = args
            case "add":
                if self.segments:
                    self.segments[-1].records |= dict.fromkeys(args[0])
            case "open":
                self.segments.append(LogSegment(args[0]))
            case "good":
                for segment in self.segments:
                    segment.is_durable |= segment.checkpoint.name == args[0]
            case "drop" if args[0] in names:
                del self.segments[: names.index(args[0])]
            case "merge" if args[0] in names[1:]:
                merged = self.segments.pop(names.index(args[0]))
                self.segments[names.index(args[0]) - 1].records |= merged.records
            case "merge" if args[0] in names:
                del self.segments[0]
            case "clear":
                self.segments.clear()


class MetadataDirectory:
    """The metadata files of a node, which outlive its processes, including the writes that are not yet durable."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.current = MetadataContents()
        self.durable = MetadataContents()
        self.pending: list[tuple[int, tuple[Any, ...]]] = []
        self.sequence = 0

    def apply(self, *op: Any) -> int:
        self.sequence += 1
        self.pending.append((self.sequence, op))
        self.current.apply(*op)
        return self.sequence

    def write_back(self, until: int) -> None:
        while self.pending and self.pending[0][0] <= until:
            self.durable.apply(*self.pending.pop(0)[1])

    def lose_power(self) -> None:
        self.write_back(self.sequence - self.rng.randint(0, len(self.pending)))
        self.pending.clear()
        self.current = deepcopy(self.durable)


class FakeMetadataFiles:
    """One process's handle on a :class:`MetadataDirectory`. It serves as both write-intent log and metadata store."""

    def __init__(self, directory: MetadataDirectory, later: Callable[[float, Callable[[], None]], None]) -> None:
        self.directory = directory
        self._later = later
        self._free = 0

    def _write(self, on_done: Callback, *op: Any) -> None:
        until = self.directory.apply(*op)

        def done() -> None:
            self.directory.write_back(until)
            on_done()

        self._later(0.002, done)

    @property
    def metadata(self) -> ReplicaMetadata:
        return self.directory.current.metadata

    def write(self, metadata: ReplicaMetadata, on_done: Callback) -> None:
        self._write(on_done, "notes", metadata)

    @property
    def counters(self) -> Mapping[str, ProgressCounter]:
        return self.directory.current.counters

    def store_counters(self, counters: Mapping[str, ProgressCounter], on_done: Callback) -> None:
        self._write(on_done, "counters", counters)

    def durable_checkpoints(self) -> Sequence[Checkpoint]:
        return [segment.checkpoint for segment in self.directory.current.segments if segment.is_durable]

    def add(self, records: Sequence[IntentRecord], on_done: Callback) -> None:
        self._write(on_done, "add", tuple(records))

    def records_since(self, name: bytes) -> Iterable[IntentRecord]:
        segments = self.directory.current.segments
        start = [*(segment.checkpoint.name for segment in segments), name].index(name)
        return dict.fromkeys(record for segment in segments[start:] for record in segment.records)

    def open(self, checkpoint: Checkpoint) -> None:
        self.directory.apply("open", checkpoint)

    def mark_durable(self, name: bytes, on_done: Callback) -> None:
        self._write(on_done, "good", name)

    def drop_before(self, name: bytes) -> None:
        self.directory.apply("drop", name)

    def merge(self, name: bytes) -> None:
        self.directory.apply("merge", name)

    def clear(self, on_done: Callback) -> None:
        self._write(on_done, "clear")
