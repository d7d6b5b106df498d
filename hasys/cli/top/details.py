"""Render the detail page of a group, node, monitor or event as plain text, with one fact per line."""

from collections.abc import Iterable, Iterator, Sequence

from rich.cells import cell_len, set_cell_size

from hasys.api.schema.displayed_status import resource_state_and_node
from hasys.api.schema.kinds import Resource, kind_name, unwrap_resource
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_duration, format_elapsed, format_time, nanoseconds
from hasys.cli.output.cluster_status_tables import (
    PROCESS_COLUMNS,
    displayed_failover_mode,
    format_named_state,
    process_row,
)
from hasys.cli.output.printing import format_role_and_site
from hasys.cli.output_translation import translate
from hasys.cli.top.cluster_state import ClusterSnapshot, Subject, event_key
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.placement import start_order
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_MAX_EVENTS = 8
"""The number of events shown below a group or a node."""
_MAX_OUTPUT_LINES = 10
"""The number of final lines of a step's output that are shown."""


def render_details(snapshot: ClusterSnapshot, subject: Subject) -> str:
    """Return the detail page for ``subject``."""
    render = {"groups": _group_lines, "nodes": _node_lines, "monitors": _monitor_lines, "events": _event_lines}[
        subject.panel
    ]
    return join_texts("\n", render(snapshot, subject.key))


def _group_lines(snapshot: ClusterSnapshot, name: str) -> Iterator[str]:
    view = snapshot.group(name)
    if view is None:
        yield msg("top.group_gone", t"group {name} no longer exists")
        return
    stored = next((o.group for r, o in snapshot.objects.items() if (r.kind, r.name) == ("Group", name)), pb.Group())
    bound = (
        msg("top.failover_bound", ", within {failover_bound}", failover_bound=format_duration(view.failover_bound))
        if view.HasField("failover_bound")
        else ""
    )
    mode = displayed_failover_mode(view)
    yield (
        msg(
            "top.group_state",
            "group {name}: {phase} on {node} (epoch {epoch})",
            name=name,
            phase=view.phase,
            node=view.active,
            epoch=view.epoch,
        )
        if view.active
        else msg("top.group_state_no_node", t"group {name}: {view.phase} on no node (epoch {view.epoch})")
    )
    not_redundant = concat(
        msg("top.not_redundant", "NOT redundant"), ": " if view.alone else "", get_prose(view, "alone")
    )
    yield msg(
        "top.group_settings",
        "mode {mode}, failover {failover}{bound}; {redundancy}",
        mode=translate(view.mode),
        failover=translate(mode),
        bound=bound,
        redundancy=msg("top.redundant", "redundant") if view.redundant else not_redundant,
    )
    yield msg("top.group_reason", "reason: {reason}", reason=get_prose(view, "reason") or "none")
    if stored.status.assignment.cause:
        yield msg(
            "top.last_move",
            "last move: {cause} ({since})",
            cause=get_prose(stored.status.assignment, "cause"),
            since=format_time(stored.status.assignment.since),
        )
    roles = [format_named_state(node, role) for node, role in sorted(view.nodes.items())]
    yield msg("top.group_nodes", "nodes: {nodes}", nodes=join_texts(", ", roles))
    for node, failure in sorted(stored.status.failures.items()):
        yield msg(
            "top.start_failure",
            "  failed on {node} ({count}x, {time}): {message}",
            node=node,
            count=failure.count,
            time=format_time(failure.time),
            message=get_prose(failure, "message"),
        )
    yield ""
    yield from _start_step_lines(snapshot, view)
    if view.monitors:
        yield ""
        yield msg("top.monitors_heading", "monitors")
        yield from _align_columns(
            (f"  {m.name}", m.state, m.watches, m.node or "-", get_prose(m, "message")) for m in view.monitors
        )
    yield from _recent_event_lines(
        snapshot, (e for e in snapshot.list_events() if name in (e.regarding.group, e.regarding.name))
    )


