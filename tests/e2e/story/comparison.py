"""Compare what a channel of hasys says with what the test did and the client saw. Times are seconds since 1970."""

import math
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

TOLERANCE_SECONDS = 5.0
"""By how much a time or a length may be wrong. A busy machine reports a start seconds after the first answer."""
NOTICE_SECONDS = 10.0
"""The time within which hasys must have dated an incident that the client does not notice."""
_ALARMING_REASONS = ("NodeLost", "FailoverStarted", "GroupFailed")
_JARGON = re.compile(r"\b(quorum|majority|leader|epoch)\b", re.IGNORECASE)
_RECOVER = "hasys recover"

MailCounts = Mapping[str, range]
"""The allowed number of mails for each tag of a subject. A tag that is missing may occur any number of times."""


# ---------------------------------------------------------------- What happened
@dataclass(frozen=True, slots=True)
class Incident:
    """Something that must be told as an event about a group or a node. Its text must contain ``names``."""

    reason: str
    subject: str
    names: tuple[str, ...]
    may_repeat: bool = False


@dataclass(frozen=True, slots=True)
class Route:
    """A change of the Active. ``kind`` is ``failover`` or ``move``."""

    kind: str
    source: str
    target: str


@dataclass(frozen=True, slots=True)
class Effect:
    """What one step has caused."""

    incidents: tuple[Incident, ...] = ()
    mails: MailCounts = field(default_factory=dict)
    mail_within: float = math.inf
    route: Route | None = None
    is_outage: bool = False
    """Whether the client's pause is downtime. Otherwise it may be a pause of the replication, or too short to count."""
    tolerated: tuple[str, ...] = ()
    """The alarming reasons that may be recorded besides ``incidents``."""
    untrue: tuple[str, ...] = ()
    """Further reasons that people must not be shown."""


@dataclass(frozen=True, slots=True)
class State:
    """The state after a step. ``active`` is the node that answers the client, or is empty."""

    group: str
    active: str
    down: frozenset[str]
    failing_monitors: frozenset[str]
    is_redundant: bool | None
    """None if the loss of a witness decides it, which depends on the time since then."""
    has_fault: bool = False
    is_lone_survivor: bool = False
    """Whether one of two nodes serves without the other."""

    @property
    def plugin_status(self) -> str:
        is_healthy = self.is_redundant and not (self.down or self.failing_monitors or self.has_fault)
        return "CRITICAL" if not self.active else "OK" if is_healthy else "WARNING"


@dataclass(frozen=True, slots=True)
class Truth:
    """One step as the test knows it. Nothing in it comes from hasys."""

    effect: Effect
    state: State
    began: float
    settled: float
    """When the step was complete, and the client was served again if it can be."""
    pause: float | None
    """The client's longest wait for an answer, or None while it still waits."""
    ended: float = math.inf
    """Whatever is dated later belongs to the next step."""

    def contains(self, time: float) -> bool:
        return self.began - TOLERANCE_SECONDS <= time < self.ended


# ---------------------------------------------------------------- What hasys says
@dataclass(frozen=True, slots=True)
class Record:
    """An event. Its subject is the group that it concerns, or else the node."""

    time: float
    reason: str
    subject: str
    text: str


@dataclass(frozen=True, slots=True)
class Period:
    """A move or an interruption. A move that has not ended has no length."""

    begin: float
    length: float | None
    cause: str
    route: Route | None = None


@dataclass(frozen=True, slots=True)
class Mail:
    received: float
    subject: str
    body: str

    @property
    def tag(self) -> str:
        """``Critical``, ``Warning``, ``Info`` or ``OK``."""
        return self.subject.partition("]")[0].removeprefix("[")


@dataclass(frozen=True, slots=True)
class Account:
    """What one channel says. A field is None if the channel does not speak of that."""

    is_served: bool | None = None
    active: str | None = None
    phase: str | None = None
    down: frozenset[str] | None = None
    failing_monitors: frozenset[str] | None = None
    is_redundant: bool | None = None
    plugin_status: str | None = None
    problems: str | None = None
    """A text that names whatever is down or failing."""
    overview: str | None = None
    """A text for an administrator, which also names the group and its Active."""
    records: Sequence[Record] | None = None
    has_internal_records: bool = False
    moves: Sequence[Period] | None = None
    interruptions: Sequence[Period] | None = None
    mails: Sequence[Mail] | None = None


# ---------------------------------------------------------------- The comparison
def compare(truth: Truth, account: Account) -> list[str]:
    """Return each disagreement. It begins with what it is about: ``what``, ``when``, ``why`` or ``wording``."""
    found = [*_compare_state(truth.state, account), *_compare_texts(truth.state, account)]
    if account.records is not None:
        records = [record for record in account.records if truth.contains(record.time)]
        found += _compare_records(truth, records, () if account.has_internal_records else truth.effect.untrue)
    if account.moves is not None:
        found += _compare_moves(truth, [move for move in account.moves if truth.contains(move.begin)])
    if account.interruptions is not None:
        found += _compare_interruptions(truth, account.interruptions)
    if account.mails is not None:
        found += _compare_mails(truth, [mail for mail in account.mails if mail.received >= truth.began])
    return found


def find_needless_advice(text: str) -> Iterator[str]:
    """Judge a text about a group that serves, or that is about to be taken over."""
    if _RECOVER in (line := _join_lines(text)):
        yield f"wording: advises {_RECOVER!r} without need: {line}"


