"""The ``hasys data backups`` command."""

import posixpath
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import click

from hasys.api.schema.group_backups import owner_of
from hasys.cli.cluster_connection import ClusterClient, run_even_alone
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import GROUP
from hasys.cli.output.printing import output_option, print_json, print_renderables
from hasys.cli.time_arguments import TimeParam
from hasys.features.backups.commands import backup_lists
from hasys.features.backups.commands.backup_lists import GroupListing
from hasys.features.backups.commands.repository import borrow_repository, repository_options
from hasys.features.backups.workflow.data.group_data import (
    GroupData,
    find_group_data,
    list_group_data,
    not_set_up_message,
)
from hasys.features.backups.workflow.data.listing import Source, list_files, list_snapshots, source_of
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import NotFound, Refused
from hasys.model.snapshots import select_snapshot
from hasys.workflows.node_calls import CallError
from hasys.workflows.postgresql.backup import fetch_backup_status


@dataclass(frozen=True, slots=True)
class _Query:
    group: str
    path: str
    backup_id: str
    time: datetime | None
    is_json: bool


@click.command(short_help="List the backups, or the files in one.")
@click.argument("group", type=GROUP, required=False, default="")
@click.argument("path", required=False, default="")
@click.option("--time", type=TimeParam(future=False), metavar="TIME",
              help="With PATH, read the last backup up to this time. Default: the latest backup.")  # fmt: skip
@click.option("--backup", "backup_id", default="", metavar="ID", help="With PATH, read this backup.")
@repository_options
@click.option("--yes", "-y", is_flag=True, help="Install restic and trust a new SFTP server without asking.")
@output_option("table", "json")
@context_option
def backups(
    group: str,
    path: str,
    time: datetime | None,
    backup_id: str,
    repository: str,
    passphrase_file: Path | None,
    secret_file: Path | None,
    yes: bool,
    output: str,
) -> None:
    """List the backups of a group, or the files below PATH in one of them (administrators only).

    CHANGED is the share of the previous backup's files that were changed or removed. It shows when damage began.

    Without GROUP, the command shows the last backup of each group. With --repository, it reads any repository, such as
    that of a lost cluster.
    """
    if ((time or backup_id) and not path) or (time and backup_id):
        raise click.UsageError(msg("cli_data.selection_usage", "specify PATH with either --time or --backup"))
    if (passphrase_file or secret_file) and not repository:
        raise click.UsageError(msg("cli_data.secrets_usage", "--passphrase-file and --secret-file need --repository"))
    query = _Query(group, path and posixpath.abspath(path), backup_id, time, output == "json")
    if repository:
        with borrow_repository(repository, passphrase_file, secret_file, yes) as source:
            run_even_alone(lambda cluster: (_show_files if path else _show_repository)(cluster, source, query))
    else:
        run_even_alone(lambda cluster: (_show_group if group else _show_overview)(cluster, query))


async def _show_overview(cluster: ClusterClient, query: _Query) -> None:
    groups = (data for data in (await list_group_data(cluster)).values() if data.has_backups or data.list_uncovered())
    listings = [await _read_databases(cluster, data) for data in groups]
    if query.is_json:
        print_json({"groups": list(map(backup_lists.group_json, listings))})
    else:
        print_renderables(backup_lists.render_overview(listings))


async def _show_group(cluster: ClusterClient, query: _Query) -> None:
    data = await find_group_data(cluster, query.group)
    if not (data.spec.repository if query.path else data.has_backups):
        raise NotFound(not_set_up_message(data.name))
    if query.path:
        await _show_files(cluster, source_of(data), query, owner_of(data.group))
        return
    listing = await _read_databases(cluster, data)
    try:
        listing.snapshots = await list_snapshots(cluster, source_of(data), data.name) if data.spec.repository else []
    except (CallError, Refused) as error:
        listing.errors.append(str(error))
    if query.is_json:
        print_json(backup_lists.group_json(listing))
    else:
        print_renderables(backup_lists.render_group(listing))
    if listing.errors:
        raise Refused(join_texts("\n", listing.errors))


async def _read_databases(cluster: ClusterClient, data: GroupData) -> GroupListing:
    listing = GroupListing(data)
    for name in (name for name, database in data.databases.items() if database.spec.HasField("backup")):
        try:
            listing.databases[name] = await fetch_backup_status(cluster, name)
        except Refused as error:
            listing.errors.append(str(error))
    return listing


async def _show_repository(cluster: ClusterClient, source: Source, query: _Query) -> None:
    snapshots = await list_snapshots(cluster, source, query.group)
    if query.is_json:
        print_json(backup_lists.repository_json(source.repository, snapshots))
    else:
        print_renderables([backup_lists.render_snapshots(snapshots, with_origin=True)])


async def _show_files(cluster: ClusterClient, source: Source, query: _Query, owner: str = "") -> None:
    snapshots, time = await list_snapshots(cluster, source, query.group), query.time.timestamp() if query.time else None
    snapshot = select_snapshot(snapshots, backup_id=query.backup_id, time=time, owner=owner)
    entries = await list_files(cluster, source, snapshot.id, query.path)
    if query.is_json:
        print_json(backup_lists.files_json(snapshot, entries))
    else:
        print_renderables(backup_lists.render_files(snapshot, entries))
