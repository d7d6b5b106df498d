"""Choose the timeline and the WAL segments that lead to a recovery target. The module does no I/O.

Each failover continues the previous timeline. A restore starts a branch, so the timelines in an archive form a tree.
"""

from collections.abc import Mapping, Set
from dataclasses import dataclass
from functools import cached_property

from hasys.resources.postgresql.divergence import WalSpan, history_spans


def segment_name(timeline: int, position: int, segment_size: int) -> str:
    """Return the name of the segment that contains ``position``."""
    return f"{timeline:08X}{position >> 32:08X}{(position & 0xFFFFFFFF) // segment_size:08X}"


def segment_start(name: str, segment_size: int) -> int:
    """Return the position at which a segment begins."""
    return (int(name[8:16], 16) << 32) + int(name[16:24], 16) * segment_size


def history_name(timeline: int) -> str:
    """Return the name of a timeline's history file."""
    return f"{timeline:08X}.history"


def with_ancestors(timeline: int, forks: Mapping[int, int]) -> dict[int, Mapping[int, int]]:
    """Return the history of a timeline and of each of its ancestors. ``forks`` is the timeline's parsed history."""
    return {item: {t: end for t, end in forks.items() if t < item} for item in (*forks, timeline)}


@dataclass(frozen=True, slots=True)
class WalChain:
    """The segments that a recovery can replay without interruption."""

    segments: tuple[str, ...]
    missing: str = ""
    """The absent segment at which the chain ends although later ones exist, or "" if there is no such gap."""


@dataclass(frozen=True)
class WalInventory:
    """The WAL that is available for one database cluster."""

    histories: Mapping[int, Mapping[int, int]]
    """For each timeline, the position at which each of its ancestors ended."""
    segments: Set[str]
    segment_size: int

    def lineage(self, timeline: int) -> list[WalSpan]:
        """Return the spans of WAL that lead to ``timeline``."""
        return history_spans(self.histories[timeline], timeline)

    def chain(self, timeline: int, start: int) -> WalChain:
        """Return the segments from position ``start`` to the end of the WAL on ``timeline``.

        A segment in which a timeline begins is read under the name of that timeline. The parent's file of the same
        number is no substitute, because it may continue past the fork.
        """
        size, spans, names = self.segment_size, self.lineage(timeline), list[str]()
        for position in range(start - start % size, max(self._ends.values(), default=0) + size, size):
            while len(spans) > 1 and spans[1].start < position + size:
                spans.pop(0)
            name = segment_name(spans[0].timeline, position, size)
            if name not in self.segments:
                has_later = any(self._ends.get(span.timeline, 0) > max(position + size, span.start) for span in spans)
                return WalChain(tuple(names), name if has_later else "")
            names.append(name)
        return WalChain(tuple(names))

    def nearest_with_wal(self, timeline: int) -> tuple[int, int | None]:
        """Return the nearest ancestor of ``timeline``, or itself, that has a segment, and where its history leaves it.

        A history file reaches the archive before the first segment of its timeline does.
        """
        spans = self.lineage(timeline)
        span = next((span for span in reversed(spans) if span.timeline in self._ends), spans[-1])
        return span.timeline, span.end

    def reaches(self, timeline: int, position: int) -> bool:
        """Return whether the segments of a timeline extend to a position."""
        return self._ends.get(timeline, 0) >= position

    def branches(self, newest: int) -> list[tuple[int, int]]:
        """Return the periods in which a recovery must follow different timelines, the most recent first.

        Each is a pair: the timeline with which the period began, and the timeline to follow for a time in the period.
        Timelines above ``newest`` do not belong to this group, but for example to a test restore on another server.
        """
        with_wal = [timeline for timeline in self.histories if timeline in self._ends and timeline <= newest]
        usable = sorted({ancestor for timeline in with_wal for ancestor in (timeline, *self.histories[timeline])})
        tips: dict[int, int] = {}
        successors: dict[int, tuple[int, int]] = {}
        for timeline in reversed(usable):
            # Follow whichever has more of this timeline's WAL: its own segments, or the child that left it last.
            fork, child = successors.get(timeline, (-1, 0))
            tips[timeline] = timeline if self._ends.get(timeline, 0) > fork else tips[child]
            if forks := self.histories[timeline]:
                parent = max(forks)
                successors[parent] = max(successors.get(parent, (-1, 0)), (forks[parent], timeline))
        starts = [t for index, t in enumerate(usable) if not index or tips[t] != tips[usable[index - 1]]]
        return [(timeline, tips[timeline]) for timeline in reversed(starts)]

    @cached_property
    def _ends(self) -> dict[int, int]:
        """The end of the last segment of each timeline that has one."""
        size = self.segment_size
        return {int(name[:8], 16): segment_start(name, size) + size for name in sorted(self.segments)}
