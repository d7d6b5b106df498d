"""``hasys events`` and ``hasys history``."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from pathlib import Path
from typing import Any

import click
from google.protobuf.timestamp_pb2 import Timestamp
from rich.text import Text

from hasys.api.schema.convert import show_time
from hasys.api.schema.eventfilter import TYPES, wanted
from hasys.api.schema.kinds import metadata, wrap
from hasys.api.schema.timeline import BEGINS, Timeline, timelines
from hasys.cli.context import context_option
from hasys.cli.language import told
from hasys.cli.moments import Moment, stamp
from hasys.cli.names import GROUP, NODE, either, group_option
from hasys.cli.output import (
    Lines,
    When,
    exact_option,
    output_option,
    picked,
    print_all,
    print_json,
    print_table,
    styled,
    taken,
    times,
)
from hasys.cli.selection import Selection, Target, complete_about, must_be_there, parse
from hasys.cli.session import Cluster, talk
from hasys.cli.statusview import EVENT_COLUMNS, EVENT_SPARE, event_row
from hasys.cli.timelines import TIMELINE_COLUMNS, picture, timeline_json, timeline_rows, title
from hasys.model.errors import NotFound
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_ROLE_CHANGES = frozenset({
    "GroupAssigned", "FailoverStarted", "MoveStarted", "RestartOnNode", "GroupUnassigned", "GroupRunning",
    "GroupFailed", "GroupBlocked", "GroupStopped", "Fenced", "ObjectCreated", "ObjectChanged", "ObjectDeleted",
    "MoreChanged",
})  # fmt: skip
"""Reasons of hasys/model/events.py that belong to the history: who had a group, when, why; who changed what."""

_EVERY = 5000
"""As many as a cluster keeps."""


@click.command()
@click.argument("what", metavar="[GROUP|KIND/NAME]", nargs=-1, shell_complete=complete_about)
@group_option("Only those about this group.")
@click.option("-f", "--follow", "-w", "--watch", "follow", is_flag=True, help="Then every new one, until Ctrl-C.")
@click.option("--limit", type=click.IntRange(1, _EVERY), default=100, show_default=True, help="At most the newest N.")
@click.option("--since", type=Moment(ahead=False), metavar="TIME", help="Not older: 06:00, 2h, '2026-12-24 06:00'.")
@click.option("--until", type=Moment(ahead=False), metavar="TIME", help="Only those before this time.")
@click.option(
    "--type",
    "types",
    type=click.Choice(TYPES, case_sensitive=False),
    multiple=True,
    help="Only these; Warning includes Critical. Repeatable.",
)
@click.option("--reason", "reasons", metavar="REASON", multiple=True, help="Only these, as NodeLost; repeatable.")
@click.option("--node", "nodes", type=NODE, metavar="NODE", multiple=True, help="Only those of this node; repeatable.")
@click.option("--grep", "text", metavar="TEXT", default="", help="Only those with this text, in English.")
@click.option("--after", metavar="EVENT", default="", help="Only those after this one, as e1234: 'name' in JSON.")
@exact_option
@output_option("table", "json")
@context_option
def events(
    what: Sequence[str],
    group: str,
    follow: bool,
    limit: int,
    since: datetime | None,
    until: datetime | None,
    exact: bool,
    output: str,
    **asked: Any,
) -> None:
    """What happened and why, oldest first: all of it, or what is about a group, a node or a resource.

    With -o json -f: one object per line.
    """
    asked = {name: value for name, value in asked.items() if value}
    if "Warning" in asked.get("types", ()):  # a search for problems must not hide the worst ones
        asked["types"] = sorted({*asked["types"], "Critical"})
    asked |= {name: stamp(time) for name, time in (("since", since), ("until", until)) if time is not None}
    asked_for = api.EventFilter(**asked)
    if len(what) == 1 and "/" not in what[0]:
        story = _Story(either(what[0], group), asked=asked_for)
    else:
        story = _Story(group, Selection(parse(what), group) if what else None, asked_for)
    limit = _EVERY if follow and story.asked.after else limit
    talk(lambda cluster: _events(cluster, story, follow, limit, output, times(exact=exact)))


@click.command()
@click.argument("name", metavar="[GROUP]", type=GROUP, required=False, default="")
@group_option("The same as GROUP.")
@click.option("--limit", type=click.IntRange(1, _EVERY), default=100, show_default=True, help="At most the newest N.")
@exact_option
@output_option("table", "json")
@click.option(
    "--svg",
    type=click.Path(path_type=Path, allow_dash=True),
    metavar="FILE",
    help="Also draw the timelines of GROUP as a picture ('-': standard output, and nothing else).",
)
@context_option
def history(name: str, group: str, limit: int, exact: bool, output: str, svg: Path | None) -> None:
    """Who asked for what and how it ended, and every change of a group's node with its cause.

    With GROUP also the timeline of each change: noticed, decided, free, each step, first answer.
    """
    group = either(name, group)
    if svg is not None and not group:
        raise click.UsageError("--svg draws the timelines of one group: name it")
    talk(lambda cluster: _history(cluster, group, limit, output, svg, times(exact=exact)))


@dataclass(frozen=True)
class _Story:
    """What the events are to be about: everything, a group, or what ``wanted`` selects."""

    group: str = ""
    wanted: Selection | None = None
    asked: api.EventFilter = field(default_factory=api.EventFilter)
    """What servers look at too; here once more, for a leader of an older version."""

    @cached_property
    def _passes(self) -> Callable[[pb.Object], bool]:
        return wanted(self.asked)

    def has(self, event: pb.Event) -> bool:
        return (self.wanted is None or self.wanted.concerns(event)) and self._passes(wrap(event))

    async def begin(self, cluster: Cluster, limit: int) -> tuple[list[pb.Event], int]:
        """The newest events, oldest first, and the version that they are of. Raises ``NotFound`` for what never was."""
        whole = self.wanted is not None or bool(self.asked.ListFields())
        listed = await cluster.list("Event", self.group, limit=0 if whole else limit, events=self.asked)
        found = [o.event for o in listed.objects if self.has(o.event)]
        if listed.missed_events:
            click.echo(told(f"{listed.missed_events} events after {self.asked.after} are no longer kept"), err=True)
        if not found and self.wanted is not None and self.wanted.named:
            must_be_there((await self.wanted.fetch_named(cluster))[1])
        elif self.wanted is None and not self.asked.ListFields():
            await _must_be_known(cluster, self.group, found)
        found.sort(key=lambda event: event.metadata.resource_version)
        return found[:limit] if self.asked.after else found[-limit:], listed.resource_version


async def _events(cluster: Cluster, story: _Story, follow: bool, limit: int, output: str, when: When) -> None:
    if story.group and story.wanted is None and await _is_node(cluster, story.group):
        story = _Story(wanted=Selection((Target(("Node",), story.group),)), asked=story.asked)
    found, version = await story.begin(cluster, limit)
    if output == "json" and not follow:
        print_json([event_json(event) for event in found])
    elif output == "json":
        for event in found:
            print_json(event_json(event), compact=True)
    else:
        print_table(EVENT_COLUMNS, [event_row(event, when) for event in found], EVENT_SPARE)
    if not follow:
        return
    lines = Lines(EVENT_COLUMNS, [event_row(event, when) for event in found], EVENT_SPARE)
    async for answer in cluster.watch(["Event"], story.group, events=story.asked):
        for change in answer.changes:
            event = change.object.event
            is_new = event.metadata.resource_version > version
            if is_new and change.type != api.WatchResponse.DELETED and story.has(event):
                _print_new(event, output, lines, when)


async def _is_node(cluster: Cluster, name: str) -> bool:
    """A node that no group is called like."""
    nodes, groups = [
        {metadata(obj).name for obj in (await cluster.list(kind)).objects} for kind in ("Node", "Group")
    ]  # fmt: skip
    return name in nodes - groups


async def _must_be_known(cluster: Cluster, group: str, found: Sequence[object]) -> None:
    """Nothing about a group that does not exist is a slip of the pen; a deleted one still has its past."""
    if group and not found:
        groups = [o.group.metadata.name for o in (await cluster.list("Group")).objects]
        if group not in groups:
            raise NotFound(f"Group/{group}: no such group, and nothing is recorded about one")


def _print_new(event: pb.Event, output: str, lines: Lines, when: When) -> None:
    if output == "json":
        print_json(event_json(event), compact=True)
    else:
        lines.print(event_row(event, when))


def event_json(event: pb.Event) -> dict[str, Any]:
    """One event for scripts."""
    return {
        "name": event.metadata.name,
        "time": show_time(event.time),
        **picked(event, "type", "reason"),
        "regarding": picked(event.regarding, "kind", "group", "name"),
        **picked(event, "node", "epoch", "actor", "message", "cause"),
        "duration": taken(event.duration),
        "clock": event.clock,
    }


async def _history(cluster: Cluster, group: str, limit: int, output: str, svg: Path | None, when: When) -> None:
    operations = [o.operation for o in (await cluster.list("Operation", group)).objects]
    events = [o.event for o in (await cluster.list("Event", group)).objects]
    changes = [event for event in events if event.reason in _ROLE_CHANGES]
    await _must_be_known(cluster, group, [*operations, *changes])
    drawn = timelines(events)[-limit:]
    if svg is not None:
        with click.open_file(str(svg), "w", encoding="utf-8") as file:
            file.write(picture(drawn))
        if str(svg) == "-":
            return
    lines = {(line.group, line.epoch): line for line in drawn}
    rows = [(_begun(operation), _operation_json(operation)) for operation in operations]
    rows += [(event.time, _change_json(event, lines)) for event in changes]
    rows = sorted(rows, key=lambda row: str(row[1]["time"]))[-limit:]
    if output == "json":
        print_json([row for _, row in rows])
        return
    columns = ("TIME", "GROUP", "WHAT", "STATE", "NODE", "EPOCH", "TOOK", "ACTOR", "MESSAGE")
    spare = ("NODE", "EPOCH", *(["GROUP"] if group else []))
    print_table(columns, [_history_row(when(time), row) for time, row in rows], spare)
    for line in drawn if group else ():
        print_all([Text(f"\n{told(title(line, when))}")])
        print_table(TIMELINE_COLUMNS, timeline_rows(line))


def _begun(operation: pb.Operation) -> Timestamp:
    return operation.status.started if operation.status.HasField("started") else operation.metadata.created


def _operation_json(operation: pb.Operation) -> dict[str, Any]:
    spec, status = operation.spec, operation.status
    return {
        "time": show_time(_begun(operation)),
        "group": spec.group,
        "what": pb.OperationSpec.Type.Name(spec.type),
        "state": status.state or "Pending",
        "node": spec.node,
        "epoch": status.epoch,
        "duration": taken(status.duration),
        "actor": spec.actor,
        "reason": spec.reason,
        "message": status.message,
        "operation": operation.metadata.name,
    }


def _change_json(event: pb.Event, lines: Mapping[tuple[str, int], Timeline]) -> dict[str, Any]:
    group = event.regarding.group or (event.regarding.name if event.regarding.kind == "Group" else "")
    line = lines.get((group, event.epoch)) if event.reason in BEGINS else None
    return {
        "time": show_time(event.time),
        "group": group,
        "what": event.reason,
        "state": "",
        "node": event.node,
        "epoch": event.epoch,
        "duration": taken(event.duration),
        "actor": event.actor,
        "reason": "",
        "message": event.message,
        "operation": "",
        **({"timeline": timeline_json(line)} if line is not None else {}),
    }


def _history_row(time: str, row: dict[str, Any]) -> list[str | Text]:
    message = f"{row['reason']}: {row['message']}".strip(": ") if row["reason"] else row["message"]
    plain = [str(row[key] or "-") for key in ("node", "epoch", "duration", "actor")]
    return [
        Text(time), Text(row["group"] or "-"), Text(told(row["what"])), styled(row["state"] or "-"), *map(Text, plain),
        Text(told(message)),
    ]  # fmt: skip