def _compare_state(state: State, account: Account) -> Iterator[str]:
    is_sound = state.active and not (state.failing_monitors or state.has_fault)
    facts: dict[str, tuple[object, object]] = {
        "whether the group serves": (account.is_served, bool(state.active)),
        "the Active": (account.active, state.active),
        "the phase": (account.phase, "Running" if is_sound else None),
        "the members that are down": (account.down, state.down),
        "the failing monitors": (account.failing_monitors, state.failing_monitors if state.active else None),
        "whether the group is redundant": (account.is_redundant, state.is_redundant),
        "the severity": (account.plugin_status, state.plugin_status),
    }
    for name, (said, true) in facts.items():
        if said is not None and true is not None and said != true:
            yield f"what: {name}: {said!r} instead of {true!r}"


def _compare_texts(state: State, account: Account) -> Iterator[str]:
    problems = {*state.down, *state.failing_monitors}
    if account.problems is not None:
        yield from _require_names(account.problems, problems)
    if account.overview is not None:
        yield from _require_names(account.overview, {*problems, state.group, state.active} - {""})
        yield from _judge_wording(state, account.overview)


def _judge_wording(state: State, text: str) -> Iterator[str]:
    if state.active:
        yield from find_needless_advice(text)
    if state.is_lone_survivor and (words := _JARGON.findall(text)):
        yield f"wording: says {sorted(set(words))} about a survivor that serves: {_join_lines(text)}"


def _compare_records(truth: Truth, records: Sequence[Record], untrue: Collection[str]) -> Iterator[str]:
    for incident in truth.effect.incidents:
        told = [record for record in records if (record.reason, record.subject) == (incident.reason, incident.subject)]
        if not told or (len(told) > 1 and not incident.may_repeat):
            listed = [f"{record.reason} {record.subject} {record.time - truth.began:+.1f} s" for record in records]
            yield f"what: has {incident.reason} of {incident.subject} {len(told)} times: {listed}"
            continue
        if (time := min(record.time for record in told)) > truth.settled + NOTICE_SECONDS:
            yield f"when: dates {incident.reason} {time - truth.began:.1f} s after the step began"
        yield from _require_names(told[0].text, incident.names)
    expected = {(incident.reason, incident.subject) for incident in truth.effect.incidents}
    for record in records:
        is_alarming = record.reason in _ALARMING_REASONS and record.reason not in truth.effect.tolerated
        if (is_alarming or record.reason in untrue) and (record.reason, record.subject) not in expected:
            yield f"what: has a false {record.reason} at {record.time - truth.began:+.1f} s: {record.text}"


def _compare_moves(truth: Truth, moves: Sequence[Period]) -> Iterator[str]:
    route = truth.effect.route
    if "FailoverStarted" in truth.effect.tolerated:
        return
    if (routes := [move.route for move in moves]) != ([route] if route else []):
        yield f"what: has the moves {routes} instead of {route}"
    elif route is not None:
        (move,) = moves
        if move.begin > truth.settled + TOLERANCE_SECONDS:
            yield f"when: dates the move {move.begin - truth.began:.1f} s after the step began"
        if move.length is None:
            yield "what: the move has not ended"
        elif truth.pause is not None and abs(move.length - truth.pause) > TOLERANCE_SECONDS:
            yield f"when: the move took {move.length:.1f} s, but the client waited {truth.pause:.1f} s"
        if route.kind == "failover":
            yield from _require_names(move.cause, [route.source])


def _compare_interruptions(truth: Truth, interruptions: Sequence[Period]) -> Iterator[str]:
    if truth.pause is None:
        return  # The step that ends the outage compares all of it.
    own = [
        item for item in interruptions if item.begin < truth.ended and item.begin + (item.length or 0) >= truth.began
    ]
    down, route = sum(item.length or 0 for item in own), truth.effect.route
    if truth.effect.is_outage and len(own) != 1:
        yield f"what: has {len(own)} interruptions instead of one: {own}"
    elif (abs(down - truth.pause) if truth.effect.is_outage else down - truth.pause) > TOLERANCE_SECONDS:
        yield f"when: has {down:.1f} s of downtime, but the client waited {truth.pause:.1f} s"
    elif truth.effect.is_outage and route is not None:
        yield from _require_names(own[0].cause, [route.source])


def _compare_mails(truth: Truth, mails: Sequence[Mail]) -> Iterator[str]:
    effect, counts = truth.effect, Counter(mail.tag for mail in mails)
    for tag, allowed in effect.mails.items():
        if counts[tag] not in allowed:
            yield f"what: sent {counts[tag]} mails with [{tag}]: {[mail.subject for mail in mails]}"
    if due := [mail for mail in mails if 0 not in effect.mails.get(mail.tag, range(1))]:
        if (delay := due[0].received - truth.began) > effect.mail_within:
            yield f"when: sent the mail after {delay:.1f} s instead of {effect.mail_within:g} s"
        text = "\n".join(f"{mail.subject}\n{mail.body}" for mail in due)
        yield from _require_names(text, {name for incident in effect.incidents for name in incident.names})
        yield from _judge_wording(truth.state, text)


def _require_names(text: str, names: Collection[str]) -> Iterable[str]:
    missing = sorted(name for name in names if not re.search(rf"\b{re.escape(name)}\b", text))
    return [f"why: does not name {', '.join(missing)}: {_join_lines(text)}"] if missing else []


def _join_lines(text: str) -> str:
    return " ".join(text.split())
