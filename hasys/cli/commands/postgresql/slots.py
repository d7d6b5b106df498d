"""The ``hasys postgresql slots`` command."""

import click

from hasys.api.client import Client
from hasys.api.schema.slot_survival import slot_survival
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import DATABASE
from hasys.cli.output.database_slots import COLUMNS, slot_json, slot_row
from hasys.cli.output.printing import output_option, print_json, print_message, print_table
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api
from hasys.workflows.postgresql.lookup import database_not_found_message, find_database


@click.command(short_help="Show whether each replication slot survives a failover.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@output_option("table", "json")
@context_option
def slots(name: str, output: str) -> None:
    """Show the replication slots of the primary, and whether each would survive a failover now."""
    database = run_with_client(lambda cluster: _read_database(cluster, name))
    if not any(replica.node == database.primary and replica.details.version for replica in database.replicas):
        raise Refused(
            msg(
                "cli_postgresql.slots_unknown",
                t"the slots of {name} are unknown because no primary is running; see 'hasys status'",
            )
        )
    survivals = slot_survival(database)
    if output == "json":
        print_json([slot_json(survival) for survival in survivals])
    elif survivals:
        print_table(COLUMNS, [slot_row(survival) for survival in survivals])
    else:
        print_message(msg("cli_postgresql.no_slots", "no replication slots"))


async def _read_database(cluster: Client, name: str) -> api.DatabaseView:
    found = await find_database(cluster, name)
    wanted = found.group.metadata.name, found.resource.metadata.name
    for group in (await cluster.status()).groups:
        for resource in group.resources:
            if (group.name, resource.name) == wanted and resource.HasField("database"):
                return resource.database
    raise NotFound(database_not_found_message(name))
