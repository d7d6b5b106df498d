"""The ``hasys node logs`` command, which prints the log of hasys's own processes on a node."""

import sys

import click

from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import NODE
from hasys.cli.output_translation import warn
from hasys.model.coded_messages import msg
from hasys.model.farm_names import node_of


@click.command()
@click.argument("node", type=NODE)
@click.option("-f", "--follow", is_flag=True, help="Keep printing new lines until Ctrl-C.")
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(1, 100_000),
    default=100,
    show_default=True,
    help="Number of most recent lines to print.",
)
@context_option
def logs(node: str, follow: bool, lines: int) -> None:
    """Print the log of hasys's own processes on NODE.

    To see what happened to a service, use 'hasys events'. To see the output of a resource, use 'hasys describe KIND
    NAME'.
    """

    node = node_of(node) or node  # The name of a farm instance selects its node.

    async def stream_logs(cluster: ClusterClient) -> None:
        received = False
        async for response in cluster.logs(node, lines=lines, follow=follow):
            received = True
            sys.stdout.buffer.write(response.text)
            sys.stdout.buffer.flush()
        if not received:
            warn(
                msg(
                    "cli_logs.no_log",
                    t"{node} has no log: neither 'hasys node run' nor a unit from 'hasys install' is running there",
                )
            )

    run_with_client(stream_logs)
