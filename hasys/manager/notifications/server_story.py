"""Tell the loss or the return of a server, and what it means for the groups, in the words of ``hasys status``."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.service_state import describe_service, has_failed_over, is_serving, lacks_standby
from hasys.manager.notifications import manager_event_reasons as observed
from hasys.manager.notifications.incidents import REDUNDANCY_PROBLEMS, failover_success_event, headline_event
from hasys.manager.notifications.redundancy import describe_lack, lacks_redundancy
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import concat, msg
from hasys.model.display_name import get_display_name
from hasys.model.event_catalog import Severity
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

_GROUP_REASONS = (*observed.GROUP_ALERTS, observed.GROUP_RECOVERED, "FailoverStarted")
LOSS_EFFECTS = ("FailoverStarted", "OathSworn", observed.GROUP_WITHOUT_MAJORITY, *REDUNDANCY_PROBLEMS)
"""The warnings that a sentence about a serving group covers."""
_MAX_NAMES = 3
"""A sentence has room for so many groups in a subject. Further groups get another sentence."""

GroupViews = Mapping[str, Sequence[api.GroupView]]
"""The current groups of each cluster."""


class GroupSentence(NamedTuple):
    """An untranslated sentence about one group, or about several that have fared alike."""

    incidents: list[pb.Incident]
    text: str
    is_complete: bool = False
    """Whether it tells all effects of the server's loss, so that these need no further lines."""


class ServerStory(NamedTuple):
    """The untranslated sentences about the servers, each with its incident, and those about the affected groups."""

    servers: list[tuple[pb.Incident, str]]
    groups: list[GroupSentence]


def build_server_story(
    incidents: Sequence[pb.Incident], views: GroupViews, format_time: Callable[[float], str]
) -> ServerStory | None:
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
    current = () if whole.reason in observed.RECOVERIES else views.get(incidents[0].cluster, ())
    groups = _describe_groups(heads, {view.name: view for view in current})
    told = [*(item for item, _ in servers), *(item for sentence in groups for item in sentence.incidents)]
    if whole.reason in observed.SEVERITIES:
        told.append(own := next(item for item, event in heads if event is whole))
        servers = servers or [(own, get_prose(whole, "message"))]
    elif not (servers and groups):
        return None
    return ServerStory(servers, groups) if any(item is incidents[0] for item in told) else None


def find_unprotected_groups(incidents: Sequence[pb.Incident], views: GroupViews) -> list[api.GroupView]:
    """Return the groups that keep these incidents, which only end problems, from being an all-clear."""
    if any(
        headline_event(item).reason in (observed.MAJORITY_RESTORED, observed.CLUSTER_REACHABLE) for item in incidents
    ):
        return []  # Such an alert was raised together with the state of each group.
    return [
        view
        for cluster, groups in views.items()
        for view in filter(lacks_redundancy, groups)
        if any(_suggests_redundancy(item, view) for item in incidents if item.cluster == cluster)
    ]


def _suggests_redundancy(incident: pb.Incident, view: api.GroupView) -> bool:
    """Return whether the incident tells of the return of the group's node or replica, or of the end of its failover."""
    event = headline_event(incident)
    if incident.group != view.name:
        return event.reason == "NodeReady" and incident.node in view.nodes
    if event.reason == "GroupRunning" and has_failed_over(view):
        return (
            event.time.ToMilliseconds()
            <= view.failover.time.ToMilliseconds() + view.failover.took.ToMilliseconds() + 1000
        )
    return event.reason == "PartnerJoined" and not incident.over


def describe_failover(group: str, node: str, seconds: float) -> str:
    return msg(
        "alert.failed_over_in",
        "{group} failed over to {node} in {seconds} s and is running",
        group=group,
        node=node,
        seconds=max(1, round(seconds)),
    )


def _describe_return(event: objects.Event) -> str:
    return msg("alert.node_back", t"{event.node} is back")


def _describe_loss(event: objects.Event, format_time: Callable[[float], str]) -> str:
    return msg("alert.node_down_since", "{node} is down since {time}", node=event.node, time=format_time(_began(event)))


def _describe_groups(
    heads: Sequence[tuple[pb.Incident, objects.Event]], views: Mapping[str, api.GroupView]
) -> list[GroupSentence]:
    """Return the sentences about the groups that are in trouble, then those about the groups that serve."""
    sentences = []
    alike: dict[tuple[bool, str, bool, str], list[pb.Incident]] = {}
    for item, event in heads:
        view = views.get(item.group, api.GroupView())
        if _serves_despite_loss(item, event, view):
            key = not has_failed_over(view), view.active, lacks_standby(view), get_display_name(item.labels)
            alike.setdefault(key, []).append(item)
        elif event.reason == observed.GROUP_NOT_REDUNDANT:  # The cause would not fit into a subject.
            text = describe_lack(api.GroupView(name=item.group, active=event.node))
            sentences.append(GroupSentence([item], concat(text, ".")))
        elif item.group and (text := _describe_group(item, event)):
            sentences.append(GroupSentence([item], concat(text, ".")))
    for key in sorted(alike):
        items = sorted(alike[key], key=lambda item: item.group)
        for part in (items[start : start + _MAX_NAMES] for start in range(0, len(items), _MAX_NAMES)):
            own = [views[item.group] for item in part]
            sentences.append(GroupSentence(part, describe_service(own), lacks_standby(own[0])))
    return sentences


def _serves_despite_loss(incident: pb.Incident, headline: objects.Event, view: api.GroupView) -> bool:
    """Return whether the group's current state tells the same as its incident."""
    if not is_serving(view) or view.forced or view.seats:
        return False
    if failover_success_event(incident) is not None and headline.reason == "GroupRunning":
        return has_failed_over(view)
    return headline.reason in (observed.GROUP_WITHOUT_MAJORITY, *REDUNDANCY_PROBLEMS)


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
