"""Format a status response as detailed tables. This module does no I/O."""

import math
from collections.abc import Collection, Iterable, Iterator, Sequence

from rich.console import Group as Stack
from rich.console import RenderableType
from rich.text import Text

from hasys.api.schema.competing_survivors import describe_competing_survivors
from hasys.api.schema.json_output import (
    format_failover_bound,
)
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import (
    detection_of,
    format_duration,
    format_elapsed,
    format_time,
    nanoseconds,
    seconds,
)
from hasys.api.schema.replica_progress import describe_verification
from hasys.api.schema.service_state import is_down
from hasys.cli.feature_table import GROUP_NOTES, GROUP_PROBLEMS
from hasys.cli.output.database_config import describe_configuration_problems
from hasys.cli.output.database_status import database_argument, summarize_database
from hasys.cli.output.drill_report import format_drill_summary, format_kept_sandbox, format_overdue_drill
from hasys.cli.output.printing import (
    TimeFormatter,
    format_role_and_site,
    make_table,
    styled_state,
)
from hasys.cli.output.proof_report import format_proof_notes, repeats_proof
from hasys.cli.output.status_headline import list_headlines
from hasys.cli.output.tables import SummaryLine, Table
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.two_node_assumptions import describe_assumption, describe_false_assumption
from hasys.util.features import find_all
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import operation_name

NOT_REDUNDANT = msg("status_view.not_redundant", "not redundant")
GUARD_NOT_ARMED = msg("status_view.guard_not_armed", "guard not armed")
_EXPLAINED_BOUND_SECONDS = 10
"""A bound of this length consists mostly of timeouts, so it says little about the usual duration of a failover."""
_BOUND_NOTE = msg(
    "status_view.bound_note",
    "BOUND is the limit that the timeouts put on a failover; 'hasys doctor what-if NODE' shows the expected time.",
)
PROCESS_COLUMNS = ("PROCESS", "PID", "UPTIME", "RESTARTS", "MEMORY")
_FEATURE_NOTES, _FEATURE_PROBLEMS = tuple(find_all(GROUP_NOTES)), tuple(find_all(GROUP_PROBLEMS))


def process_row(process: mpb.OwnProcess) -> list[str]:
    """Return the table row for one of hasys's own processes on a node."""
    if not process.pid:
        return [process.role, msg("status_view.process_not_running", "not running"), "-", "-", "-"]
    memory = f"{process.memory / 2**20:.0f} MiB"
    return [process.role, str(process.pid), format_duration(process.uptime), str(process.restarts), memory]


def render_status(status: api.StatusResponse, time_formatter: TimeFormatter = format_time) -> Stack:
    """Return the page of ``hasys status -o wide``: the cluster, the nodes, and the groups with their resources."""
    headlines = render_headlines(status, time_formatter)
    nodes = [_node_row(node, has_leader=bool(status.cluster.leader)) for node in status.nodes]
    parts: list[RenderableType] = [_cluster_summary(status)]
    if status.cluster.last_node:
        parts += [_translated_text(get_prose(status.cluster, "last_node"), style="bold yellow")]
    if assumption := describe_assumption(status.cluster.policy, status.cluster.arbiter):
        parts += [_translated_text(assumption, style="dim")]
    if problem := format_false_assumption(status):
        parts += [_translated_text(problem, style="bold yellow")]
    parts += [Text(), *headlines, Text()] if headlines else [Text()]
    parts += [make_table(("NODE", "ROLE", "STATE", "LEASE", "GUARD", "VERSION", "MESSAGE"), nodes)]
    parts += [Text()]
    if not status.groups:
        return Stack(*parts, render_no_groups(status.cluster))
    rows = [row for group in status.groups for row in _group_rows(group, time_formatter)]
    columns = ("GROUP", "PHASE", "ACTIVE", "STANDBY", "FAILOVER", "BOUND", "REASON")
    parts += [make_table(columns, rows, optional=("FAILOVER",))]
    if any(seconds(group.failover_bound) >= _EXPLAINED_BOUND_SECONDS for group in status.groups):
        parts += [_translated_text(_BOUND_NOTE, style="dim")]
    return Stack(*parts)


def format_false_assumption(status: api.StatusResponse) -> str:
    return describe_false_assumption(status.cluster.policy, {node.name: node.virtual_platform for node in status.nodes})


def render_headlines(status: api.StatusResponse, time_formatter: TimeFormatter) -> list[Text]:
    style = "bold red" if any(is_down(group) or group.diverged_writes for group in status.groups) else "bold yellow"
    return [_translated_text(line, style) for line in list_headlines(status, time_formatter)]


