"""The ``hasys events`` and ``hasys events --history`` commands."""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import click
from google.protobuf.timestamp_pb2 import Timestamp
from rich.text import Text

from hasys.api.schema.event_filter import EVENT_TYPES, compile_filter
from hasys.api.schema.failover_timeline import START_REASONS, Timeline, build_timelines, timeline_key
from hasys.api.schema.internal_commands import is_internal
from hasys.api.schema.json_output import event_json
from hasys.api.schema.kinds import metadata, wrap
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_elapsed, format_time
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.lazy_group import CommandWithForms
from hasys.cli.name_completion import GROUP, NODE, group_option, name_from_argument_or_option
from hasys.cli.object_selection import Selection, Target, complete_event_subject, parse_targets, raise_if_not_found
from hasys.cli.observed_events import follow_without_leader, in_recorded_order, in_time_order
from hasys.cli.output.audited_steps import describe_operation
from hasys.cli.output.cluster_status_tables import EVENT_COLUMNS, EVENT_OPTIONAL_COLUMNS, event_row
from hasys.cli.output.failover_timelines import (
    TIMELINE_COLUMNS,
    render_svg,
    timeline_json,
    timeline_rows,
    timeline_title,
)
from hasys.cli.output.printing import (
    RowPrinter,
    TimeFormatter,
    exact_times_option,
    make_time_formatter,
    output_option,
    print_json,
    print_renderables,
    print_table,
    styled_state,
)
from hasys.cli.output_translation import translate, warn
from hasys.cli.time_arguments import TimeParam, to_timestamp
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import NotFound, Unavailable
from hasys.model.terms import api_reason
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_HISTORY_REASONS = frozenset({
    "GroupAssigned", "FailoverStarted", "MoveStarted", "RestartOnNode", "GroupUnassigned", "GroupRunning",
    "GroupFailed", "GroupBlocked", "GroupStopped", "Fenced", "ObjectCreated", "ObjectChanged", "ObjectDeleted",
    "MoreChanged",
})  # fmt: skip
"""The event reasons (see hasys/model/event_catalog.py) that ``hasys events --history`` shows: group moves and object
changes.
"""

_MAX_EVENTS = 5000
"""The number of events that a cluster retains."""


@click.command(cls=CommandWithForms, forms={"--history": (__name__, "history")})
@click.argument("what", metavar="[GROUP|KIND/NAME]", nargs=-1, shell_complete=complete_event_subject)
@group_option("Show only events about this group.")
@click.option(
    "--history", is_flag=True, expose_value=False,
    help="Show past operations and the timeline of each move instead. See 'hasys events --history --help'.",
)  # fmt: skip
@click.option("-f", "--follow", is_flag=True, help="Keep printing new events until Ctrl-C.")
@click.option(
    "--limit",
    type=click.IntRange(1, _MAX_EVENTS),
    default=100,
    show_default=True,
    help="Show at most this many of the newest entries.",
)
@click.option(
    "--since",
    type=TimeParam(future=False),
    metavar="TIME",
    help="Show only events since this time, such as 06:00, 2h (ago) or '2026-12-24 06:00'.",
)
@click.option("--until", type=TimeParam(future=False), metavar="TIME", help="Show only events before this time.")
@click.option(
    "--type",
    "types",
    type=click.Choice(EVENT_TYPES, case_sensitive=False),
    multiple=True,
    help="Show only events of this type. Warning includes Critical. Can be repeated.",
)
@click.option(
    "--reason",
    "reasons",
    metavar="REASON",
    multiple=True,
    help="Show only events with this reason, such as NodeLost. Can be repeated.",
)
@click.option(
    "--node", "nodes", type=NODE, metavar="NODE", multiple=True, help="Show only events of this node. Can be repeated."
)
@click.option("--grep", "text", metavar="TEXT", default="", help="Show only events whose English text contains TEXT.")
@click.option(
    "--after",
    metavar="EVENT",
    default="",
    help="Show only events after this one. EVENT is the 'name' in the JSON output, such as e1234.",
)
@click.option(
    "--all",
    "show_all",
    is_flag=True,
    help="Also show the internal requests that hasys commands send to the nodes. JSON output always has them.",
)
@exact_times_option
@output_option("table", "json")
@context_option
def events(
    what: Sequence[str],
    group: str,
    follow: bool,
    limit: int,
    since: datetime | None,
    until: datetime | None,
    show_all: bool,
    exact: bool,
    output: str,
    **filters: Any,
) -> None:
    """List events, oldest first.

    Shows all events, or only those about one group, node or resource. With -o json -f, prints one object per line.
    """
    filters = {name: value for name, value in filters.items() if value}
    if "Warning" in filters.get("types", ()):  # A search for problems must include the worst ones.
        filters["types"] = sorted({*filters["types"], "Critical"})
    filters |= {name: to_timestamp(time) for name, time in (("since", since), ("until", until)) if time is not None}
    filters["reasons"] = map(api_reason, filters.get("reasons", ()))  # An older leader knows only these names.
    event_filter = api.EventFilter(**filters)
    if len(what) == 1 and "/" not in what[0]:
        query = _EventQuery(name_from_argument_or_option(what[0], group), event_filter=event_filter)
    else:
        query = _EventQuery(group, Selection(parse_targets(what), group) if what else None, event_filter)
    query = replace(query, hides_internal=not show_all and output != "json")
    query = replace(query, hides_unnamed=bool(event_filter.after) and not follow)
    limit = _MAX_EVENTS if follow and query.event_filter.after else limit
    run_with_client(
        lambda cluster: _show_events(cluster, query, follow, limit, output, make_time_formatter(exact=exact))
    )


