"""Format notification messages in the language of their recipient. The caller passes the time.

The subject is short enough for a phone. The body gives the cause, then the recommended action, then the events.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from urllib.parse import quote

from hasys.api.schema.prose_fields import get_prose
from hasys.manager.notifications import manager_event_reasons
from hasys.manager.notifications.incidents import (
    PROBLEM_REASONS,
    failover_success_event,
    headline_event,
    is_urgent,
    severity_rank,
    worst_event_severity,
)
from hasys.manager.notifications.recommended_actions import advice_for, fill_placeholders
from hasys.manager.notifications.redundancy import describe_lack
from hasys.manager.notifications.server_story import (
    LOSS_EFFECTS,
    GroupViews,
    ServerStory,
    build_server_story,
    find_unprotected_groups,
)
from hasys.manager.translation import translate_text
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.display_name import get_display_name
from hasys.model.event_catalog import Severity
from hasys.model.log_format import escape_to_one_line
from hasys.model.weekly_hours import get_time_zone
from hasys.v1 import objects_pb2 as objects

MAX_SUBJECT_LENGTH, MAX_LINE_LENGTH, MAX_BRIEF_LENGTH = 100, 500, 300
"""The limits, in characters, for a subject, for a line of the body, and for the brief text of an SMS."""
MAX_STORY_LENGTH = 150
"""The limit for a subject that tells of a server and its groups. The missing Standby comes last, and must fit."""
MAX_NAME_LENGTH = 40
"""The limit for a display name, which must leave room for the news in a subject."""
MAX_INCIDENTS, MAX_EVENTS, MAX_DETAILS = 20, 30, 3
"""The limits for one message. The web interface shows all incidents and events."""
_BACKUP_REASON_PREFIXES = (
    "Backup", "DataRestored", "DatabaseRestored", "GroupBackup", "MassChange", "RestoreAbandoned", "RestoreFailed",
)  # fmt: skip
"""A message about such an event links to the page of the group's backups."""


@dataclass(frozen=True, slots=True)
class Message:
    """One formatted message to one contact."""

    id: str
    """A retry has the same ID, so the receiver can detect duplicates."""
    created: float
    severity: str
    subject: str
    text: str
    brief: str
    """The text for channels with a small length limit."""
    incidents: tuple[pb.Incident, ...] = ()
    finished_recipients: frozenset[str] = frozenset()
    """The mail addresses for which an earlier attempt was final."""