def render_no_groups(cluster: api.ClusterView) -> Text:
    placeholder = (
        msg("status_view.no_groups_yet", "no groups yet; create one with 'hasys protect UNIT'")
        if cluster.quorum
        else msg("status_view.no_groups_known", "no groups are known to this member")
    )
    return _translated_text(placeholder, style="dim")


def render_events(events: Sequence[pb.Event], time_formatter: TimeFormatter) -> Table:
    """Return the short table of events below the live status."""
    return make_table(("TIME", "EVENT", "MESSAGE"), [_short_event_row(event, time_formatter) for event in events])


EVENT_COLUMNS = ("TIME", "TYPE", "REASON", "OBJECT", "NODE", "MESSAGE")
EVENT_OPTIONAL_COLUMNS = ("OBJECT", "NODE")
"""A narrow terminal can omit these columns, because the message names the object and the node."""


def event_row(event: pb.Event, time_formatter: TimeFormatter = format_time) -> list[str | Text]:
    """Return the row of an event in ``hasys events``."""
    regarding = event.regarding
    subject = f"{regarding.kind}/{regarding.name}" if regarding.kind else "-"
    elapsed = f" ({format_elapsed(event.duration)})" if nanoseconds(event.duration) else ""
    return [
        Text(time_formatter(event.time)), styled_state(event.type), Text(translate(event.reason)), Text(subject),
        Text(event.node or "-"), Text(translate(get_prose(event, "message")) + elapsed),
    ]  # fmt: skip


def _short_event_row(event: pb.Event, time_formatter: TimeFormatter) -> list[str | Text]:
    """Return the shortened row of an event for the status page."""
    time, _, _, _, _, message = event_row(event, time_formatter)
    return [time, Text(translate(event.reason), style=styled_state(event.type).style), message]


def _cluster_summary(status: api.StatusResponse) -> SummaryLine:
    cluster = status.cluster
    items = [Text.assemble((translate("cluster "), "dim"), (cluster.name, "bold"))]
    if cluster.quorum:
        items += [
            _translated_text(msg("status_view.leader", t"leader {cluster.leader} (term {cluster.term})")),
            _translated_text("quorum", style="green"),
        ]
    else:
        items += [_translated_text(format_no_quorum(cluster), style="bold red")]
    items += list_site_problems(status)
    items += [
        _translated_text(
            msg("status_view.voters", "{count} voter{en_s}", count=cluster.voters, en_s="s" * (cluster.voters != 1))
        ),
        _translated_text(msg("status_view.profile", t"profile {cluster.profile}")),
    ]
    if detection := format_detection(cluster):
        items += [_translated_text(detection)]
    if cluster.policy:
        items += [_translated_text(msg("status_view.policy", t"policy {cluster.policy}"))]
    if cluster.policy_change:
        items += [_translated_text(get_prose(cluster, "policy_change"), style="bold yellow")]
    if bound := format_failover_bound(cluster):
        items += [_translated_text(msg("status_view.failover_bound", t"failover within {bound}"))]
    return SummaryLine(items)


def list_site_problems(status: api.StatusResponse) -> list[Text]:
    """Return the warnings about a second side that serves, and about an unfinished site switchover."""
    cluster, items = status.cluster, list[Text]()
    if choice := describe_competing_survivors(status):
        items += [_translated_text(choice, style="bold red")]
    elif cluster.rival:
        items += [
            _translated_text(
                msg(
                    "status_view.competing_site",
                    "{node} has taken over and is also serving; run 'hasys cluster site yield'",
                    node=cluster.rival,
                ),
                style="bold red",
            )
        ]
    elif cluster.behind and cluster.quorum and not cluster.heir:
        move_command = f"hasys cluster site move {cluster.home or cluster.leader}"
        items += [
            _translated_text(
                msg(
                    "status_view.members_behind",
                    "members that served at another site rejoin only after '{command}'",
                    command=move_command,
                ),
                style="bold yellow",
            )
        ]
    if cluster.heir:
        items += [
            _translated_text(
                msg(
                    "status_view.site_switchover",
                    "site switchover to {node} is in progress; if that member is lost, run 'hasys cluster site "
                    "recover'",
                    node=cluster.heir,
                ),
                style="bold red",
            )
        ]
    return items


def format_detection(cluster: api.ClusterView) -> str:
    """Return the configured failure detection and the time in effect, or "" if the profile sets that time."""
    detection = detection_of(cluster)
    if detection is None:
        return ""
    actual = format_duration(cluster.detection_time)
    if detection.matches(seconds(cluster.detection_time)):
        return msg(
            "status_view.detection", "detection {duration} ({detection})", duration=actual, detection=str(detection)
        )
    return msg(
        "status_view.detection_differs",
        "detection {duration} (not the configured {detection}; see 'hasys help networks')",
        duration=actual,
        detection=str(detection),
    )


