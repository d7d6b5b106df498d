"""The command groups that only collect commands from other modules."""

from __future__ import annotations

from pathlib import Path

import click

from hasys.cli.command_table import CLUSTER_COMMANDS, CONFIG_COMMANDS, DATA_COMMANDS, DOCTOR_COMMANDS
from hasys.cli.lazy_group import TableGroup
from hasys.model.coded_messages import msg
from hasys.portable import IS_WINDOWS, needs_linux

config = TableGroup(
    "config",
    table=CONFIG_COMMANDS,
    help=msg("help.config", "Show and change the settings of a group, a node or the cluster."),
)
cluster = TableGroup(
    "cluster",
    table=CLUSTER_COMMANDS,
    help=msg("help.cluster", "Manage the cluster as a whole. For the data of a service, see 'hasys data'."),
)
data = TableGroup(
    "data",
    table=DATA_COMMANDS,
    help=msg(
        "help.data",
        "Back up, restore and check the data of a group. Replication also copies mistakes, so set up backups.",
    ),
)


@click.group(
    cls=TableGroup,
    table=DOCTOR_COMMANDS,
    invoke_without_command=True,
    subcommand_metavar="[GROUP | COMMAND [ARGS]...]",
    help=msg(
        "help.doctor",
        "Without arguments, check this machine for problems and suggest fixes. With GROUP, check whether that group "
        "would fail over now. Neither check changes anything. Problems make the command fail, but warnings do not.",
    ),
)
@click.option(
    "--config",
    "path",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help=msg("help.doctor_config", "The node.yaml to check as well. Default: this machine's, in /etc/hasys."),
)
@click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"]),
    default="table",
    help=msg("help.output_option", "Output format."),
)
@click.pass_context
def doctor(ctx: click.Context, path: Path | None, output: str) -> None:
    """Check this machine, unless a subcommand follows."""
    if ctx.invoked_subcommand is not None:
        if path is not None:
            ctx.fail(msg("cli_doctor.config_alone", "--config applies only to the check of this machine"))
        if output == "json":
            ctx.default_map = {ctx.invoked_subcommand: {"output": output}}
        return
    if IS_WINDOWS:
        raise needs_linux("'hasys doctor'")
    from hasys.cli.commands.doctor import check_machine

    check_machine(path, output)
