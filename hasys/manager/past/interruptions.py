"""When a group served nobody, and why: from its events and the manager's observations. Pure.
Times are microseconds since 1970."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from hasys.api.schema.timeline import BEFORE, Timeline
from hasys.manager.outages.tracker import Period, State
from hasys.manager.past.events import Span
from hasys.manager.past.moves import begins_a_move, in_trouble, lines_of, outage
from hasys.manager.past.observations import reconcile
from hasys.manager.past.restarts import INTERRUPTED, RESTORED, SERVING, with_valid_interruptions
from hasys.manager.past.splitbrain import without_masked_outages
from hasys.v1 import objects_pb2 as pb

FAILED = ("GroupFailed", "GroupBlocked")
DOWN = (*FAILED, INTERRUPTED, "GroupStopped", "GroupUnassigned")
GONE = "GroupDeleted"
LEAVES, RETURNS = ("NodeLost", "NodeStopped"), "NodeReady"
"""Reasons with which a node goes, and is there again."""
TURNS = (*SERVING, *DOWN, GONE, "GroupAssigned", "FailoverStarted", "MoveStarted", "RestartOnNode", "OathAdopted")
"""Reasons after which a group serves, or does not."""


@dataclass(frozen=True, slots=True)
class Stretch:
    """A time in which the group served, or did not, or nobody knows (None)."""

    begin: int
    end: int
    serves: bool | None
    cause: str = ""
    planned: bool = False
    """Somebody asked for what interrupted it."""

    @property
    def lasted(self) -> int:
        return self.end - self.begin


@dataclass(frozen=True, slots=True)
class Record:
    """Of one group in one span."""

    known: int
    interruptions: tuple[Stretch, ...]
    unobserved: int = 0
    """Time in which the state of the group is not known."""

    @property
    def down(self) -> int:
        return sum(one.lasted for one in self.interruptions)

    @property
    def planned(self) -> int:
        return sum(one.lasted for one in self.interruptions if one.planned)


def record(
    events: Sequence[pb.Event],
    span: Span,
    gaps: Iterable[tuple[int, int]] = (),
    serves_now: bool | None = None,
    observed: Sequence[Period] = (),
    epoch_now: int = 0,
) -> Record:
    """``events``: of the group, in the order of their times, from the last turn before the span on. ``gaps``: times of
    which nothing is known. ``serves_now`` is what is known of a group without events. ``observed`` covers the times
    in which the cluster could record no events. ``epoch_now`` is the present epoch of the group, if it is known."""
    events = without_masked_outages(with_valid_interruptions(events, _turns), _turns, epoch_now)
    begin = min([span.begin, *(_at(event) for event in events[:1])])
    found: list[Stretch] = []
    lines = {line.epoch: line for line in lines_of(events)}
    pieces = list(_without(Span(begin, span.end), gaps))
    for piece in pieces:
        own = [event for event in events if piece.begin <= _at(event) < piece.end]
        before = found[-1].serves if found else None
        if not any(map(_turns, own)) and piece is pieces[-1] and serves_now is not None:
            before = serves_now
        found += _stretches(own, piece, before, lines)
    found = _with_gaps(found, Span(begin, span.end))
    for period in reconcile(observed, events):
        found = _overlay(found, period)
    clipped = [
        replace(one, begin=max(one.begin, span.begin), end=min(one.end, span.end))
        for one in found
        if one.end > span.begin
    ]
    return Record(
        sum(one.lasted for one in clipped if one.serves is not None),
        tuple(one for one in clipped if one.serves is False and one.lasted > 0),
        sum(one.lasted for one in clipped if one.serves is None and one.cause),
    )


def _with_gaps(stretches: Sequence[Stretch], span: Span) -> list[Stretch]:
    """Fill the times for which events are missing, so that the result covers the whole span."""
    found, at = [], span.begin
    for stretch in (*stretches, Stretch(span.end, span.end, None)):
        if stretch.begin > at:
            found.append(Stretch(at, stretch.begin, None, "events are missing"))
        found.append(stretch)
        at = stretch.end
    return found


def _overlay(stretches: Sequence[Stretch], period: Period) -> list[Stretch]:
    """Lay an observation over what the events show. Downtime that the events explain keeps its cause."""
    serves = {State.UP: True, State.DOWN: False, State.UNKNOWN: None}[period.state]
    found: list[Stretch] = []
    for stretch in stretches:
        begin, end = max(stretch.begin, period.begin), min(stretch.end, period.end)
        parts = [stretch]
        if begin < end and (serves or stretch.serves is not False):
            parts = [
                replace(stretch, end=begin),
                Stretch(begin, end, serves, period.cause),
                replace(stretch, begin=end),
            ]
        for part in parts:
            if part.lasted <= 0:
                continue
            touches = period.begin <= part.begin <= period.end
            if touches and found and _is_unplanned_downtime(found[-1]) and _is_unplanned_downtime(part):
                found[-1] = replace(found[-1], end=part.end)
            else:
                found.append(part)
    return found


def _is_unplanned_downtime(stretch: Stretch) -> bool:
    return stretch.serves is False and not stretch.planned


def absences(events: Iterable[pb.Event], span: Span) -> list[Stretch]:
    """When a node was not there; ``events``: those with which it goes and comes, in their order."""
    found: list[Stretch] = []
    gone: Stretch | None = None
    for event in events:
        if event.reason in LEAVES:
            gone = gone or Stretch(_at(event), span.end, False, event.cause, event.reason != LEAVES[0])
        elif gone is not None:
            found.append(replace(gone, end=_at(event)))
            gone = None
    return [
        replace(one, begin=max(one.begin, span.begin))
        for one in (*found, *filter(None, [gone]))
        if one.end > span.begin
    ]


def _stretches(
    events: Sequence[pb.Event], piece: Span, before: bool | None, lines: dict[int, Timeline]
) -> list[Stretch]:
    turns = [event for event in events if _turns(event)]
    now = Stretch(piece.begin, piece.end, _before(turns[0]) if turns else before)
    found: list[Stretch] = []

    def turn(at: int, serves: bool | None, cause: str = "", *, planned: bool = False) -> None:
        nonlocal now
        at = max(at, now.begin)
        found.append(replace(now, end=at))
        now = Stretch(at, piece.end, serves, cause, planned)

    for event in turns:
        at = _at(event)
        if event.reason in SERVING or event.reason == "OathAdopted":
            if not now.serves:
                turn(at, serves=True)
        elif event.reason == GONE:
            turn(at, None)
        elif begins_a_move(event):
            line = lines.get(event.epoch)
            if now.serves and line is not None and (lost := outage(line)) is not None:
                asked = not in_trouble(line) and (line.what == "move" or _by_somebody(event))
                turn(line.begun // 1000 + round(lost[0] * 1e6), serves=False, cause=event.cause, planned=asked)
        elif now.serves or (now.planned and event.reason in FAILED):
            began = _first_sign(events, at) if event.reason in FAILED and now.serves else at
            turn(began, serves=False, cause=event.cause, planned=_by_somebody(event))
    return [*found, now]


def _turns(event: pb.Event) -> bool:
    return event.reason in TURNS and event.regarding.kind == "Group"


def _before(event: pb.Event) -> bool | None:
    """Whether the group served before the first that is known of it."""
    if event.reason in ("GroupAssigned", "GroupRunning", RESTORED):
        return None
    return event.reason != "OathAdopted" or None


def _first_sign(events: Sequence[pb.Event], at: int) -> int:
    """When what made the group fail began."""
    signs = (_at(event) for event in events if event.reason == "ResourceFailed")
    return min((sign for sign in signs if at - BEFORE * 1e6 <= sign <= at), default=at)


def _by_somebody(event: pb.Event) -> bool:
    """Not hasys itself."""
    return event.actor not in ("", "controller") and not event.actor.startswith("agent/")


def _without(span: Span, gaps: Iterable[tuple[int, int]]) -> Iterable[Span]:
    begin = span.begin
    for gap_begin, gap_end in sorted(gaps):
        if gap_end <= begin or gap_begin >= span.end:
            continue
        if gap_begin > begin:
            yield Span(begin, gap_begin)
        begin = max(begin, gap_end)
    if begin < span.end:
        yield Span(begin, span.end)


def _at(event: pb.Event) -> int:
    return int(event.time.ToMicroseconds())