def _start_step_lines(snapshot: ClusterSnapshot, view: api.GroupView) -> Iterator[str]:
    """Yield the steps of a group in start order, each with its result and its last output."""
    steps = {
        r.name: s for r in snapshot.objects if r.group == view.name and (s := unwrap_resource(snapshot.objects[r]))
    }
    views = {r.name: r for r in view.resources}
    order = [*_start_order(steps), *(name for name in views if name not in steps)]
    yield msg("top.resources_heading", "resources (in start order)")
    heading = ("  STEP", "STATE", "NODE", "AFTER", "EXIT", "MESSAGE")
    header_line, *lines = _align_columns([heading, *(_step_cells(name, steps, views) for name in order)])
    yield header_line
    for name, line in zip(order, lines, strict=True):
        yield line
        if name in steps:
            yield from _step_output_tail_lines(steps[name].status.output)


def _start_order(steps: dict[str, Resource]) -> list[str]:
    graph = [start_order.Step(name, after=frozenset(step.spec.after)) for name, step in steps.items()]
    try:
        return [name for layer in start_order.topological_layers(graph) for name in layer]
    except ValueError:  # a partly received change can look like a cycle
        return sorted(steps)


def _step_cells(name: str, steps: dict[str, Resource], views: dict[str, api.ResourceView]) -> tuple[str, ...]:
    view = views.get(name, api.ResourceView(name=name))
    step = steps.get(name)
    if step is None:
        return (f"  {view.kind}/{name}", view.state, view.node or "-", "-", "-", get_prose(view, "message"))
    status = step.status
    exit_code = str(status.exit_code) if status.exited else "-"
    message = get_prose(view, "message") or get_prose(status, "message")
    state, node = resource_state_and_node(step)
    state, node = view.state or state or "Stopped", view.node or node
    restarts = msg("top.restart_count", t" (restarted {status.restarts}x)") if status.restarts else ""
    message += restarts
    return (
        f"  {kind_name(step)}/{name}",
        state,
        node or "-",
        ",".join(step.spec.after) or "-",
        exit_code,
        message.strip(),
    )


def _step_output_tail_lines(text: str) -> Iterator[str]:
    for line in text.rstrip().splitlines()[-_MAX_OUTPUT_LINES:]:
        yield "    | " + "".join(c if c.isprintable() else " " for c in line)


def _node_lines(snapshot: ClusterSnapshot, name: str) -> Iterator[str]:
    view = snapshot.node(name)
    if view is None:
        yield msg("top.node_gone", t"node {name} no longer exists")
        return
    lease = msg("top.lease_valid", t"valid, epoch {view.lease.epoch}") if view.lease.valid else "none"
    guard = (
        msg("top.guard_armed", "armed, watchdog {watchdog}", watchdog=view.guard.watchdog or "none")
        if view.guard.armed
        else msg("top.guard_unreachable", "not responding")
    )
    yield concat(
        msg(
            "top.node_state",
            "node {name}: {role}, {state}",
            name=name,
            role=format_role_and_site(view),
            state=view.state,
        ),
        ": " if view.message else "",
        get_prose(view, "message"),
    )
    yield msg(
        "top.lease_and_guard",
        "lease {lease}; guard {guard}; version {version}",
        lease=translate(lease),
        guard=guard,
        version=view.version or "-",
    )
    for interface, fault in get_prose(view, "networks").items():
        yield msg("top.network_fault", "network {interface}: {cause}", interface=interface, cause=fault)
    if view.cut:
        yield msg("top.unreachable_addresses", "unreachable at: {addresses}", addresses=", ".join(view.cut))
    if view.HasField("figures"):
        yield from _metric_lines(view)
    if view.figures.own:
        yield msg("top.processes_heading", "hasys processes (press k to restart one)")
        yield from _align_columns([f"  {cell}" if n == 0 else cell for n, cell in enumerate(row)]
                            for row in (PROCESS_COLUMNS, *map(process_row, view.figures.own)))  # fmt: skip
    groups = [f"{g.name} ({translate(g.nodes[name])})" for g in snapshot.status.groups if name in g.nodes]
    yield msg("top.node_groups", "groups: {groups}", groups=", ".join(groups) or msg("top.no_groups", "none"))
    yield from _recent_event_lines(
        snapshot, (e for e in snapshot.list_events() if e.node == name or e.regarding.name == name)
    )


