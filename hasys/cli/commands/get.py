"""The ``hasys config get`` and ``hasys describe`` commands."""

import sys
from collections.abc import Mapping, Sequence
from typing import Any

import click

from hasys.api.schema.internal_commands import is_internal
from hasys.api.schema.kinds import KINDS, Ref, copy_object, metadata, ref_of, unwrap
from hasys.api.schema.manifest import to_json, to_yaml
from hasys.api.schema.prose_fields import replace_prose
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.lazy_group import KubectlFlagsCommand
from hasys.cli.name_completion import group_option
from hasys.cli.object_selection import (
    LabelSelectorParam,
    Selection,
    complete_selection,
    is_event_about,
    parse_targets,
    raise_if_not_found,
)
from hasys.cli.output.cluster_status_tables import (
    EVENT_COLUMNS,
    EVENT_OPTIONAL_COLUMNS,
    PROCESS_COLUMNS,
    event_row,
    process_row,
)
from hasys.cli.output.columns import build_table
from hasys.cli.output.lost_node_state_masking import mask_stale_states
from hasys.cli.output.printing import (
    RowPrinter,
    TimeFormatter,
    exact_times_option,
    make_time_formatter,
    output_option,
    print_json,
    print_table,
    print_wrapped,
)
from hasys.cli.output_translation import translate, warn
from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_MAX_DESCRIBED_EVENTS = 20
_OPTIONAL_COLUMNS = {"Event": (*EVENT_OPTIONAL_COLUMNS, "AGE")}


_GET_HELP = f"""List the objects of KIND, or only those named.

KIND: {", ".join(f"{kind.plural} ({kind.aliases[0]})" if kind.aliases else kind.plural for kind in KINDS.values())};
'resources' for all resources of the groups; or 'all' for the groups, their resources and their monitors. The forms
KIND/NAME... and KIND,KIND are also accepted.
"""


@click.command(cls=KubectlFlagsCommand, help=_GET_HELP)
@click.argument("what", metavar="KIND [NAME]...", nargs=-1, shell_complete=complete_selection)
@group_option("Show only objects of this group.")
@click.option(
    "-l", "--selector", type=LabelSelectorParam(), metavar="KEY=VALUE,...", help="Show only objects with these labels."
)
@click.option("-w", "--watch", is_flag=True, help="Keep printing changes until Ctrl-C.")
@click.option(
    "--stale",
    is_flag=True,
    help="Read the contacted server's local state, which may be out of date. Works without a majority.",
)
@click.option(
    "--previous",
    count=True,
    help="Print the manifest as it was before the last change. Give the option twice for the version before that.",
)
@output_option("table", "wide", "yaml", "json", "name")
@context_option
def get(
    what: Sequence[str], group: str, selector: Mapping[str, str] | None, watch: bool, stale: bool, previous: int,
    output: str,
) -> None:  # fmt: skip
    selection = Selection(parse_targets(what), group, selector, stale=stale)
    if previous:
        from hasys.cli.output.previous_manifests import fetch_previous_manifests, print_manifests

        print_manifests(run_with_client(lambda cluster: fetch_previous_manifests(cluster, selection, previous)), output)
        return
    run_with_client(lambda cluster: _list_and_watch(cluster, selection, watch, output))


@click.command()
@click.argument("what", metavar="KIND [NAME]...", nargs=-1, shell_complete=complete_selection)
@group_option("The object's group, if several groups have an object of that name.")
@exact_times_option
@context_option
def describe(what: Sequence[str], group: str, exact: bool) -> None:
    """Show objects in detail.

    Prints each object with its defaults, its status and its latest events.
    """
    run_with_client(
        lambda cluster: _describe_selection(
            cluster, Selection(parse_targets(what), group), make_time_formatter(exact=exact)
        )
    )


async def _list_and_watch(cluster: ClusterClient, selection: Selection, watch: bool, output: str) -> None:
    objects, not_found = await selection.fetch_named(cluster)
    if objects or not not_found:
        shown = (
            await mask_stale_states(cluster, objects, stale=selection.stale) if output in ("table", "wide") else objects
        )
        _print_objects(shown, selection, output, compact=watch)
    raise_if_not_found(not_found)
    if not watch:
        return
    versions = {ref_of(obj): metadata(obj).resource_version for obj in objects}
    printers = _make_row_printers(objects, output)
    async for response in cluster.watch(selection.kinds, selection.group, labels=selection.labels):
        for change in response.changes:
            if not change.HasField("object"):
                continue
            deleted = change.type == api.WatchResponse.DELETED  # Or it no longer matches the labels.
            if (deleted or selection.matches(change.object)) and _record_version_if_unseen(change, versions):
                _print_change(change, output, printers)


def _record_version_if_unseen(change: api.Change, versions: dict[Ref, int]) -> bool:
    """Record a change in ``versions``, and return whether it has not been printed yet.

    A watch first replays the existing objects, which the initial listing has already shown.
    """
    ref, version = ref_of(change.object), metadata(change.object).resource_version
    if change.type == api.WatchResponse.DELETED:
        return versions.pop(ref, None) is not None
    if versions.get(ref) == version:
        return False
    versions[ref] = version
    return True