class MessageFormatter:
    """Formats messages in the language and time zone of one contact."""

    def __init__(self, contact: pb.Contact, sender: str = "", *, is_manager_down: bool = False) -> None:
        """Create a formatter. ``sender`` is the member whose fallback notifier sends, or is empty for the manager."""
        self._contact = contact
        self._sender = sender
        self._is_manager_down = is_manager_down
        self._zone = get_time_zone(contact.time_zone)

    # ------------------------------------------------------------ messages
    def incident_message(
        self, incidents: Sequence[pb.Incident], message_id: str, now: float, views: GroupViews | None = None
    ) -> Message:
        """Format a message about one or more incidents. The subject describes the most important one."""
        ordered, views = sorted(incidents, key=_chronological_key), views or {}
        worst = max(ordered, key=_importance_sort_key)
        subject = _shorten(self.headline(worst), MAX_SUBJECT_LENGTH)
        text = []
        by_importance = sorted(ordered, key=_importance_sort_key, reverse=True)
        format_time = partial(self._format_minute, now)
        story = build_server_story(by_importance, views, format_time) if len(ordered) > 1 else None
        unprotected = find_unprotected_groups(ordered, views) if _is_recovery(worst) else []
        if unprotected:
            subject = _shorten(self._translate(describe_lack(unprotected[0])), MAX_SUBJECT_LENGTH)
            lacks = (self._translate(describe_lack(view, with_cause=True)) for view in unprotected[:MAX_INCIDENTS])
            text += [*(truncate(line, MAX_LINE_LENGTH) for line in lacks), ""]
        elif story is not None:
            subject = self._story_subject(story)
            sentences = self._story_sentences(story)  # One line for each sentence about groups, so that none is cut.
            lines = (" ".join(sentences[: len(story.servers) + 1]), *sentences[len(story.servers) + 1 :])
            text += [*(truncate(line, MAX_LINE_LENGTH) for line in lines[:MAX_INCIDENTS]), ""]
        elif len(ordered) > 1:
            first, count = _shorten(self.headline(worst), MAX_SUBJECT_LENGTH - 16), len(ordered) - 1
            subject = self._translate(
                msg("notification.subject_with_more", "{subject}, and {count} more", subject=first, count=count)
            )
        if any(incident.late for incident in ordered):
            delayed = msg("notification.delayed", "This notification is delayed: the events happened earlier.")
            text += [self._translate(delayed), ""]
        servers = {id(incident): sentence for incident, sentence in story.servers} if story else {}
        sections = [
            self._incident_section(incident, now, servers.get(id(incident), ""), alone=len(ordered) == 1)
            for incident in _list_untold(ordered[:MAX_INCIDENTS], story)
        ]
        text += [line for section in sections for line in (*section, "")]
        if len(ordered) > MAX_INCIDENTS:
            text += [self._omitted_count_line(len(ordered) - MAX_INCIDENTS), ""]
        link = self._page_link(worst if len(ordered) == 1 else None)
        if self._is_manager_down and all(item.node != manager_event_reasons.MANAGER_SUBJECT for item in ordered):
            text.append(self._translate(msg("notification.manager_down", "The web manager is unreachable.")))
        body = "\n".join((*text, *self._sender_footer(), link)).strip() + "\n"
        title = self._translate(_as_warning(subject) if unprotected else subject_with_severity(worst, subject))
        brief = truncate(
            f"{title} - {worst.cluster_name}\n{self._cause(worst)}".strip(), MAX_BRIEF_LENGTH - len(link) - 1
        )
        subject = f"{title} - {truncate(worst.cluster_name, 40)}"
        return Message(message_id, now, worst.grade, subject, body, f"{brief}\n{link}".strip(), tuple(ordered))

    def test_message(self, message_id: str, now: float) -> Message:
        """Format the message that a user sends to test a contact."""
        subject = msg("notification.test_subject", "hasys: test message")
        text = msg(
            "notification.test_body",
            "Notifications for {contact} arrive like this. No action is needed.",
            contact=self._contact.name,
        )
        return self._plain_message(
            message_id, now, self._translate(subject), [self._translate(text), *self._sender_footer()]
        )

    def daily_report(
        self,
        message_id: str,
        now: float,
        group_count: int,
        unhealthy: Iterable[tuple[str, str]],
        unreachable: Iterable[str],
    ) -> Message:
        """Format the daily report, which shows that the manager and the channel work.

        ``unhealthy`` holds pairs of a group name and its problem. ``unreachable`` holds cluster names.
        """
        lines = [f"{name}: {self._translate(state)}" for name, state in unhealthy]
        outages = [
            self._translate(
                msg("notification.daily_cluster_lost", "{cluster} is unreachable or has no majority", cluster=name)
            )
            for name in unreachable
        ]
        if lines:
            summary = msg(
                "notification.daily_unhealthy",
                "hasys daily report: {count} of {total} groups unhealthy",
                count=len(lines),
                total=group_count,
            )
        else:
            summary = msg(
                "notification.daily_healthy", "hasys daily report: all {total} groups are healthy", total=group_count
            )
        subject = "; ".join((self._translate(summary), *outages[:1]))
        footer = msg(
            "notification.daily_footer",
            "This message is sent every day. If it does not arrive, the web manager or this channel is down.",
        )
        return self._plain_message(
            message_id, now, subject, [*outages, *lines[:MAX_EVENTS], "", self._translate(footer)]
        )

    def _plain_message(self, message_id: str, now: float, subject: str, lines: list[str]) -> Message:
        text = (
            "\n".join((*(truncate(line, MAX_LINE_LENGTH) for line in lines), "", self._page_link(None))).strip() + "\n"
        )
        return Message(
            message_id,
            now,
            str(Severity.NORMAL),
            truncate(subject, MAX_SUBJECT_LENGTH),
            text,
            truncate(subject, MAX_BRIEF_LENGTH),
        )

    # ------------------------------------------------------------ message parts
    def headline(self, incident: pb.Incident) -> str:
        """Summarize an incident in one line. An incident without events is the daily report."""
        events = incident.events
        if not events:
            return self._translate(msg("notification.daily_headline", "Daily report"))
        event = headline_event(incident)
        text = self._event_text(event)
        if event.reason == "GroupRunning" and failover_success_event(incident) is not None:
            text = self._translate(
                msg("notification.failed_over", t"{incident.group} is running on {event.node} after a failover")
            )
        text = _with_display_name(incident, text)
        if not incident.current:
            return text
        current = get_prose(incident, "current")
        return self._translate(
            msg(
                "notification.outdated_headline",
                "{current} (earlier: {subject})",
                current=self._translate(current),
                subject=text,
            )
        )

    def _story_sentences(self, story: ServerStory) -> list[str]:
        groups = (_with_display_name(part.incidents[0], self._translate(part.text)) for part in story.groups)
        return [*(f"{self._translate(text)}." for _, text in story.servers), *groups]

    def _story_subject(self, story: ServerStory) -> str:
        """Name the servers and the most important groups, and count the groups if there are more."""
        first = " ".join(self._story_sentences(story)[: len(story.servers) + 1])
        if len(story.groups) < 2:
            return _shorten(first, MAX_STORY_LENGTH)
        total = sum(len(part.incidents) for part in story.groups)
        count = self._translate(msg("notification.group_count", "Groups in all: {count}.", count=total))
        return f"{_shorten(first, MAX_STORY_LENGTH - len(count) - 1)} {count}"

    def _incident_section(self, incident: pb.Incident, now: float, sentence: str, *, alone: bool) -> list[str]:
        """Return the lines about one incident: its cause, the recommended action and, if it is ``alone``, its
        events. A ``sentence`` of the story replaces the headline.
        """
        problem = None if incident.current or _is_recovery(incident) else _first_problem(incident)
        headline, cause = self._translate(sentence) or self.headline(incident), self._cause(incident)
        lines = [headline if alone else f"{self._format_time(headline_event(incident), now)}  {headline}"]
        if cause and cause not in headline:
            lines.append(self._translate(msg("notification.cause", "Cause: {output}", output=cause)))
        action = (
            next((text for event in _events_by_importance(incident) if (text := advice_for(event))), "")
            if problem
            else ""
        )
        if action:
            event = next(event for event in _events_by_importance(incident) if advice_for(event) == action)
            action = fill_placeholders(self._translate(action), event)
            lines.append(self._translate(msg("notification.action", "What to do: {output}", output=action)))
        if not alone:  # no later message mentions a single occurrence, such as a loss of writes
            leading, *others = _events_by_importance(incident)
            single = [event for event in others if event != leading and event.reason not in PROBLEM_REASONS]
            lines += [f"{self._format_time(event, now)}  {self._event_text(event)}" for event in single[:MAX_DETAILS]]
            return [truncate(line, MAX_LINE_LENGTH) for line in lines]
        zone = self._contact.time_zone or "UTC"
        lines += ["", self._translate(msg("notification.events_heading", t"Events ({zone} time):"))]
        shown = incident.events[-MAX_EVENTS:]
        omitted = incident.left_out + len(incident.events) - len(shown)
        lines += [f"{self._format_time(event, now)}  {self._event_text(event)}" for event in shown]
        if omitted:
            lines.append(self._omitted_count_line(omitted))
        lines += ["", self._translate(msg("notification.cluster", "Cluster: {cluster}", cluster=incident.cluster_name))]
        return [truncate(line, MAX_LINE_LENGTH) for line in lines]

    def _sender_footer(self) -> list[str]:
        text = msg("notification.sent_by_notifier", "Sent by the fallback notifier on {node}.", node=self._sender)
        return [self._translate(text)] if self._sender else []

    def _omitted_count_line(self, count: int) -> str:
        return self._translate(msg("notification.omitted", t"and {count} more; see the web manager"))

    def _cause(self, incident: pb.Incident) -> str:
        """Return the cause of the incident, or "" if there is none."""
        if (leading := headline_event(incident)).reason in manager_event_reasons.SEVERITIES:
            return self._translate(get_prose(leading, "cause"))
        problem = _first_problem(incident)
        return "" if problem is None else self._translate(get_prose(problem, "cause")) or self._event_text(problem)

    def _event_text(self, event: objects.Event) -> str:
        return self._translate(get_prose(event, "message")) or event.reason

    def _translate(self, text: str) -> str:
        """Translate a message for the contact, and reduce it to one line whatever users or programs put into it."""
        return escape_to_one_line(translate_text(text, self._contact.language))

    def _format_time(self, event: objects.Event, now: float) -> str:
        time = datetime.fromtimestamp(event.time.ToNanoseconds() / 1e9, self._zone)
        today = time.date() == datetime.fromtimestamp(now, self._zone).date()
        return time.strftime("%H:%M:%S" if today else "%Y-%m-%d %H:%M:%S")

    def _format_minute(self, now: float, seconds: float) -> str:
        time = datetime.fromtimestamp(seconds, self._zone)
        today = time.date() == datetime.fromtimestamp(now, self._zone).date()
        return time.strftime("%H:%M" if today else "%Y-%m-%d %H:%M")

    def _page_link(self, incident: pb.Incident | None) -> str:
        page = "" if self._is_manager_down else self._contact.page.rstrip("/")
        if not page or incident is None:
            return page
        group_path = f"/groups/{quote(incident.group, safe='')}" if incident.group else ""
        if group_path and incident.events and headline_event(incident).reason.startswith(_BACKUP_REASON_PREFIXES):
            group_path += "/backups"
        return f"{page}/clusters/{quote(incident.cluster, safe='')}{group_path}"


