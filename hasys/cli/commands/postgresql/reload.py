"""The ``hasys postgresql reload`` command."""

import click

from hasys.cli.cluster_connection import ClusterClient, run_even_alone
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import DATABASE, NODE
from hasys.cli.output_translation import echo
from hasys.workflows.postgresql.settings import Servers, reload_servers


@click.command(short_help="Check and reload the configuration files.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--node", type=NODE, default="", help="Reload this server only.")
@context_option
def reload(name: str, node: str) -> None:
    """Check and reload the configuration files on all servers (administrators only).

    The command names the parameters that need a restart. It fails, and reloads no server, if the files of the primary
    have an error.
    """

    async def run(cluster: ClusterClient) -> None:
        await reload_servers(await Servers.find(cluster, name), node, echo)

    run_even_alone(run)