def format_no_quorum(cluster: api.ClusterView) -> str:
    """Return the warning that the cluster has no quorum, with the consequence for its groups."""
    if cluster.policy or cluster.absent_voter:
        return msg("status_view.no_quorum_groups_kept", "no quorum: nothing can be changed, nodes keep their groups")
    return msg("status_view.no_quorum_leases_expire", "no quorum: nothing can be changed, leases are not renewed")


def format_named_state(name: str, state: str) -> str:
    """Return a name followed by a state, such as ``web-app Failed``."""
    return msg("status_view.named_state", t"{name} {state}")


def _translated_text(text: str, style: str = "") -> Text:
    return Text(translate(text), style=style)


def _node_row(node: api.NodeView, *, has_leader: bool) -> list[str | Text]:
    """Return the table row for a node.

    Lease and guard are known only if there is a leader, to which the guards report.
    """
    if not has_leader or node.role == "Witness" or node.state == "Lost":
        lease, guard = Text("-", style="dim"), Text("-", style="dim")
    else:
        lease = (
            _translated_text(msg("status_view.lease_epoch", t"epoch {node.lease.epoch}"), "green")
            if node.lease.valid
            else _translated_text("none", "yellow")
        )
        guard = _guard_cell(node.guard)
    problem = get_prose(node, "message") or get_prose(node.guard, "message")
    message = join_texts("; ", filter(None, (format_maintenance(node), problem)))
    return [
        Text(node.name, style="bold"),
        _translated_text(format_role_and_site(node)),
        styled_state(node.state),
        lease,
        guard,
        Text(node.version or "-"),
        _translated_text(message),
    ]


def _guard_cell(guard: api.GuardView) -> Text:
    if not guard.armed:
        return _translated_text(GUARD_NOT_ARMED, style="bold red")
    watchdog = guard.watchdog or "none"
    return styled_state("armed") + Text("" if watchdog == "none" else f", {watchdog}")


def displayed_failover_mode(group: api.GroupView) -> str:
    """Return the failover mode of a group, or the state that currently overrides it."""
    return "maintenance" if group.in_maintenance else "paused" if group.paused else group.failover_mode


def format_maintenance(view: api.GroupView | api.NodeView) -> str:
    """Return a note that says who put a group or node in maintenance mode, or "" if nobody did."""
    cause = get_prose(view, "maintenance")
    return msg("status_view.maintenance", t"in maintenance mode, {cause}") if cause else ""


def _format_group_bound(group: api.GroupView) -> str:
    """Return the group's failover bound, or "-". A long bound is rounded up to seconds, as in ``10m7s``."""
    bound = seconds(group.failover_bound)
    if bound < _EXPLAINED_BOUND_SECONDS:
        return format_failover_bound(group) or "-"
    minutes, rest = divmod(math.ceil(bound), 60)
    return (f"{minutes}m" if minutes else "") + (f"{rest}s" if rest else "")


def list_node_cells(group: api.GroupView) -> list[Text]:
    """Return the cells ACTIVE and STANDBY of a group."""
    standby = ", ".join(sorted(name for name, role in group.nodes.items() if role == "Standby"))
    count = sum(role == "Active" for role in group.nodes.values())
    instances = msg("status_view.instances_serving", "{count} of {total}", count=count, total=len(group.seats))
    return [Text(translate(instances) if group.seats else group.active or "-"), Text(standby or "-")]


def _group_rows(group: api.GroupView, time_formatter: TimeFormatter) -> Iterable[list[str | Text]]:
    is_healthy = group.redundant and not any(is_bad(group, time_formatter) for is_bad in _FEATURE_PROBLEMS)
    notes = (
        get_prose(group, "reason"),
        *list_redundancy_notes(group, get_prose(group, "alone")),
        *list_activity_notes(group, time_formatter),
    )
    yield [
        Text(group.name, style="bold"),
        styled_state(group.phase),
        *list_node_cells(group),
        styled_state(displayed_failover_mode(group)),
        Text(_format_group_bound(group)),
        Text("; ".join(translate(note) for note in notes if note), "" if is_healthy else "yellow"),
    ]
    parts = list(list_part_rows(group))
    for number, (name, state, node, message) in enumerate(parts, 1):
        yield [Text(" └ " if number == len(parts) else " ├ ") + name, state, node, Text(), Text(), Text(), message]