def _metric_lines(view: api.NodeView) -> Iterator[str]:
    metrics, host = view.figures, view.figures.host
    yield msg("top.node_load", t"cpu {metrics.cpu:.0f}%, memory {metrics.memory:.0f}%, {metrics.processes} processes")
    if host.os:
        yield msg(
            "top.node_host",
            "{model}, {os}, kernel {kernel}, up {uptime}",
            model=host.model or msg("top.unknown_model", "unknown model"),
            os=host.os,
            kernel=host.kernel,
            uptime=format_duration(host.uptime),
        )
    for name, traffic in sorted(metrics.traffic.items()):
        yield msg(
            "top.node_traffic",
            "traffic {name}: {received:.1f} kB/s in, {sent:.1f} kB/s out",
            name=name,
            received=traffic.received / 1000.0,
            sent=traffic.sent / 1000.0,
        )


def _monitor_lines(snapshot: ClusterSnapshot, key: str) -> Iterator[str]:
    group, _, name = key.partition("/")
    view = snapshot.group(group)
    monitor = next((m for m in view.monitors if m.name == name), None) if view else None
    if monitor is None:
        yield msg("top.monitor_gone", "monitor {name} no longer exists", name=key)
        return
    yield (
        msg("top.monitor_state", "monitor {name}: {state} on {node}", name=key, state=monitor.state, node=monitor.node)
        if monitor.node
        else msg("top.monitor_state_no_node", "monitor {name}: {state} on no node", name=key, state=monitor.state)
    )
    yield msg(
        "top.monitor_settings",
        "checks: {check}; on failure: {action}",
        check=translate(monitor.watches),
        action=translate(monitor.action or "none"),
    )
    yield msg("top.monitor_message", "message: {message}", message=get_prose(monitor, "message") or "-")
    yield from _recent_event_lines(
        snapshot, (e for e in snapshot.list_events() if (e.regarding.group, e.regarding.name) == (group, name))
    )


def _event_lines(snapshot: ClusterSnapshot, key: str) -> Iterator[str]:
    event = next((e for e in snapshot.list_events() if event_key(e) == key), None)
    if event is None:
        yield msg("top.event_gone", "this event is no longer stored")
        return
    regarding = f"{event.regarding.kind}/{event.regarding.name}" if event.regarding.kind else "-"
    yield msg(
        "top.event_heading",
        "{reason} ({state}) at {time}",
        reason=translate(event.reason),
        state=event.type,
        time=format_time(event.time),
    )
    yield get_prose(event, "message")
    took = (
        msg("top.event_duration", ", took {duration}", duration=format_elapsed(event.duration))
        if nanoseconds(event.duration)
        else ""
    )
    yield msg(
        "top.event_details",
        "object {regarding}, node {node}, epoch {epoch}, actor {actor}{took}",
        regarding=regarding,
        node=event.node or "-",
        epoch=event.epoch,
        actor=event.actor or "-",
        took=took,
    )


def _recent_event_lines(snapshot: ClusterSnapshot, events: Iterable[pb.Event]) -> Iterator[str]:
    latest, format_time = list(events)[-_MAX_EVENTS:], snapshot.time_formatter()
    if latest:
        yield ""
        yield msg("top.events_heading", "events (latest first)")
        yield from _align_columns(
            (f"  {format_time(e.time)}", e.reason, get_prose(e, "message")) for e in reversed(latest)
        )


def _align_columns(rows: Iterable[Sequence[str]]) -> Iterator[str]:
    translated = [[translate(cell) for cell in row] for row in rows]
    widths = [max(map(cell_len, column)) for column in zip(*translated, strict=True)]
    for row in translated:
        yield "  ".join(set_cell_size(cell, width) for cell, width in zip(row, widths, strict=True)).rstrip()
