"""The ``hasys node exec NODE -- COMMAND`` command."""

import click

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import parse_duration
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import NODE
from hasys.cli.terminal_encoding import decode_argument
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import TIMEOUT_MARGIN_SECONDS, run_operation


@click.command("run", context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@click.argument("node", type=NODE)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--timeout", default="60s", metavar="DURATION", help="Kill the command after this time. Default: 60s. Maximum: 1h."
)
@click.option("--user", default="", metavar="USER", help="User to run the command as. Default: root.")
@click.option("--reason", default="", metavar="TEXT", callback=decode_argument, help="Reason to record in the history.")
@context_option
def run_command(node: str, command: tuple[str, ...], timeout: str, user: str, reason: str) -> None:
    """Run COMMAND on NODE (administrators only).

    Prints the end of the command's output. Options must come before NODE. Everything after NODE is the command, which
    runs without a shell, as in: hasys node exec n1 -- systemctl restart nginx.

    The history records the user, the command, its exit status and the last 4 KiB of its output. Exit status 1 means
    that the command failed.
    """
    try:
        limit = parse_duration(timeout)
    except ValueError as e:
        raise click.UsageError(concat("--timeout: ", e)) from None
    argv = command[1:] if command[0] == "--" else command
    if not argv:
        raise click.UsageError(msg("cli_run.command_required", "specify a command: hasys node exec NODE -- COMMAND"))
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, node=node, command=argv, user=user, reason=reason)
    spec.timeout.CopyFrom(limit)
    operation = run_with_client(
        lambda cluster: run_operation(cluster, spec, limit.ToNanoseconds() / 1e9 + TIMEOUT_MARGIN_SECONDS)
    )
    click.echo(operation.status.run.output, nl=False)
    if operation.status.state == "Failed":
        raise Refused(
            msg(
                "cli_run.failed",
                "the command failed on {node}: {message}",
                node=node,
                message=get_prose(operation.status, "message"),
            )
        )
