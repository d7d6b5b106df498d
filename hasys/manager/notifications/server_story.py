"""Tell the loss or the return of a server, and what it means for the groups, in a few sentences."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from hasys.api.schema.prose_fields import get_prose
from hasys.manager.notifications import manager_event_reasons as observed
from hasys.manager.notifications.incidents import failover_success_event, headline_event
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.event_catalog import Severity
from hasys.v1 import objects_pb2 as objects

_GROUP_REASONS = (*observed.GROUP_ALERTS, observed.GROUP_RECOVERED, "FailoverStarted")


class ServerStory(NamedTuple):
    """The untranslated sentences about the servers, and the incident and sentence of each affected group."""

    servers: list[str]
    groups: list[tuple[pb.Incident, str]]


def build_server_story(incidents: Sequence[pb.Incident], format_time: Callable[[float], str]) -> ServerStory | None:
    """Return the story of these incidents, of which the first is the most important, or None if they have none."""
    related = [item for item in incidents if item.cluster == incidents[0].cluster and not item.current]
    heads = [(item, headline_event(item)) for item in related]
    whole = next((event for item, event in heads if not (item.group or item.node)), objects.Event())
    if whole.type == Severity.CRITICAL or (whole.reason in observed.RECOVERIES and whole.cause):
        return None  # More has happened than the loss or the return of a server.
    if whole.reason in observed.RECOVERIES:
        servers = [(item, _describe_return(event)) for item, event in heads if event.reason == "NodeReady"]
    else:
        losses = ((item, event) for item, event in heads if event.reason == "NodeLost" and not item.over)
        servers = [(item, _describe_loss(event, format_time)) for item, event in losses]
    groups = [(item, text) for item, event in heads if item.group and (text := _describe_group(item, event))]
    sentences = [text for _, text in servers]
    if whole.reason in observed.SEVERITIES:
        sentences = sentences or [get_prose(whole, "message")]
        servers += [(item, "") for item, event in heads if event is whole]
    elif not (servers and groups):
        return None
    return ServerStory(sentences, groups) if any(item is incidents[0] for item, _ in (*servers, *groups)) else None


def describe_failover(group: str, node: str, seconds: float) -> str:
    return msg(
        "alert.failed_over_in",
        "{group} failed over to {node} in {seconds} s and is running",
        group=group,
        node=node,
        seconds=max(1, round(seconds)),
    )


def _describe_return(event: objects.Event) -> str:
    return msg("alert.node_back", "{node} is back", node=event.node)


def _describe_loss(event: objects.Event, format_time: Callable[[float], str]) -> str:
    return msg("alert.node_down_since", "{node} is down since {time}", node=event.node, time=format_time(_began(event)))


def _describe_group(incident: pb.Incident, headline: objects.Event) -> str:
    if headline.reason in _GROUP_REASONS:
        return str(get_prose(headline, "message"))
    starts = [event for event in incident.events if event.reason == "FailoverStarted"]
    if not starts or (running := failover_success_event(incident)) is None:
        return ""
    return describe_failover(incident.group, running.node, running.time.ToNanoseconds() / 1e9 - _began(starts[-1]))


def _began(event: objects.Event) -> float:
    """Return when the cause of the event began, in seconds since 1970."""
    return float((event.time.ToNanoseconds() - event.duration.ToNanoseconds()) / 1e9)
