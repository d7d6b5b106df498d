"""The ``hasys postgresql replication`` command."""

import click

from hasys.cli.cluster_connection import DurationParam, run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.postgresql.status import status
from hasys.cli.name_completion import DATABASE
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql.replication import ReplicationChange, change_replication

MODES, REMOTE_CHOICES = pb.PostgreSQLSpec.Replication.keys(), pb.PostgreSQLSpec.RemoteSynchronous.keys()


@click.command()
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--mode", type=click.Choice(MODES, case_sensitive=False),
              help="What a commit waits for: one standby, a majority of the servers, or no standby.")  # fmt: skip
@click.option("--max-lag", type=DurationParam(), metavar="DURATION",
              help="How far an asynchronous standby may be behind and still take over. Default: 10s.")  # fmt: skip
@click.option("--remote-synchronous", type=click.Choice(REMOTE_CHOICES, case_sensitive=False),
              help="Whether commits wait for a remote replica while no other standby is available.")  # fmt: skip
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@timeout_option("60s", "until the new mode is in effect")
@context_option
@click.pass_context
def replication(
    ctx: click.Context,
    name: str,
    mode: str | None,
    max_lag: float | None,
    remote_synchronous: str | None,
    yes: bool,
    timeout: float,
) -> None:
    """Show or change the replication mode.

    The change needs no restart. Only administrators can make it. In asynchronous mode a failover can lose the latest
    commits, but a switchover loses none.
    """
    change = ReplicationChange(mode, max_lag, remote_synchronous)
    if mode == "Asynchronous" and not yes:
        question = msg(
            "cli_postgresql.confirm_asynchronous",
            t"In asynchronous mode, a failover of {name} can lose acknowledged commits. Continue?",
        )
        click.confirm(translate(question, err=True), abort=True, err=True)
    if change != ReplicationChange():
        run_with_client(lambda cluster: change_replication(cluster, name, change, timeout))
    ctx.invoke(status, name=name, output="table")