def list_part_rows(group: api.GroupView) -> Iterator[list[Text]]:
    """Yield the name, state, node and message of each resource and monitor, or of each instance of a farm."""
    if group.seats:
        yield from map(_farm_instance_row, group.seats)
        return
    for resource in group.resources:
        state, node = resource.state, resource.node
        problems = list(describe_configuration_problems(database_argument(group, resource), resource.database))
        verifications = map(describe_verification, resource.copies)
        facts = (get_prose(resource, "message"), *summarize_database(resource.database), *problems, *verifications)
        yield [
            Text(f"{resource.kind}/{resource.name}"), styled_state(state), Text(node or "-"),
            Text("; ".join(translate(fact) for fact in facts if fact), "yellow" if problems else ""),
        ]  # fmt: skip
    for monitor in group.monitors:
        yield [
            Text(f"Monitor/{monitor.name}"), styled_state(monitor.state), Text(monitor.node or "-"),
            _translated_text(get_prose(monitor, "message")),
        ]  # fmt: skip


def _farm_instance_row(instance: api.SeatView) -> list[Text]:
    """Return the row of a farm instance, with its share of the clients and its problems."""
    notes = [msg("status_view.relay", "relay node")] * instance.relay + list_instance_problems(instance)
    return [
        Text(instance.node),
        styled_state(instance.phase),
        _translated_text(msg("status_view.client_share", t"clients: {instance.percent} %")),
        Text("; ".join(map(translate, notes))),
    ]


def list_instance_problems(instance: api.SeatView) -> list[str]:
    """Return why a farm instance gets no clients, and its failing monitors."""
    return [get_prose(instance, "why")] * bool(instance.why) + [
        concat(format_named_state(m.name, m.state), ": ", get_prose(m, "message"))
        for m in instance.monitors
        if m.state not in ("Ok", "Waiting")
    ]


def list_activity_notes(
    group: api.GroupView, time_formatter: TimeFormatter, *, includes_successes: bool = True
) -> Iterator[str]:
    """Yield the notes on a group's stop, scheduled operations, drills, restore and backups. Some may be empty."""
    if group.stopped and group.HasField("since"):  # After a stop without a leader, the reason names the command.
        time = time_formatter(group.since)
        yield msg(
            "status_view.stopped_since", "stopped since {time}; run 'hasys start {group}'", time=time, group=group.name
        )
    if group.HasField("paused_until"):
        yield msg("status_view.resumes_at", "failover resumes at {time}", time=time_formatter(group.paused_until))
    for planned in group.planned:
        yield _format_scheduled_operation(planned.type, planned.node, time_formatter(planned.at), planned.operation)
    yield from format_proof_notes(group, time_formatter, includes_pass=includes_successes)
    if group.HasField("drill") and not repeats_proof(group) and (includes_successes or group.drill.trouble):
        yield format_drill_summary(group.drill, time_formatter)
    if group.drill_overdue:
        yield format_overdue_drill(group.name)
    yield format_kept_sandbox(group.sandbox, time_formatter)
    for list_notes in _FEATURE_NOTES:
        yield from list_notes(group, time_formatter, includes_successes)


def _format_scheduled_operation(operation_type: str, node: str, time: str, operation: str) -> str:
    action = operation_name(operation_type)
    if node:
        return msg("status_view.planned_to_node", t"{action} to {node} at {time}: {operation}")
    return msg("status_view.planned", t"{action} at {time}: {operation}")


def list_redundancy_notes(group: api.GroupView, cause: str | None, lost: Collection[str] = ()) -> list[str]:
    """Return the notes on a group's redundancy and failover mode, omitting anything that its reason already states.

    ``cause`` says why it is not redundant, and None omits that note. The ``lost`` nodes need no note either.
    """
    notes: list[str] = []
    if cause is not None and not group.redundant and (group.active or not group.reason):
        notes.append(concat(NOT_REDUNDANT, ": ", cause) if cause not in group.reason else NOT_REDUNDANT)
    if group.uncompared:
        notes.append(msg("status_view.uncompared", "comparison pending for {nodes}", nodes=", ".join(group.uncompared)))
    for node, obstacle in get_prose(group, "hindered").items():
        note = concat(node, ": ", obstacle)
        if node not in lost and note not in "; ".join([group.reason, *notes]):
            notes.append(note)
    if group.in_maintenance:
        notes.append(
            format_maintenance(group) or msg("status_view.node_maintenance", "its node is in maintenance mode")
        )
    if group.paused:
        notes.append(msg("status_view.failover_paused", "automatic failover is paused"))
    elif group.failover_mode == "Manual":
        notes.append(msg("status_view.manual_failover", "manual failover only"))
    return notes
