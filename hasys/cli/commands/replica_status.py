"""``hasys data status`` and ``hasys data verify``, which work for every kind of replicated data."""

from typing import Any

import click

from hasys.api.schema.json_output import database_json, replica_json
from hasys.cli.cluster_connection import ClusterClient, DurationParam, run_even_alone, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands import directory
from hasys.cli.current_status import fetch_status
from hasys.cli.name_completion import CompletedNameParam, group_option
from hasys.cli.output.cluster_status_tables import format_named_state
from hasys.cli.output.database_status import render_database
from hasys.cli.output.printing import output_option, print_json, print_message, print_renderables
from hasys.cli.output_translation import warn
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api

_DIRECTORY, _VOLUME, _DATABASE = _KINDS = ("ReplicatedDirectory", "ReplicatedVolume", "PostgreSQL")
_Data = tuple[api.GroupView, api.ResourceView]


@click.command()
@click.argument("name", type=CompletedNameParam("Group"), default="", metavar="[GROUP | [GROUP/]NAME]")
@group_option("Show only the data of this group.")
@output_option("table", "json")
@context_option
def status(name: str, group: str, output: str) -> None:
    """Show whether each replica is in sync, and how far behind it is.

    Covers replicated directories, volumes and PostgreSQL databases. Without an argument, all of them are shown.
    """
    current = run_even_alone(fetch_status)
    found = _select(current, name, group)
    if not current.cluster.quorum:
        warn(msg("cli_status.no_majority", "hasys: warning: no majority: showing the state that one server has stored"))
    if output == "json":
        print_json(
            [
                {
                    "kind": view.kind,
                    "group": owner.name,
                    "name": view.name,
                    **_details(owner, view, has_quorum=current.cluster.quorum),
                }
                for owner, view in found
            ]
        )
        return
    if not found:
        print_message(msg("cli_data.none", "no data is replicated; 'hasys protect' replicates the data of a service"))
    if directories := [(owner.name, view) for owner, view in found if view.kind == _DIRECTORY]:
        directory.print_replicas(directories)
    for index, (owner, view) in enumerate(each for each in found if each[1].kind != _DIRECTORY):
        if index or directories:
            click.echo()
        if view.kind == _DATABASE:
            print_renderables(list(render_database(owner, view)))
        elif not current.cluster.quorum:  # Only a leader can query the nodes.
            print_message(format_named_state(f"{owner.name}/{view.name}", "Unknown"))
        else:
            _print_volume(view.name, owner.name)


@click.command()
@click.argument("name", type=CompletedNameParam("Group"), metavar="GROUP | [GROUP/]NAME")
@group_option("Group that NAME belongs to.")
@click.option("--repair", is_flag=True, help="For a volume: overwrite the blocks that differ with those of the Active.")
@click.option(
    "--timeout",
    type=DurationParam(),
    metavar="DURATION",
    help="For a directory: how long to wait. Default: as long as the comparison makes progress.",
)
@context_option
def verify(name: str, group: str, repair: bool, timeout: float | None) -> None:
    """Verify that the replicas of directories and volumes have the same content.

    Reads all data on every server while it stays in use. The exit status is 1 if a replica differs. A directory's
    replica is then repaired automatically, and a volume's only with --repair.

    The comparison of a directory keeps to its compareLimit, but does not wait for its compareHours. It continues if you
    interrupt the command.
    """
    found = _select(run_with_client(lambda cluster: cluster.status()), name, group)
    if len({owner.name for owner, _ in found}) > 1:
        names = ", ".join(f"{owner.name}/{view.name}" for owner, view in found)
        raise Refused(msg("cli_directory.ambiguous", t"{name} exists in several groups; choose one of {names}"))
    failures = []
    directories = [view for _, view in found if view.kind == _DIRECTORY]
    for owner, view in found:
        try:
            if view.kind == _VOLUME:
                _verify_volume(view.name, owner.name, repair=repair)
            elif view.kind == _DATABASE:
                note = msg(
                    "cli_data.database_not_compared",
                    "the replicas of the PostgreSQL database {name} cannot be compared; to test one, run 'hasys "
                    "doctor drill {group}'",
                    name=view.name,
                    group=owner.name,
                )
                if all(other.kind == _DATABASE for _, other in found):
                    raise Refused(note)
                print_message(note)
            elif view is directories[0]:  # One comparison covers all directories of the group.
                directory.compare(f"{owner.name}/{view.name}", timeout)
        except Refused as error:
            failures.append(str(error))
    if failures:
        raise Refused(join_texts("; ", failures))


def _print_volume(name: str, group: str) -> None:
    from hasys.cli.commands.volume.status import print_status

    run_with_client(lambda cluster: print_status(cluster, name, group, "table"))


def _verify_volume(name: str, group: str, *, repair: bool) -> None:
    from hasys.workflows.volumes.lookup import with_volume
    from hasys.workflows.volumes.repair import verify as verify_blocks

    run_with_client(
        lambda cluster: with_volume(
            cluster, name, group, lambda volume: verify_blocks(cluster, volume, print_message, repair=repair)
        )
    )


def _select(current: api.StatusResponse, name: str, group: str) -> list[_Data]:
    """Return the data of the group with this name, or else the resources with this name."""
    everything = [
        (owner, view)
        for owner in current.groups
        for view in owner.resources
        if view.kind in _KINDS and group in ("", owner.name)
    ]
    found = [(owner, view) for owner, view in everything if not name or (not group and name == owner.name)] or [
        (owner, view)
        for owner, view in everything
        if name in (view.name, f"{owner.name}/{view.name}", f"group/{owner.name}")
    ]
    if (name or group) and not found:
        raise NotFound(
            msg(
                "cli_data.not_found",
                "no replicated data matches {name}; 'hasys data status' lists all of it",
                name=name or group,
            )
        )
    return found


def _details(owner: api.GroupView, view: api.ResourceView, *, has_quorum: bool) -> dict[str, Any]:
    if view.kind == _DIRECTORY:
        return {"copies": [replica_json(replica) for replica in view.copies]}
    if view.kind == _DATABASE:
        return database_json(view.database)
    if not has_quorum:
        return {"nodes": []}
    from hasys.cli.commands.volume.status import json_document
    from hasys.workflows.volumes.lookup import list_volumes, query_states

    async def fetch(cluster: ClusterClient) -> dict[str, Any]:
        volumes = await list_volumes(cluster, view.name, owner.name)
        return json_document(volumes[0], await query_states(cluster, volumes[0])) if volumes else {}

    return run_with_client(fetch)
