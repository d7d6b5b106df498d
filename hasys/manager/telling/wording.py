"""What a message says, in the language of its reader. Pure: times are given.

The subject can be read on a phone; the text says first why, then what to do, then what happened when.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from urllib.parse import quote

from hasys.korean import korean
from hasys.manager.telling import observed
from hasys.manager.telling.advice import advice, named
from hasys.manager.telling.incidents import completed_failover, leading_event, rank
from hasys.manager.telling.rules import zone
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import Grade
from hasys.model.lines import one_line
from hasys.v1 import objects_pb2 as objects

SUBJECT, LINE, BRIEF = 100, 500, 300
"""Most characters of a subject, of a line of the text, and of a text for SMS."""
INCIDENTS, EVENTS = 20, 30
"""Most of them in one text; the page has all."""

_WORDS = {
    "en": {
        "Normal": "Info", "Warning": "Warning", "Critical": "Critical", "over": "OK",
        "cause": "Cause", "do": "What to do", "events": "What happened, {zone} time",
        "more": "{subject}, and {count} more", "others": "and {count} more: see the page",
        "late": "This is not new: it happened earlier and is told only now.",
        "moved": "{group} runs on {node} after a failover", "cluster": "Cluster",
        "sender": "Sent by the fallback notifier on {node}.",
        "sign": "Sign of life", "earlier": "{current} (earlier: {subject})",
        "test": "hasys: a test message", "tested": "{name} is told in this way. Nothing has happened.",
        "daily": "hasys watches: {groups} groups, {wrong} not well",
        "well": "hasys watches: all {groups} groups are well",
        "alive": "This message comes each day. If it does not, the manager is off, or its way to you.",
        "unheard": "{name} is unreachable or has no majority",
    },
    "ko": {
        "Normal": "알림", "Warning": "경고", "Critical": "심각", "over": "복구",
        "cause": "원인", "do": "조치", "events": "경과({zone} 시각)",
        "more": "{subject} 외 {count}건", "others": "외 {count}건은 관리 페이지에서 볼 수 있습니다",
        "late": "지난 일을 이제 알립니다.",
        "moved": "{group} 그룹이 장애 절체되어 {node} 노드에서 실행 중입니다", "cluster": "클러스터",
        "sender": "{node} 노드의 예비 알림 서비스가 보낸 메시지입니다.",
        "sign": "생존 신호", "earlier": "{current} (이전: {subject})",
        "test": "hasys 시험 메시지", "tested": "{name} 연락처에는 이렇게 알립니다. 아무 일도 일어나지 않았습니다.",
        "daily": "hasys 감시 중: 그룹 {groups}개 중 {wrong}개에 문제가 있습니다",
        "well": "hasys 감시 중: 그룹 {groups}개 모두 정상",
        "alive": "이 메시지는 매일 옵니다. 오지 않으면 관리 서버나 메시지 경로에 문제가 있는 것입니다.",
        "unheard": "{name} 클러스터에 연결할 수 없거나 과반수가 없습니다",
    },
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Message:
    """One message to one contact."""

    id: str
    """The same when it is sent again: the other side can know it."""
    created: float
    grade: str
    subject: str
    text: str
    brief: str
    """For what takes few characters."""
    incidents: tuple[pb.Incident, ...] = ()
    finished: frozenset[str] = frozenset()
    """Mail addresses for which an earlier attempt was final."""


class Writer:
    """For one contact."""

    def __init__(self, contact: pb.Contact, sender: str = "") -> None:
        """``sender`` is the member whose fallback notifier sends the message, or empty for the manager."""
        self._contact = contact
        self._sender = sender
        self._words = _WORDS["ko" if contact.language == "ko" else "en"]
        self._zone = zone(contact.time_zone)

    # ------------------------------------------------------------ messages
    def about(self, incidents: Sequence[pb.Incident], key: str, now: float) -> Message:
        """What happened. The subject is about the worst."""
        found = sorted(incidents, key=_begun)
        worst = max(found, key=_importance)
        subject = self.headline(worst)
        if len(found) > 1:
            subject = self._say("more", subject=shorten(subject, SUBJECT - 30), count=len(found) - 1)
        mark = self._words["over"] if _only_good(worst) else self._words.get(worst.grade, self._words["Critical"])
        text = [self._words["late"], ""] if any(one.late for one in found) else []
        parts = [self._part(one, now, alone=len(found) == 1) for one in found[:INCIDENTS]]
        text += [line for part in parts for line in (*part, "")]
        if len(found) > INCIDENTS:
            text += [self._say("others", count=len(found) - INCIDENTS), ""]
        link = self._link(worst if len(found) == 1 else None)
        lines = "\n".join((*text, *self._signature(), link)).strip() + "\n"
        head = f"[{mark}] {shorten(subject, SUBJECT)}"
        short = shorten(f"{head} - {worst.cluster_name}\n{self._cause(worst)}".strip(), BRIEF - len(link) - 1)
        subject = f"{head} - {shorten(worst.cluster_name, 40)}"
        return Message(key, now, worst.grade, subject, lines, f"{short}\n{link}".strip(), tuple(found))

    def test(self, key: str, now: float) -> Message:
        """By the button of the page."""
        said = self._say("tested", name=self._contact.name)
        return self._plain(key, now, self._words["test"], [said, *self._signature()])

    def daily(
        self, key: str, now: float, groups: int, wrong: Iterable[tuple[str, str]], unheard: Iterable[str]
    ) -> Message:
        """The sign of life. ``wrong``: groups, each with how it is; ``unheard``: clusters."""
        lines = [f"{name}: {self._said(state)}" for name, state in wrong]
        silent = [self._say("unheard", name=name) for name in unheard]
        subject = self._say("daily" if lines else "well", groups=groups, wrong=len(lines))
        if silent:
            subject = f"{subject}; {silent[0]}"
        return self._plain(key, now, subject, [*silent, *lines[:EVENTS], "", self._words["alive"]])

    def _plain(self, key: str, now: float, subject: str, lines: list[str]) -> Message:
        text = "\n".join((*(shorten(line, LINE) for line in lines), "", self._link(None))).strip() + "\n"
        return Message(key, now, str(Grade.NORMAL), shorten(subject, SUBJECT), text, shorten(subject, BRIEF))

    # ------------------------------------------------------------ parts
    def headline(self, incident: pb.Incident) -> str:
        """One line for all of it; without events it is the sign of life."""
        events = incident.events
        if not events:
            return self._words["sign"]
        event = leading_event(incident)
        said = self._event(event)
        if event.reason == "GroupRunning" and completed_failover(incident) is not None:
            said = self._say("moved", group=incident.group, node=event.node)
        return self._say("earlier", current=self._said(incident.current), subject=said) if incident.current else said

    def _part(self, incident: pb.Incident, now: float, *, alone: bool) -> list[str]:
        """Why, what to do, what happened; beside others only the first two."""
        first = None if incident.current or _only_good(incident) else _trouble(incident)
        headline, cause = self.headline(incident), self._cause(incident)
        lines = [headline if alone else f"{self._time(incident.events[0], now)}  {headline}"]
        if cause and cause not in headline:
            lines.append(f"{self._words['cause']}: {cause}")
        todo = next((said for event in _by_grade(incident) if (said := advice(event))), "") if first else ""
        if todo:
            event = next(event for event in _by_grade(incident) if advice(event) == todo)
            lines.append(f"{self._words['do']}: {named(self._said(todo), event)}")
        if not alone:
            return [shorten(line, LINE) for line in lines]
        lines += ["", self._say("events", zone=self._contact.time_zone or "UTC") + ":"]
        shown = incident.events[-EVENTS:]
        left = incident.left_out + len(incident.events) - len(shown)
        lines += [f"{self._time(event, now)}  {self._event(event)}" for event in shown]
        if left:
            lines.append(self._say("others", count=left))
        lines += ["", f"{self._words['cluster']}: {incident.cluster_name}"]
        return [shorten(line, LINE) for line in lines]

    def _signature(self) -> list[str]:
        return [self._say("sender", node=self._sender)] if self._sender else []

    def _cause(self, incident: pb.Incident) -> str:
        """What began it."""
        if (leading := leading_event(incident)).reason in observed.GRADES:
            return self._said(leading.cause)
        first = _trouble(incident)
        return "" if first is None else self._said(first.cause) or self._event(first)

    def _event(self, event: objects.Event) -> str:
        return self._said(event.message) or event.reason

    def _said(self, text: str) -> str:
        """A text of hasys: in one line, whatever programs and people wrote into it."""
        return one_line(korean().said(text) if self._contact.language == "ko" else text)

    def _say(self, key: str, **parts: object) -> str:
        return self._words[key].format(**{name: one_line(str(part)) for name, part in parts.items()})

    def _time(self, event: objects.Event, now: float) -> str:
        at = datetime.fromtimestamp(event.time.ToNanoseconds() / 1e9, self._zone)
        today = at.date() == datetime.fromtimestamp(now, self._zone).date()
        return at.strftime("%H:%M:%S" if today else "%Y-%m-%d %H:%M:%S")

    def _link(self, incident: pb.Incident | None) -> str:
        page = self._contact.page.rstrip("/")
        if not page or incident is None:
            return page
        of_group = f"/groups/{quote(incident.group, safe='')}" if incident.group else ""
        return f"{page}/clusters/{quote(incident.cluster, safe='')}{of_group}"


def shorten(text: str, most: int) -> str:
    return text if len(text) <= most else text[: max(0, most - 1)].rstrip() + "…"


def _begun(incident: pb.Incident) -> tuple[int, int]:
    """What happened first, first: a lost node comes before the groups that left it."""
    return (incident.events[0].time.ToNanoseconds() if incident.events else 0, bool(incident.group))


def _only_good(incident: pb.Incident) -> bool:
    """It tells the end of a trouble that was told before."""
    if incident.current:
        return False
    if incident.events and leading_event(incident).reason in observed.RECOVERIES:
        return True
    return incident.over and incident.grade != Grade.NORMAL and _trouble(incident) is None


def _importance(incident: pb.Incident) -> tuple[int | bool, ...]:
    """Order incidents for the subject: by severity, then open before ended, then a cluster outage before its groups."""
    is_outage = leading_event(incident).reason in observed.GRADES and not incident.group
    is_open = not _only_good(incident) and not incident.current
    return rank(incident.grade), is_open, is_outage, not incident.over, bool(incident.group)


def _trouble(incident: pb.Incident) -> objects.Event | None:
    return next((event for event in incident.events if event.type != Grade.NORMAL), None)


def _by_grade(incident: pb.Incident) -> list[objects.Event]:
    return [leading_event(incident), *sorted(incident.events, key=lambda event: -rank(event.type))]
