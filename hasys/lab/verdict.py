"""Analyze recorded requests: measure outages, and detect two machines holding the same address. No I/O.

**Outage.** An outage is the longest time between two consecutive responses *received* by the client in a time window.
The last response before the window and the first one after it are included. Without a fault the outage equals the probe
period (5 ms), so it is overstated by at most one period. ``blind`` is the longest pause of the probe itself between two
requests, as happens on a busy host. An outage of that length cannot be distinguished from such a pause.

**Two holders.** Every machine is queried by MAC address every few milliseconds. A response proves that the machine held
the address at some instant between the request and the response. Responses that follow each other within ``CONTINUOUS``
form one *hold*, which lasts at least from the arrival of the first response to the sending of the last answered
request. Two machines held the address simultaneously if their holds intersect.

- There are no false positives. A hold is wrong only if a machine lost the address and regained it within
  ``CONTINUOUS``. An intersecting hold of another machine would then require two moves of the address within 20 ms.
- There are no false negatives. An overlap of at least twice the request period plus the response time (together less
  than 10 ms) contains two answered requests of both machines, and those holds intersect. The only gaps are the times
  when the watcher itself paused, which :func:`pauses` lists.
"""

import itertools
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from hasys.lab.records import Question

CONTINUOUS = 0.020
"""The longest time in seconds between two responses of one machine that belong to the same hold."""


@dataclass(frozen=True, slots=True)
class Outage:
    """The longest interruption that a client saw in a time window. Times are in monotonic seconds."""

    longest: float
    begin: float
    """The arrival time of the last response before the longest interruption."""
    end: float
    """The arrival time of the first response after the interruption, or the end of the window if there was none."""
    asked: int
    lost: int
    """The number of requests that were never answered."""
    blind: float
    """The longest pause of the probe itself."""
    recovered: bool = True
    """Whether a response arrived after the longest interruption."""

    @property
    def felt(self) -> float:
        """The longest interruption minus the probe's longest pause: a lower bound on the outage that the service
        caused.
        """
        return max(0.0, self.longest - self.blind)


def outage(questions: Sequence[Question], start: float, end: float) -> Outage:
    """Measure the outage in the window [start, end] of a recording.

    Raises :class:`ValueError` if no response precedes it.
    """
    arrivals = sorted(q.received for q in questions if q.received is not None)
    before = [t for t in arrivals if t <= start]
    if not before:
        raise ValueError("no response before the window: the service was not running yet")
    inside = [t for t in arrivals if start < t <= end]
    after = [t for t in arrivals if t > end]
    edge = after[0] if after else end
    instants = [before[-1], *inside, edge]
    begin, until = max(itertools.pairwise(instants), key=lambda p: p[1] - p[0])
    requests = [q for q in questions if start <= q.sent <= end]
    # The pauses that span the edges of the window count too, because the gaps between responses there do.
    earlier, later = [q.sent for q in questions if q.sent < start], [q.sent for q in questions if q.sent > end]
    sent = [*earlier[-1:], *(q.sent for q in requests), *later[:1]]
    return Outage(
        longest=until - begin,
        begin=begin,
        end=until,
        recovered=bool(after) or until < edge,
        asked=len(requests),
        lost=sum(q.received is None for q in requests),
        blind=max((b - a for a, b in itertools.pairwise(sent)), default=0.0),
    )


@dataclass(frozen=True, slots=True)
class Hold:
    """An interval, from ``start`` to ``end``, throughout which a machine is known to have held a resource."""

    start: float
    end: float


@dataclass(frozen=True, slots=True)
class Overlap:
    """An interval, from ``start`` to ``end``, throughout which two machines are known to have held the same
    resource.
    """

    first: str
    second: str
    start: float
    end: float

    def __str__(self) -> str:
        return f"{self.first} and {self.second} both for at least {(self.end - self.start) * 1000:.1f} ms"


def holds(questions: Iterable[Question]) -> list[Hold]:
    """Return the intervals in which one machine held an address, derived from the requests that it answered.

    The requests may be of one kind or of all kinds.
    """
    answered = sorted(((q.sent, q.received) for q in questions if q.received is not None), key=lambda p: p[1])
    intervals: list[Hold] = []
    last_arrival = 0.0
    for sent, received in answered:
        if intervals and received - last_arrival <= CONTINUOUS:
            intervals[-1] = Hold(intervals[-1].start, max(intervals[-1].end, sent))
        else:
            intervals.append(Hold(received, received))
        last_arrival = received
    return intervals


def overlaps(questions: Mapping[str, Sequence[Question]]) -> list[Overlap]:
    """Return every interval in which two machines held the address, given the requests by machine name."""
    return together({name: holds(requests) for name, requests in questions.items()})


def together(held: Mapping[str, Sequence[Hold]]) -> list[Overlap]:
    """Return every interval in which two machines held the same resource.

    Each machine's holds must be sorted and disjoint.
    """
    intervals = [
        Overlap(a, b, max(x.start, y.start), min(x.end, y.end))
        for a, b in itertools.combinations(sorted(held), 2)
        for x, y in _intersecting(held[a], held[b])
    ]
    return sorted(intervals, key=lambda o: o.start)


def _intersecting(left: Sequence[Hold], right: Sequence[Hold]) -> Iterable[tuple[Hold, Hold]]:
    """Yield the pairs of holds that share more than an instant. Each list must be sorted and disjoint."""
    i = j = 0
    while i < len(left) and j < len(right):
        if max(left[i].start, right[j].start) < min(left[i].end, right[j].end):
            yield left[i], right[j]
        if left[i].end < right[j].end:
            i += 1
        else:
            j += 1


def pauses(questions: Sequence[Question], longer_than: float) -> list[tuple[float, float]]:
    """Return the intervals of more than ``longer_than`` seconds without a request.

    Nothing is known about those times.
    """
    return [(a.sent, b.sent) for a, b in itertools.pairwise(questions) if b.sent - a.sent > longer_than]