@click.command()
@click.argument("name", metavar="[GROUP]", type=GROUP, required=False, default="")
@group_option("Same as the GROUP argument.")
@click.option(
    "--limit",
    type=click.IntRange(1, _MAX_EVENTS),
    default=100,
    show_default=True,
    help="Show at most this many of the newest entries.",
)
@exact_times_option
@output_option("table", "json")
@click.option(
    "--svg",
    type=click.Path(path_type=Path, allow_dash=True),
    metavar="FILE",
    help="Also write the timelines of GROUP to an SVG file. With '-', print only the SVG to standard output.",
)
@context_option
def history(name: str, group: str, limit: int, exact: bool, output: str, svg: Path | None) -> None:
    """Show operations and group moves.

    Lists each operation with its user and result, and each move of a group with its cause. With GROUP, also shows the
    timeline of each move: detection, decision, release, each start step and the first response.
    """
    group = name_from_argument_or_option(name, group)
    if svg is not None and not group:
        raise click.UsageError(
            msg("cli_history.svg_needs_group", "--svg draws the timelines of one group; specify GROUP")
        )
    run_with_client(lambda cluster: _show_history(cluster, group, limit, output, svg, make_time_formatter(exact=exact)))


@dataclass(frozen=True)
class _EventQuery:
    """The events to show: all events, those of a group, or those about the objects in ``selection``."""

    group: str = ""
    selection: Selection | None = None
    event_filter: api.EventFilter = field(default_factory=api.EventFilter)
    """The filter that is sent to the server. It is also applied here, because an older leader ignores it."""
    hides_internal: bool = False
    hides_unnamed: bool = False
    """Scripts pass the name of the last event to ``--after``, and an event has none until a leader commits it."""

    @cached_property
    def _predicate(self) -> Callable[[pb.Object], bool]:
        return compile_filter(self.event_filter)

    def matches(self, event: pb.Event) -> bool:
        if (is_internal(event) and self.hides_internal) or (self.hides_unnamed and not event.metadata.name):
            return False
        return (self.selection is None or self.selection.matches_event(event)) and self._predicate(wrap(event))

    async def fetch_existing_events(
        self, cluster: ClusterClient, limit: int
    ) -> tuple[list[pb.Event], api.ListResponse]:
        """Return the matching events in the order in which they were recorded, and the response that had them.

        Raises ``NotFound`` if the query names an object that does not exist and has no events.
        """
        needs_all = self.selection is not None or bool(self.event_filter.ListFields())
        fetch = partial(cluster.list, "Event", self.group, observed=True, events=self.event_filter)
        response = await fetch(limit=0 if needs_all else limit)
        # Hidden events use up the limit. A follower must know every uncommitted event, to tell the new ones.
        if not needs_all and (response.member or not all(self.matches(o.event) for o in response.objects)):
            response = await fetch()
        matching = [o.event for o in response.objects if self.matches(o.event)]
        if response.missed_events:
            warn(
                msg(
                    "cli_events.missed",
                    "{count} events after {version} are no longer stored",
                    count=response.missed_events,
                    version=self.event_filter.after,
                )
            )
        has_leader = not response.member  # Otherwise the member may not know every object.
        if has_leader and not matching and self.selection is not None and self.selection.has_names:
            raise_if_not_found((await self.selection.fetch_named(cluster))[1])
        elif has_leader and self.selection is None and not self.event_filter.ListFields():
            await _require_known_group(cluster, self.group, matching)
        matching = in_recorded_order(matching)
        return matching[:limit] if self.event_filter.after else matching[-limit:], response


