"""Notification rules and silences, which select the recipients of an incident and the time.

The caller passes the time.
"""

from collections.abc import Iterable

from hasys.manager.notifications import manager_event_reasons
from hasys.manager.notifications.incidents import resolved_reasons, severity_rank, worst_event_severity
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model import business_groups
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.event_catalog import Severity
from hasys.model.terms import api_reason
from hasys.model.weekly_hours import DAYS_PER_WEEK, WeeklyHours, check_time_zone, parse_time_of_day


def rule_matches(rule: pb.Rule, incident: pb.Incident) -> bool:
    """Return whether the rule selects the incident, regardless of the rule's hours."""
    if rule.off or severity_rank(incident.grade) < severity_rank(rule.grade):
        return False
    if rule.clusters and incident.cluster not in rule.clusters:
        return False
    return _is_in_scope(rule, incident) and (not rule.ignored_reasons or _has_wanted_event(rule, incident))


def _is_in_scope(rule: pb.Rule, incident: pb.Incident) -> bool:
    if not (rule.groups or rule.labels or rule.business_groups or rule.nodes):
        return True
    if incident.node in rule.nodes or any(event.node in rule.nodes for event in incident.events):
        return True
    if business_groups.is_selected(incident.labels.get(business_groups.LABEL, ""), ",".join(rule.business_groups)):
        return True
    has_label = any(_has_label(incident, *label.split("=", 1)) for label in rule.labels)
    return bool(incident.group) and (incident.group in rule.groups or has_label)


def _has_label(incident: pb.Incident, key: str, value: str = "") -> bool:
    """Return whether the incident's group has the label. A business group includes those below it."""
    actual = incident.labels.get(key)
    return actual == value or (key == business_groups.LABEL and business_groups.is_selected(actual or "", value))


def _has_wanted_event(rule: pb.Rule, incident: pb.Incident) -> bool:
    """Return whether the incident would also be sent without the ignored events and the events that resolve them."""
    ignored = set(map(api_reason, rule.ignored_reasons))
    ignored_here = ignored.intersection(event.reason for event in incident.events)
    is_all_clear = worst_event_severity(incident) == Severity.NORMAL
    for event in incident.events:
        if event.reason in ignored:
            continue
        if event.type != Severity.NORMAL and severity_rank(event.type) >= severity_rank(rule.grade):
            return True
        resolved = set(resolved_reasons(event))
        own = {"RedundancyLost"} if event.reason == "RedundancyBack" else resolved  # replicas have their own end
        if resolved and (own <= ignored or resolved & ignored_here):
            continue
        ends_problem = event.reason in manager_event_reasons.RESOLVES or (
            bool(resolved) and (incident.over or is_all_clear)
        )
        if ends_problem or rule.grade == Severity.NORMAL:
            return True
    return False


def select_contacts(rules: Iterable[pb.Rule], incident: pb.Incident) -> set[str]:
    """Return the IDs of the contacts that are notified of the incident, now or when their hours begin."""
    return {contact for rule in rules if rule_matches(rule, incident) for contact in rule.contacts}


def is_rule_active(rule: pb.Rule, now: float) -> bool:
    """Return whether ``now`` is within the rule's hours.

    The hours are local times in the rule's time zone, so they follow daylight saving time.
    """
    if not rule.HasField("hours"):
        return True
    hours = rule.hours
    return WeeklyHours(tuple(hours.days), hours.begin, hours.end, hours.time_zone or "UTC").includes(now)


def is_silenced(silences: Iterable[pb.SilenceEntry], incident: pb.Incident, now: float) -> bool:
    """Return whether an active silence covers the incident."""
    return any(
        not is_silence_expired(silence, now)
        and silence.cluster in ("", incident.cluster)
        and silence.group in ("", incident.group)
        for silence in silences
    )


def is_silence_expired(silence: pb.SilenceEntry, now: float) -> bool:
    return silence.until.ToNanoseconds() / 1e9 <= now


def check_rule(rule: pb.Rule) -> None:
    """Raise ``Refused`` if the rule is invalid."""
    if not rule.contacts:
        raise Refused(msg("notification_rule.contacts_missing", "contacts: specify at least one contact"))
    if rule.grade not in ("Normal", "Warning", "Critical"):
        raise Refused(msg("notification_rule.severity_invalid", "grade: must be Normal, Warning or Critical"))
    if invalid := [label for label in rule.labels if "=" not in label]:
        raise Refused(
            msg(
                "notification_rule.label_invalid", "labels: {text!r} must have the form KEY=VALUE", text=invalid[0][:64]
            )
        )
    if "" in rule.nodes:
        raise Refused(msg("notification_rule.node_empty", "nodes: a name must not be empty"))
    if rule.HasField("hours"):
        check_time_zone(rule.hours.time_zone)
        begin, end = parse_time_of_day(rule.hours.begin or "00:00"), parse_time_of_day(rule.hours.end or "24:00")
        if begin == end:
            raise Refused(
                msg("notification_rule.hours_empty", "hours: begin and end are equal; omit both for the whole day")
            )
        if any(not 1 <= day <= DAYS_PER_WEEK for day in rule.hours.days):
            raise Refused(msg("notification_rule.days_invalid", "hours: days must be 1 (Monday) to 7 (Sunday)"))
