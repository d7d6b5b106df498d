"""The ``hasys command-files`` command, which runs an operation when a file appears in a directory."""

from pathlib import Path

import click

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.node.file_triggered_operation_runner import (
    watch_directory,
)


@click.command("command-files")
@click.option(
    "--directory",
    required=True,
    metavar="DIR",
    help="Directory to watch. Only trusted users should be able to write to it.",
)
@click.option("--node", required=True, metavar="NAME", help="Name of this node, to which the command files apply.")
@click.option("--once", is_flag=True, help="Execute the files that are present, then exit.")
@context_option
def command_files(directory: str, node: str, once: bool) -> None:
    """Watch DIR for command files and execute them.

    The operations use the certificate of the client settings. HA_MANUAL_FAILOVER.DAT requests a switchover.
    HA_FORCE_FAILOVER_BACKUP.DAT and HA_FORCE_FAILOVER_ONLINE.DAT resolve a partition. HA_STRONG_FAILOVER_BACKUP.DAT and
    HA_STRONG_FAILOVER_ONLINE.DAT force this node to become Standby or Active.

    A file may name groups, one per line. An empty file means every group that this node can run. The file is removed
    before it is executed, so it takes effect only once. The result is written to NAME.result in the same directory.
    """
    watch_directory(Path(directory), node, run_with_client, click.echo, once=once)