async def _show_events(
    cluster: ClusterClient, query: _EventQuery, follow: bool, limit: int, output: str, time_formatter: TimeFormatter
) -> None:
    if query.group and query.selection is None and await _is_node_name(cluster, query.group):
        query = replace(query, group="", selection=Selection((Target(("Node",), query.group),)))
    initial, listing = await query.fetch_existing_events(cluster, limit)
    if output != "json":  # Scripts pass the name of the last event to --after.
        initial = in_time_order(initial)
    if output == "json" and not follow:
        print_json([event_json(event) for event in initial])
    elif output == "json":
        for event in initial:
            print_json(event_json(event), compact=True)
    else:
        print_table(EVENT_COLUMNS, [event_row(event, time_formatter) for event in initial], EVENT_OPTIONAL_COLUMNS)
    if not follow:
        return
    printer = RowPrinter(EVENT_COLUMNS, [event_row(event, time_formatter) for event in initial], EVENT_OPTIONAL_COLUMNS)
    await _follow_events(
        cluster, query, listing, lambda event: _print_new_event(event, output, printer, time_formatter)
    )


async def _follow_events(
    cluster: ClusterClient, query: _EventQuery, listing: api.ListResponse, on_event: Callable[[pb.Event], None]
) -> None:
    """Pass on each event after ``listing`` once, whether its node or a leader is the first to report it."""
    seen = {obj.event.id for obj in listing.objects}

    def deliver(events: Iterable[pb.Event]) -> None:
        for event in in_time_order(filter(query.matches, events)):
            if not (event.id and event.id in seen):
                seen.add(event.id)
                on_event(event)

    def deliver_uncommitted(events: list[pb.Event]) -> None:
        deliver(event for event in events if not event.metadata.name)

    observer = asyncio.ensure_future(
        follow_without_leader(cluster, deliver_uncommitted, query.group, query.event_filter)
    )
    try:
        while True:
            try:
                async for batch in cluster.watch(["Event"], query.group, events=query.event_filter):
                    added = (
                        change.object.event for change in batch.changes if change.type != api.WatchResponse.DELETED
                    )
                    deliver(event for event in added if event.metadata.resource_version > listing.resource_version)
                return
            except Unavailable:  # A watch begins only with a leader, and the client has waited for one.
                if not listing.member:
                    raise
    finally:
        observer.cancel()
        await asyncio.gather(observer, return_exceptions=True)


async def _is_node_name(cluster: ClusterClient, name: str) -> bool:
    """Return whether ``name`` is the name of a node and not also the name of a group."""
    responses = await asyncio.gather(*(cluster.list(kind, observed=True) for kind in ("Node", "Group")))
    nodes, groups = ({metadata(obj).name for obj in response.objects} for response in responses)
    return name in nodes - groups


async def _require_known_group(cluster: ClusterClient, group: str, records: Sequence[object]) -> None:
    """Raise ``NotFound`` if the group does not exist and has no records, which indicates a typo.

    A deleted group still has its records and is accepted.
    """
    if group and not records:
        groups = [o.group.metadata.name for o in (await cluster.list("Group")).objects]
        if group not in groups:
            raise NotFound(msg("cli_events.group_not_found", t"Group/{group}: no such group, and no records of one"))


