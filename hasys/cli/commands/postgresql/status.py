"""The ``hasys postgresql status`` command."""

import click

from hasys.api.schema.json_output import database_json
from hasys.cli.cluster_connection import run_even_alone
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.current_status import fetch_status
from hasys.cli.name_completion import DATABASE
from hasys.cli.output.database_status import render_database
from hasys.cli.output.printing import output_option, print_json, print_message, print_renderables
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound
from hasys.workflows.postgresql.lookup import database_not_found_message


@click.command(short_help="Show the replicas, their lag and the WAL archive.")
@click.argument("name", type=DATABASE, default="", metavar="[GROUP]")
@output_option("table", "json")
@context_option
def status(name: str, output: str) -> None:
    """Show the state, timeline and lag of each replica, and the state of the WAL archive.

    Without GROUP, all replicated PostgreSQL databases are shown.
    """
    group_name, _, resource_name = name.partition("/")
    databases = [
        (group, resource)
        for group in run_even_alone(fetch_status).groups
        for resource in group.resources
        if resource.kind == "PostgreSQL" and group_name in ("", group.name) and resource_name in ("", resource.name)
    ]
    if name and not databases:
        raise NotFound(database_not_found_message(name))
    if output == "json":
        print_json(
            [{"group": group.name, "name": view.name, **database_json(view.database)} for group, view in databases]
        )
    elif not databases:
        print_message(
            msg("cli_postgresql.none", "no replicated PostgreSQL databases; create one with 'hasys protect postgresql'")
        )
    else:
        parts = [part for group, view in databases for part in ("", *render_database(group, view))]
        print_renderables(parts[1:])
