"""Render the detail page of a group, node, monitor or event as plain text, with one fact per line."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from rich.cells import cell_len, set_cell_size

from hasys.api.schema.kinds import Resource, kind_name, resource_in
from hasys.api.schema.protobuf_conversion import format_duration, format_elapsed, format_time, nanoseconds
from hasys.cli.language import translate
from hasys.cli.output.printing import format_role
from hasys.cli.output.status import PROCESS_COLUMNS, process_row
from hasys.cli.top.cluster_state import ClusterSnapshot, Subject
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
    return "\n".join(render(snapshot, subject.key))


def _group_lines(snapshot: ClusterSnapshot, name: str) -> Iterator[str]:
    view = snapshot.group(name)
    if view is None:
        yield f"group {name} is gone"
        return
    stored = next((o.group for r, o in snapshot.objects.items() if (r.kind, r.name) == ("Group", name)), pb.Group())
    bound = f", within {format_duration(view.failover_bound)}" if view.HasField("failover_bound") else ""
    mode = "paused" if view.paused else view.failover_mode
    yield f"group {name}: {view.phase} on {view.active or 'no node'} (epoch {view.epoch})"
    not_redundant = f"NOT redundant{': ' if view.alone else ''}{view.alone}"
    yield f"mode {view.mode}, failover {mode}{bound}; {'redundant' if view.redundant else not_redundant}"
    yield f"why: {view.reason or 'nothing holds it up'}"
    if stored.status.assignment.cause:
        yield f"last move: {stored.status.assignment.cause} ({format_time(stored.status.assignment.since)})"
    yield "nodes: " + ", ".join(f"{node} {role}" for node, role in sorted(view.nodes.items()))
    for node, failure in sorted(stored.status.failures.items()):
        yield f"  {node} could not run it ({failure.count}x, {format_time(failure.time)}): {failure.message}"
    yield ""
    yield from _flow_lines(snapshot, view)
    if view.monitors:
        yield ""
        yield "monitors"
        yield from _align_columns((f"  {m.name}", m.state, m.watches, m.node or "-", m.message) for m in view.monitors)
    yield from _recent_event_lines(
        snapshot, (e for e in snapshot.events if name in (e.regarding.group, e.regarding.name))
    )


def _flow_lines(snapshot: ClusterSnapshot, view: api.GroupView) -> Iterator[str]:
    """Yield the steps of a group in start order, each with its result and its last output."""
    steps = {r.name: s for r in snapshot.objects if r.group == view.name and (s := resource_in(snapshot.objects[r]))}
    views = {r.name: r for r in view.resources}
    order = [*_start_order(steps), *(name for name in views if name not in steps)]
    yield "flow (in order of start)"
    heading = ("  STEP", "STATE", "NODE", "AFTER", "EXIT", "MESSAGE")
    header_line, *lines = _align_columns([heading, *(_step_cells(name, steps, views) for name in order)])
    yield header_line
    for name, line in zip(order, lines, strict=True):
        yield line
        if name in steps:
            yield from _output_lines(steps[name].status.output)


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
        return (f"  {view.kind}/{name}", view.state, view.node or "-", "-", "-", view.message)
    status = step.status
    exit_code = str(status.exit_code) if status.exited else "-"
    state, node = view.state or status.state or "Stopped", view.node or status.node or "-"
    restarts = f" (restarted {status.restarts}x)" if status.restarts else ""
    message = (view.message or status.message) + restarts
    return (f"  {kind_name(step)}/{name}", state, node, ",".join(step.spec.after) or "-", exit_code, message.strip())


def _output_lines(text: str) -> Iterator[str]:
    for line in text.rstrip().splitlines()[-_MAX_OUTPUT_LINES:]:
        yield "    | " + "".join(c if c.isprintable() else " " for c in line)


def _node_lines(snapshot: ClusterSnapshot, name: str) -> Iterator[str]:
    view = snapshot.node(name)
    if view is None:
        yield f"node {name} is gone"
        return
    lease = f"valid, epoch {view.lease.epoch}" if view.lease.valid else "none"
    guard = f"armed, watchdog {view.guard.watchdog or 'none'}" if view.guard.armed else "not heard"
    yield f"node {name}: {format_role(view)}, {view.state}{': ' if view.message else ''}{view.message}"
    yield f"lease {lease}; guard {guard}; version {view.version or '-'}"
    for interface, fault in sorted(view.networks.items()):
        yield f"network {interface}: {fault}"
    if view.cut:
        yield f"not reached at: {', '.join(view.cut)}"
    if view.HasField("figures"):
        yield from _metric_lines(view)
    if view.figures.own:
        yield "hasys's own processes (k: restart one)"
        yield from _align_columns([f"  {cell}" if n == 0 else cell for n, cell in enumerate(row)]
                            for row in (PROCESS_COLUMNS, *map(process_row, view.figures.own)))  # fmt: skip
    groups = [f"{g.name} ({g.nodes[name]})" for g in snapshot.status.groups if name in g.nodes]
    yield f"groups: {', '.join(groups) or 'none'}"
    yield from _recent_event_lines(snapshot, (e for e in snapshot.events if e.node == name or e.regarding.name == name))


def _metric_lines(view: api.NodeView) -> Iterator[str]:
    metrics, host = view.figures, view.figures.host
    yield f"cpu {metrics.cpu:.0f}%, memory {metrics.memory:.0f}%, {metrics.processes} processes"
    if host.os:
        yield f"{host.model or 'computer'}, {host.os}, kernel {host.kernel}, up {format_duration(host.uptime)}"
    for name, traffic in sorted(metrics.traffic.items()):
        yield f"traffic {name}: {traffic.received / 1e3:.1f} kB/s in, {traffic.sent / 1e3:.1f} kB/s out"


def _monitor_lines(snapshot: ClusterSnapshot, key: str) -> Iterator[str]:
    group, _, name = key.partition("/")
    view = snapshot.group(group)
    monitor = next((m for m in view.monitors if m.name == name), None) if view else None
    if monitor is None:
        yield f"monitor {key} is gone"
        return
    yield f"monitor {key}: {monitor.state} on {monitor.node or 'no node'}"
    yield f"watches: {monitor.watches}; when it fails: {monitor.action or 'nothing'}"
    yield f"says: {monitor.message or '-'}"
    yield from _recent_event_lines(
        snapshot, (e for e in snapshot.events if (e.regarding.group, e.regarding.name) == (group, name))
    )


def _event_lines(snapshot: ClusterSnapshot, key: str) -> Iterator[str]:
    event = next((e for e in snapshot.events if e.metadata.name == key), None)
    if event is None:
        yield "this event is no longer kept"
        return
    regarding = f"{event.regarding.kind}/{event.regarding.name}" if event.regarding.kind else "-"
    yield f"{event.reason} ({event.type}) at {format_time(event.time)}"
    yield event.message
    took = f", took {format_elapsed(event.duration)}" if nanoseconds(event.duration) else ""
    yield f"about {regarding}, node {event.node or '-'}, epoch {event.epoch}, by {event.actor or '-'}{took}"


def _recent_event_lines(snapshot: ClusterSnapshot, events: Iterable[pb.Event]) -> Iterator[str]:
    latest, format_time = list(events)[-_MAX_EVENTS:], snapshot.time_formatter()
    if latest:
        yield ""
        yield "events (latest first)"
        yield from _align_columns((f"  {format_time(e.time)}", e.reason, e.message) for e in reversed(latest))


def _align_columns(rows: Iterable[Sequence[str]]) -> Iterator[str]:
    translated = [[translate(cell) for cell in row] for row in rows]
    widths = [max(map(cell_len, column)) for column in zip(*translated, strict=True)]
    for row in translated:
        yield "  ".join(set_cell_size(cell, width) for cell, width in zip(row, widths, strict=True)).rstrip()
