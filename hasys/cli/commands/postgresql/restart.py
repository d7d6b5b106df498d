"""The ``hasys postgresql restart`` command."""

import click

from hasys.cli.cluster_connection import DurationParam, run_even_alone
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import DATABASE, NODE
from hasys.cli.output_translation import echo, translate
from hasys.model.coded_messages import msg
from hasys.workflows.postgresql.restart import primary_to_restart, restart_pending


@click.command(short_help="Apply pending restarts, one server at a time.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--node", type=NODE, default="", help="Restart this server only.")
@click.option("--force", is_flag=True, help="Restart even if no parameter needs it.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option("--timeout", type=DurationParam(), default="10m", show_default=True, metavar="DURATION",
              help="How long to wait for each server, at most 1h.")  # fmt: skip
@context_option
def restart(name: str, node: str, force: bool, yes: bool, timeout: float) -> None:
    """Restart the servers that have a pending restart, one at a time (administrators only).

    The standbys are restarted first, and the primary then restarts on its own node. If a limit such as max_connections
    was lowered, the standbys follow the primary. The command stops at the first server that does not start. After an
    interruption, run it again.
    """
    if not yes and (primary := run_even_alone(lambda cluster: primary_to_restart(cluster, name, node, force=force))):
        question = msg(
            "cli_postgresql.confirm_restart",
            "A restart of the primary on {node} closes all connections to it. Continue?",
            node=primary,
        )
        click.confirm(translate(question, err=True), abort=True, err=True)
    nodes = run_even_alone(
        lambda cluster: restart_pending(cluster, name, echo, node=node, force=force, timeout=timeout)
    )
    echo(
        msg("cli_postgresql.restarted", "restarted PostgreSQL on {nodes}", nodes=", ".join(sorted(set(nodes))))
        if nodes
        else msg("cli_postgresql.nothing_pending", "no restart is pending; add --force to restart anyway")
    )
