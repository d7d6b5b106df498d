"""The snapshot of the cluster that ``hasys top`` displays, and its table rows. No terminal or clock is used."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import NamedTuple

from hasys.api.schema.internal_commands import is_internal
from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.service_state import is_lone_survivor
from hasys.cli.observed_events import in_time_order
from hasys.cli.output.cluster_status_tables import (
    GUARD_NOT_ARMED,
    NOT_REDUNDANT,
    displayed_failover_mode,
    format_named_state,
    format_no_quorum,
)
from hasys.cli.output.printing import TimeFormatter, format_short_time
from hasys.cli.output.status_headline import describe_situation, is_takeover_under_way
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.two_node_assumptions import describe_assumption, describe_false_assumption
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

MAX_EVENTS = 200
"""The number of recent events in a snapshot. The store keeps more."""
STALE_AFTER_SECONDS = 2.5
"""The time without a response after which the headline shows a warning. A response normally arrives every second."""

_NORMAL_MONITOR_STATES = ("Ok", "Waiting")


class Row(NamedTuple):
    """One row of a table."""

    key: str
    """Identifies the object in the row across updates."""
    cells: tuple[str, ...]

    def matches(self, filter_text: str) -> bool:
        """Return whether the row contains every word of the filter, ignoring case."""
        line = " ".join((*self.cells, *map(translate, self.cells))).lower()
        return all(word in line for word in filter_text.lower().split())


@dataclass(frozen=True, slots=True)
class ClusterSnapshot:
    """The cluster state received so far."""

    status: api.StatusResponse = field(default_factory=api.StatusResponse)
    objects: dict[Ref, pb.Object] = field(default_factory=dict)
    """The groups, resources and monitors, as reported by the watch."""
    events: tuple[pb.Event, ...] = ()
    """The recent events of the watch, oldest first."""
    observed_events: tuple[pb.Event, ...] = ()
    """The events that a member without a leader has listed."""

    def list_events(self) -> list[pb.Event]:
        """Return each recent event once, oldest first."""
        by_key = {event_key(event): event for event in (*self.observed_events, *self.events)}
        return in_time_order(by_key.values())[-MAX_EVENTS:]

    def with_status(self, status: api.StatusResponse) -> ClusterSnapshot:
        """Return a snapshot with a new cluster status."""
        return replace(self, status=status)

    def without_objects(self) -> ClusterSnapshot:
        """Return a snapshot without objects or events, for a new watch that sends them all again."""
        return replace(self, objects={}, events=())

    def with_changes(self, changes: Sequence[api.Change]) -> ClusterSnapshot:
        """Return a snapshot with the changes from a watch applied."""
        objects, events = dict(self.objects), {e.metadata.name: e for e in self.events}
        for change in changes:
            if not change.object.WhichOneof("kind"):
                continue
            is_deleted = change.type == api.WatchResponse.DELETED
            if change.object.HasField("event"):
                event = change.object.event
                if is_deleted:
                    events.pop(event.metadata.name, None)
                elif not is_internal(event):
                    events[event.metadata.name] = event
            elif is_deleted:
                objects.pop(ref_of(change.object), None)
            else:
                objects[ref_of(change.object)] = change.object
        latest = sorted(events.values(), key=lambda e: e.metadata.resource_version)[-MAX_EVENTS:]
        return replace(self, objects=objects, events=tuple(latest))

    def time_formatter(self) -> TimeFormatter:
        """Return a function that formats times briefly, relative to the latest timestamp in the snapshot."""
        timestamps = [self.status.cluster.time.seconds, *(event.time.seconds for event in self.events)]
        now = datetime.fromtimestamp(max(timestamps), UTC).astimezone()
        return lambda value: format_short_time(value, now)

    def group(self, name: str) -> api.GroupView | None:
        """Return the status of a group, or None if it is unknown."""
        return next((g for g in self.status.groups if g.name == name), None)

    def node(self, name: str) -> api.NodeView | None:
        """Return the status of a node, or None if it is unknown."""
        return next((n for n in self.status.nodes if n.name == name), None)


@dataclass(frozen=True, slots=True)
class Subject:
    """The object that a row shows, such as the group ``web`` or the monitor ``web/page``."""

    panel: str
    """One of ``groups``, ``nodes``, ``monitors`` and ``events``."""
    key: str


COLUMNS = {
    "groups": ("GROUP", "PHASE", "ACTIVE", "STANDBY", "FAILOVER", "REASON"),
    "nodes": ("NODE", "ROLE", "STATE", "LEASE", "CPU", "MEMORY", "MESSAGE"),
    "monitors": ("MONITOR", "STATE", "WATCHES", "NODE", "MESSAGE"),
    "events": ("TIME", "EVENT", "MESSAGE"),
}
"""The columns of each panel. The panels appear from top to bottom in this order."""


def build_rows(snapshot: ClusterSnapshot, panel: str, filter_text: str = "") -> list[Row]:
    """Return the rows of a panel that match the filter."""
    all_rows = {"groups": _group_rows, "nodes": _node_rows, "monitors": _monitor_rows, "events": _event_rows}[panel](
        snapshot
    )
    return [row for row in all_rows if row.matches(filter_text)]


def _group_rows(snapshot: ClusterSnapshot) -> list[Row]:
    return [Row(group.name, _group_cells(group)) for group in snapshot.status.groups]


def _group_cells(group: api.GroupView) -> tuple[str, ...]:
    standby = ",".join(sorted(name for name, role in group.nodes.items() if role == "Standby"))
    monitor_notes = [
        format_named_state(m.name, m.state) for m in group.monitors if m.state not in _NORMAL_MONITOR_STATES
    ]
    resource_notes = [format_named_state(r.name, r.state) for r in group.resources if r.state == "Failed"]
    notes = [get_prose(group, "reason"), *resource_notes, *monitor_notes, "" if group.redundant else NOT_REDUNDANT]
    mode = displayed_failover_mode(group)
    return (group.name, group.phase, group.active or "-", standby or "-", mode, join_texts("; ", filter(None, notes)))


def _node_rows(snapshot: ClusterSnapshot) -> list[Row]:
    has_leader = bool(snapshot.status.cluster.leader)
    rows = [Row(node.name, _node_cells(node, has_leader=has_leader)) for node in snapshot.status.nodes]
    if not has_leader and is_takeover_under_way(snapshot.status):  # The messages would advise commands.
        return [Row(row.key, (*row.cells[:-1], "")) for row in rows]
    return rows


def _node_cells(node: api.NodeView, *, has_leader: bool) -> tuple[str, ...]:
    """Return the cells of a node's row. Lease and guard state are known only if there is a leader to receive them."""
    guard_unknown = not has_leader or node.role == "Witness" or node.state == "Lost"
    lease = (
        "-"
        if guard_unknown
        else msg("status_view.lease_epoch", t"epoch {node.lease.epoch}")
        if node.lease.valid
        else "none"
    )
    cpu, memory = (f"{node.figures.cpu:.0f}%", f"{node.figures.memory:.0f}%") if node.HasField("figures") else "--"
    guard = GUARD_NOT_ARMED if not guard_unknown and not node.guard.armed else ""
    notes = [
        guard,
        get_prose(node, "message") or get_prose(node.guard, "message"),
        *(concat(i, ": ", fault) for i, fault in get_prose(node, "networks").items()),
    ]
    return (node.name, node.role, node.state, lease, cpu, memory, join_texts("; ", filter(None, notes)))


