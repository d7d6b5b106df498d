"""The short form of a message that a server has rejected. It has names and event reasons, and no free text."""

from dataclasses import replace

from hasys.manager.notifications.incidents import headline_event
from hasys.manager.notifications.message_format import (
    MAX_BRIEF_LENGTH,
    MAX_INCIDENTS,
    Message,
    subject_with_severity,
    truncate,
)
from hasys.manager.translation import translate_text
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.event_catalog import Severity
from hasys.model.terms import standard_term

_MAX_REASONS = 3


def shorten(message: Message, language: str) -> Message:
    """Return the short form of a message about incidents. Open and severe incidents come first."""
    incidents = tuple(map(_without_free_text, message.incidents))
    ordered = sorted(message.incidents, key=lambda incident: (incident.over, incident.grade != message.severity))
    lines = [translate_text(_summarize(incident), language) for incident in ordered[:MAX_INCIDENTS]]
    notice = msg(
        "notification.shortened",
        "The full message was rejected. See the web manager for details (incidents: {count}).",
        count=len(incidents),
    )
    text = "\n".join((*lines, translate_text(notice, language)))
    return replace(message, subject=lines[0], text=text, brief=truncate(text, MAX_BRIEF_LENGTH), incidents=incidents)


def _summarize(incident: pb.Incident) -> str:
    name = "/".join(filter(None, (incident.cluster_name, incident.group or incident.node)))
    problems = [event.reason for event in incident.events if event.type != Severity.NORMAL][:_MAX_REASONS]
    reasons = dict.fromkeys([*problems, *([headline_event(incident).reason] if incident.events else [])])
    return subject_with_severity(incident, f"{name}: {', '.join(map(standard_term, reasons))}")


def _without_free_text(original: pb.Incident) -> pb.Incident:
    incident = pb.Incident()
    incident.CopyFrom(original)
    for event in incident.events:
        event.message = event.cause = event.before = event.codes = ""
    return incident
