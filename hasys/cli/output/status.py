"""Format a status response as tables. This module does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from rich.console import Group as Stack
from rich.text import Text

from hasys.api.schema.json_output import (
    format_failover_bound,
)
from hasys.api.schema.protobuf_conversion import format_duration, format_elapsed, format_time, nanoseconds
from hasys.cli.language import translate
from hasys.cli.output.drill_report import DRILL_OVERDUE_MESSAGE, format_drill_summary
from hasys.cli.output.printing import TimeFormatter, format_role, make_table, styled_state
from hasys.cli.output.tables import SummaryLine
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

PROCESS_COLUMNS = ("PROCESS", "PID", "UPTIME", "RESTARTS", "MEMORY")


def process_row(process: mpb.OwnProcess) -> list[str]:
    """Return the table row for one of hasys's own processes on a node."""
    if not process.pid:
        return [process.role, "does not run", "-", "-", "-"]
    memory = f"{process.memory / 2**20:.0f} MiB"
    return [process.role, str(process.pid), format_duration(process.uptime), str(process.restarts), memory]


def render_status(
    status: api.StatusResponse, events: Sequence[pb.Event] = (), time_formatter: TimeFormatter = format_time
) -> Stack:
    """Return the status page: the cluster summary, the nodes, the groups with their resources, and the latest
    events.
    """
    nodes = [_node_row(node, has_leader=bool(status.cluster.leader)) for node in status.nodes]
    parts: list[object] = [_cluster_summary(status.cluster), Text()]
    parts += [make_table(("NODE", "ROLE", "STATE", "LEASE", "GUARD", "VERSION", "MESSAGE"), nodes)]
    parts += [Text()]
    if status.groups:
        rows = [row for group in status.groups for row in _group_rows(group, time_formatter)]
        columns = ("GROUP", "PHASE", "ACTIVE", "STANDBY", "FAILOVER", "BOUND", "REASON")
        parts += [make_table(columns, rows, optional=("FAILOVER",))]
    else:
        placeholder = "no groups yet: hasys apply -f FILE" if status.cluster.quorum else "no groups are known here"
        parts += [Text(translate(placeholder), style="dim")]
    if events:
        parts += [
            Text(),
            make_table(("TIME", "EVENT", "MESSAGE"), [_short_event_row(event, time_formatter) for event in events]),
        ]
    return Stack(*parts)  # type: ignore[arg-type]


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
        Text(event.node or "-"), Text(translate(event.message) + elapsed),
    ]  # fmt: skip


def _short_event_row(event: pb.Event, time_formatter: TimeFormatter) -> list[str | Text]:
    """Return the shortened row of an event for the status page."""
    time, _, _, _, _, message = event_row(event, time_formatter)
    return [time, Text(translate(event.reason), style=styled_state(event.type).style), message]


def _cluster_summary(cluster: api.ClusterView) -> SummaryLine:
    items = [Text.assemble((translate("cluster "), "dim"), (cluster.name, "bold"))]
    if cluster.quorum:
        items += [
            _translated_text(f"leader {cluster.leader} (term {cluster.term})"),
            _translated_text("quorum", style="green"),
        ]
    else:
        consequence = "nodes keep what they hold" if cluster.policy else "leases are not renewed"
        items += [_translated_text(f"no quorum: nothing can be changed, {consequence}", style="bold red")]
    if cluster.rival:
        items += [
            _translated_text(f"{cluster.rival} has taken over and serves too: hasys site yield", style="bold red")
        ]
    elif cluster.behind and cluster.quorum and not cluster.heir:
        move_command = f"hasys site move {cluster.home or cluster.leader}"
        items += [
            _translated_text(
                f"members that served at another site follow only after: {move_command}", style="bold yellow"
            )
        ]
    if cluster.heir:
        items += [_translated_text(f"all is to go on at another site, with {cluster.heir}; "
                                   "if that is lost: hasys site recover",
                        style="bold red")]  # fmt: skip
    items += [_translated_text(f"{cluster.voters} voters"), _translated_text(f"profile {cluster.profile}")]
    if cluster.policy:
        items += [_translated_text(f"policy {cluster.policy}")]
    if bound := format_failover_bound(cluster):
        items += [_translated_text(f"failover within {bound}")]
    return SummaryLine(items)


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
            _translated_text(f"epoch {node.lease.epoch}", "green")
            if node.lease.valid
            else _translated_text("none", "yellow")
        )
        guard = _guard_cell(node.guard)
    message = node.message or node.guard.message
    return [Text(node.name, style="bold"), _translated_text(format_role(node)), styled_state(node.state), lease, guard,
            Text(node.version or "-"), _translated_text(message)]  # fmt: skip