def _monitor_rows(snapshot: ClusterSnapshot) -> list[Row]:
    return [
        Row(
            f"{group.name}/{m.name}",
            (f"{group.name}/{m.name}", m.state, m.watches, m.node or "-", get_prose(m, "message")),
        )
        for group in snapshot.status.groups
        for m in group.monitors
    ]


def _event_rows(snapshot: ClusterSnapshot) -> list[Row]:
    """Return the event rows, newest first, because only a few fit on the screen."""
    format_time = snapshot.time_formatter()
    return [
        Row(event_key(e), (format_time(e.time), e.reason, get_prose(e, "message")))
        for e in reversed(snapshot.list_events())
    ]


def event_key(event: pb.Event) -> str:
    """Return what identifies an event both before and after its commit."""
    return event.id or event.metadata.name


def format_assumption(snapshot: ClusterSnapshot) -> str:
    """Return the line below the headline, which names the assumption of a two-node policy, or ""."""
    cluster, platforms = snapshot.status.cluster, {node.name: node.virtual_platform for node in snapshot.status.nodes}
    return describe_false_assumption(cluster.policy, platforms) or describe_assumption(cluster.policy, cluster.arbiter)


def format_headline(snapshot: ClusterSnapshot, response_age: float) -> str:
    """Return a one-line summary of the cluster. ``response_age`` is the seconds since a server last responded."""
    cluster = snapshot.status.cluster
    if response_age > STALE_AFTER_SECONDS:
        return msg(
            "top.no_response",
            "{cluster}: no response from any server for {seconds:.0f} s; retrying (showing the last known state)",
            cluster=cluster.name,
            seconds=response_age,
        )
    if is_lone_survivor(snapshot.status):
        return concat(
            cluster.name, ": ", join_texts(" ", describe_situation(snapshot.status, snapshot.time_formatter()))
        )
    if not cluster.quorum:
        return concat(cluster.name, ": ", format_no_quorum(cluster))
    leader = msg("status_view.leader", t"leader {cluster.leader} (term {cluster.term})")
    policy = ("  " + msg("status_view.policy", t"policy {cluster.policy}")) if cluster.policy else ""
    return msg(
        "top.headline",
        "{cluster}  {leader}  quorum  {voters} voter{en_s}  profile {profile}{policy}",
        cluster=cluster.name,
        leader=leader,
        voters=cluster.voters,
        en_s="s" * (cluster.voters != 1),
        profile=cluster.profile,
        policy=policy,
    )