def _print_objects(objects: list[pb.Object], selection: Selection, output: str, *, compact: bool) -> None:
    if output == "json":
        if compact:
            for obj in objects:
                print_json(to_json(obj), compact=True)
        elif selection.has_names and len(selection.targets) == 1:
            print_json(to_json(objects[0]))
        else:
            print_json({"apiVersion": "hasys/v1", "kind": "List", "items": [to_json(obj) for obj in objects]})
    elif output == "yaml":
        click.echo("---\n".join(to_yaml(obj) for obj in objects), nl=False)
    elif output == "name":
        for obj in objects:
            click.echo(ref_of(obj))
    else:
        _print_tables(objects, selection, wide=output == "wide")


def _print_tables(all_objects: list[pb.Object], selection: Selection, *, wide: bool) -> None:
    several_kinds = len(selection.kinds) > 1
    printed_any = False
    for kind in selection.kinds:
        objects: list[Any] = [unwrap(obj) for obj in all_objects if ref_of(obj).kind == kind]
        if not objects:
            continue
        if several_kinds:
            click.echo(f"\n{KINDS[kind].plural}" if printed_any else KINDS[kind].plural)
        headings, rows = _table_for_kind(kind, objects, wide=wide)
        print_table(headings, rows, _OPTIONAL_COLUMNS.get(kind, ()), english=True)
        printed_any = True
    if not printed_any:
        warn(_describe_empty_result("" if several_kinds else KINDS[selection.kinds[0]].plural, selection.group))


def _describe_empty_result(kind: str, group: str) -> str:
    """Return the message for a query without results. ``kind`` is a plural, or "" if several kinds were queried."""
    if kind and group:
        return msg("cli_get.none_of_kind_in_group", t"no {kind} in group {group}")
    if kind:
        return msg("cli_get.none_of_kind", t"no {kind}")
    if group:
        return msg("cli_get.no_objects_in_group", t"no objects in group {group}")
    return msg("cli_get.no_objects", "no objects")


def _make_row_printers(objects: list[pb.Object], output: str) -> dict[str, RowPrinter]:
    """Return a printer for each kind whose table is already shown, so that a watch can append aligned rows."""
    kinds = {ref_of(obj).kind for obj in objects}
    tables = {
        kind: _table_for_kind(kind, [unwrap(obj) for obj in objects if ref_of(obj).kind == kind], wide=output == "wide")
        for kind in kinds
    }
    return {
        kind: RowPrinter(headings, rows, _OPTIONAL_COLUMNS.get(kind, ()), english=True)
        for kind, (headings, rows) in tables.items()
    }


def _table_for_kind(kind: str, objects: list[Any], *, wide: bool) -> tuple[list[str], list[list[str]]]:
    return build_table(
        kind, objects, wide=wide, time_formatter=make_time_formatter(exact=wide), standard=sys.stdout.isatty()
    )


def _print_change(change: api.Change, output: str, printers: dict[str, RowPrinter]) -> None:
    kind = ref_of(change.object).kind
    deleted = change.type == api.WatchResponse.DELETED
    if output == "json":
        print_json({**to_json(change.object), **({"deleted": True} if deleted else {})}, compact=True)
    elif output == "yaml":
        click.echo("---\n" + ("# deleted\n" if deleted else "") + to_yaml(change.object), nl=False)
    elif output == "name":
        click.echo(ref_of(change.object))
    else:
        headings, rows = _table_for_kind(kind, [unwrap(change.object)], wide=output == "wide")
        if deleted:
            rows[0][-1] = "deleted"
        printers.setdefault(kind, RowPrinter(headings, optional=_OPTIONAL_COLUMNS.get(kind, ()), english=True)).print(
            rows[0]
        )


async def _describe_selection(cluster: ClusterClient, selection: Selection, time_formatter: TimeFormatter) -> None:
    objects, not_found = await selection.fetch_named(cluster)
    for number, obj in enumerate(await mask_stale_states(cluster, objects)):
        if number:
            click.echo("\n---")
        await _describe_object(cluster, obj, time_formatter)
    raise_if_not_found(not_found)


async def _describe_object(cluster: ClusterClient, obj: pb.Object, time_formatter: TimeFormatter) -> None:
    print_wrapped(to_yaml(_translated_copy(obj), standard=True))
    ref = ref_of(obj)
    response = await cluster.list("Event", ref.name if ref.kind == "Group" else ref.group)
    events = [o.event for o in response.objects if is_event_about(o.event, ref) and not is_internal(o.event)]
    if ref.kind == "Node":
        await _describe_processes(cluster, ref.name)
    events.sort(key=lambda event: event.metadata.resource_version)
    if events:
        click.echo(f"\n{translate('events:')}")
        print_table(
            EVENT_COLUMNS,
            [event_row(event, time_formatter) for event in events[-_MAX_DESCRIBED_EVENTS:]],
            EVENT_OPTIONAL_COLUMNS,
        )


def _translated_copy(obj: pb.Object) -> pb.Object:
    """Return a copy of the object whose messages are translated into the user's language."""
    result = copy_object(obj)
    replace_prose(result, translate)
    return result


async def _describe_processes(cluster: ClusterClient, node: str) -> None:
    """Print hasys's own processes on a node. A witness and an unreachable node report none."""
    status = await cluster.status()
    processes = next((view.figures.own for view in status.nodes if view.name == node), ())
    if processes:
        click.echo(f"\n{translate('processes:')}")
        print_table(PROCESS_COLUMNS, map(process_row, processes))