def _print_new_event(event: pb.Event, output: str, printer: RowPrinter, time_formatter: TimeFormatter) -> None:
    if output == "json":
        print_json(event_json(event), compact=True)
    else:
        printer.print(event_row(event, time_formatter))


async def _show_history(
    cluster: ClusterClient, group: str, limit: int, output: str, svg: Path | None, time_formatter: TimeFormatter
) -> None:
    operations = [o.operation for o in (await cluster.list("Operation", group, observed=True)).objects]
    operations = [operation for operation in operations if output == "json" or not is_internal(operation.spec)]
    response = await cluster.list("Event", group, observed=True)
    events = [o.event for o in response.objects]
    changes = [event for event in events if event.reason in _HISTORY_REASONS]
    if not response.member:
        await _require_known_group(cluster, group, [*operations, *changes])
    recent = build_timelines(events)[-limit:]
    if svg is not None:
        with click.open_file(str(svg), "w", encoding="utf-8") as file:
            file.write(render_svg(recent))
        if str(svg) == "-":
            return
    timelines = {timeline.key: timeline for timeline in recent}
    rows = [(_start_time(item), _operation_json(item, in_words=output != "json")) for item in operations]
    rows += [(event.time, _history_event_json(event, timelines)) for event in changes]
    rows = sorted(rows, key=lambda row: str(row[1]["time"]))[-limit:]
    if output == "json":
        print_json([row for _, row in rows])
        return
    columns = ("TIME", "GROUP", "EVENT", "STATE", "NODE", "EPOCH", "TOOK", "ACTOR", "MESSAGE")
    optional_columns = ("NODE", "EPOCH", *(["GROUP"] if group else []))
    print_table(columns, [_history_row(time_formatter(time), row) for time, row in rows], optional_columns)
    for timeline in recent if group else ():
        print_renderables([Text(f"\n{translate(timeline_title(timeline, time_formatter))}")])
        print_table(TIMELINE_COLUMNS, timeline_rows(timeline))


def _start_time(operation: pb.Operation) -> Timestamp:
    return operation.status.started if operation.status.HasField("started") else operation.metadata.created


def _operation_json(operation: pb.Operation, *, in_words: bool) -> dict[str, Any]:
    spec, status = operation.spec, operation.status
    return {
        "time": format_time(_start_time(operation)),
        "group": spec.group,
        "what": pb.OperationSpec.Type.Name(spec.type),
        "state": status.state or "Pending",
        "node": spec.node,
        "epoch": status.epoch,
        "duration": format_elapsed(status.duration),
        "actor": spec.actor,
        "reason": spec.reason,
        "message": describe_operation(operation) if in_words else get_prose(status, "message"),
        "operation": operation.metadata.name,
    }


def _history_event_json(event: pb.Event, timelines: Mapping[tuple[str, int, int], Timeline]) -> dict[str, Any]:
    group = event.regarding.group or (event.regarding.name if event.regarding.kind == "Group" else "")
    timeline = timelines.get(timeline_key(event)) if event.reason in START_REASONS else None
    return {
        "time": format_time(event.time),
        "group": group,
        "what": event.reason,
        "state": "",
        "node": event.node,
        "epoch": event.epoch,
        "duration": format_elapsed(event.duration),
        "actor": event.actor,
        "reason": "",
        "message": get_prose(event, "message"),
        "operation": "",
        **({"timeline": timeline_json(timeline)} if timeline is not None else {}),
    }


def _history_row(time: str, row: dict[str, Any]) -> list[str | Text]:
    message = (
        join_texts(": ", filter(None, (row["reason"], row["message"]))).strip(": ") if row["reason"] else row["message"]
    )
    plain_cells = [str(row[key] or "-") for key in ("node", "epoch", "duration", "actor")]
    return [
        Text(time), Text(row["group"] or "-"), Text(translate(row["what"])), styled_state(row["state"] or "-"),
        *map(Text, plain_cells), Text(translate(message)),
    ]  # fmt: skip