def _guard_cell(guard: api.GuardView) -> Text:
    if not guard.armed:
        return _translated_text("guard must run", style="bold red")
    watchdog = guard.watchdog or "none"
    return styled_state("armed") + Text("" if watchdog == "none" else f", {watchdog}")


def _group_rows(group: api.GroupView, time_formatter: TimeFormatter) -> Iterable[list[str | Text]]:
    standby = ", ".join(sorted(name for name, role in group.nodes.items() if role == "Standby"))
    serving = [name for name, role in sorted(group.nodes.items()) if role == "Active"]
    active = f"{len(serving)} of {len(group.seats)}" if group.seats else group.active
    mode = styled_state("paused" if group.paused else group.failover_mode)
    yield [
        Text(group.name, style="bold"), styled_state(group.phase), Text(translate(active) or "-"),
        Text(standby or "-"), mode, Text(format_failover_bound(group) or "-"),
        Text(_group_notes(group, time_formatter), "" if group.redundant else "yellow"),
    ]  # fmt: skip
    if group.seats:
        yield from _instance_rows(group.seats)
        return
    last = len(group.resources) + len(group.monitors) - 1
    for i, resource in enumerate(group.resources):
        branch = "└" if i == last else "├"
        yield [
            Text(f" {branch} {resource.kind}/{resource.name}"), styled_state(resource.state),
            Text(resource.node or "-"), Text(""), Text(""), Text(""), _translated_text(resource.message),
        ]  # fmt: skip
    for i, monitor in enumerate(group.monitors, start=len(group.resources)):
        branch = "└" if i == last else "├"
        yield [
            Text(f" {branch} Monitor/{monitor.name}"), styled_state(monitor.state), Text(monitor.node or "-"),
            Text(""), Text(""), Text(""), _translated_text(monitor.message),
        ]  # fmt: skip


def _instance_rows(instances: Sequence[api.SeatView]) -> Iterable[list[str | Text]]:
    """Yield a row for each farm instance, with its share of the clients and its problems."""
    for instance in instances:
        branch = "└" if instance is instances[-1] else "├"
        parts = [translate("answers for the others") if instance.relay else "", translate(instance.why)]
        parts += [
            translate(f"{m.name} {m.state}: {m.message}") for m in instance.monitors if m.state not in ("Ok", "Waiting")
        ]
        yield [
            Text(f" {branch} {instance.node}"), styled_state(instance.phase),
            Text(translate(f"clients: {instance.percent} %")),
            Text(""), Text(""), Text(""), Text("; ".join(filter(None, parts))),
        ]  # fmt: skip


def _group_notes(group: api.GroupView, time_formatter: TimeFormatter) -> str:
    """Return the REASON cell of a group: its reason, redundancy, failover settings, scheduled operations and drill."""
    stopped_note = f"since {time_formatter(group.since)}: hasys start {group.name}" if group.stopped else ""
    resume_note = f"on again at {time_formatter(group.paused_until)}" if group.HasField("paused_until") else ""
    planned = [
        f"{operation.type.lower()}{operation.node and f' to {operation.node}'} at {time_formatter(operation.at)}: "
        f"{operation.operation}"
        for operation in group.planned
    ]
    drill = [
        format_drill_summary(group.drill, time_formatter) if group.HasField("drill") else "",
        DRILL_OVERDUE_MESSAGE if group.drill_overdue else "",
    ]
    return "; ".join(
        translate(part)
        for part in (group.reason, stopped_note, _redundancy_notes(group), resume_note, *planned, *drill)
        if part
    )


def _redundancy_notes(group: api.GroupView) -> str:
    """Return the notes on a group's redundancy and failover mode, omitting anything that its reason already states."""
    notes = group.reason
    cause = group.alone if group.alone not in notes else ""
    if not group.redundant and (group.active or not notes):
        notes += "; not redundant" + (f": {cause}" if cause else "")
    for node, obstacle in sorted(group.hindered.items()):
        if f"{node}: {obstacle}" not in notes:
            notes += f"; {node}: {obstacle}"
    if group.paused:
        notes += "; automatic failover is off"
    elif group.failover_mode == "Manual":
        notes += "; moves only by hand"
    return notes.removeprefix(group.reason).removeprefix("; ")