def truncate(text: str, limit: int) -> str:
    return text if len(text) <= limit else text[: max(0, limit - 1)].rstrip() + "…"


def _with_display_name(incident: pb.Incident, text: str) -> str:
    name = get_display_name(incident.labels)
    return f"{escape_to_one_line(truncate(name, MAX_NAME_LENGTH))}: {text}" if name else text


def _shorten(headline: str, limit: int) -> str:
    """Fit a headline into a subject by dropping whole clauses or words. The body has the full text."""
    if len(headline) <= limit:
        return headline
    for separator, ending in ((". ", "."), ("; ", ""), (" ", " …")):
        if (end := headline.rfind(separator, limit // 2, limit - 1)) >= 0:
            return headline[:end] + ending
    return truncate(headline, limit)


def _shown_severity(incident: pb.Incident) -> str:
    """Return the severity of the news, which can be milder than that of the alert that it follows."""
    worst = worst_event_severity(incident)
    return incident.grade if worst == Severity.NORMAL else min(worst, incident.grade, key=severity_rank)


def subject_with_severity(incident: pb.Incident, subject: str) -> str:
    """Prefix the subject with the incident's severity. An unknown severity counts as critical."""
    if _is_recovery(incident):
        return msg("notification.title_recovery", t"[OK] {subject}")
    severity = _shown_severity(incident)
    if severity == Severity.NORMAL:
        return msg("notification.title_info", t"[Info] {subject}")
    if severity == Severity.WARNING:
        return _as_warning(subject)
    return msg("notification.title_critical", t"[Critical] {subject}")


def _as_warning(subject: str) -> str:
    return msg("notification.title_warning", t"[Warning] {subject}")


def _list_untold(incidents: Sequence[pb.Incident], story: ServerStory | None) -> Iterator[pb.Incident]:
    """Yield the incidents without what the story has already told."""
    told = {id(item) for part in (story.groups if story else ()) if part.is_complete for item in part.incidents}
    has_lost_node = story is not None and any(headline_event(item).reason == "NodeLost" for item in incidents)
    for incident in incidents:
        if id(incident) in told:
            rest = [event for event in incident.events if event.type != Severity.NORMAL]
            if rest := [event for event in rest if event.reason not in LOSS_EFFECTS]:
                yield pb.Incident(group=incident.group, labels=incident.labels, grade=incident.grade, events=rest)
        elif not (has_lost_node and _is_about_missing_peer(incident)):  # The node's incident says the same.
            yield incident


def _chronological_key(incident: pb.Incident) -> tuple[int, int]:
    """Return the key that sorts incidents by the time of their headline. At equal times, nodes come first."""
    return (headline_event(incident).time.ToNanoseconds() if incident.events else 0, bool(incident.group))


def _is_recovery(incident: pb.Incident) -> bool:
    """Return whether the incident only reports the end of a problem that was notified earlier."""
    if incident.current:
        return False
    if incident.events and headline_event(incident).reason in manager_event_reasons.RECOVERIES:
        return True
    return incident.grade != Severity.NORMAL and _first_problem(incident) is None


def _importance_sort_key(incident: pb.Incident) -> tuple[int | bool, ...]:
    """Order incidents for the subject: problems before all-clears, then by severity, outages and failovers first."""
    is_outage = headline_event(incident).reason in manager_event_reasons.SEVERITIES and not (
        incident.group or incident.node
    )
    is_problem = not _is_recovery(incident) and incident.grade != Severity.NORMAL
    return (
        is_problem, severity_rank(_shown_severity(incident)), not incident.current, is_outage, is_urgent(incident),
        not incident.over, bool(incident.group), incident.node != manager_event_reasons.MANAGER_SUBJECT,
    )  # fmt: skip


def _is_about_missing_peer(incident: pb.Incident) -> bool:
    event = headline_event(incident)
    return (event.reason, event.type) == (manager_event_reasons.MAJORITY_LOST, Severity.WARNING)


def _first_problem(incident: pb.Incident) -> objects.Event | None:
    return next((event for event in incident.events if event.type != Severity.NORMAL), None)


def _events_by_importance(incident: pb.Incident) -> list[objects.Event]:
    warnings = (event for event in incident.events if event.type != Severity.NORMAL)
    return [headline_event(incident), *sorted(warnings, key=lambda event: -severity_rank(event.type))]
