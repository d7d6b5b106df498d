"""The command groups that only collect commands from other modules."""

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


class _Doctor(TableGroup):
    """A group in which any word that is not a subcommand is the name of a group to check."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        has_second_name = len(args) > 1 and not args[1].startswith("-")  # The first is a mistyped subcommand.
        if args[0] in self.table or args[0].startswith("-") or has_second_name:
            return super().resolve_command(ctx, args)
        if IS_WINDOWS:
            raise needs_linux("'hasys doctor'")
        from hasys.cli.commands.doctor_group import check_group

        return "", check_group, args

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[click.shell_completion.CompletionItem]:
        from hasys.cli.name_completion import GROUP

        return [*super().shell_complete(ctx, incomplete), *GROUP.shell_complete(ctx, self.params[0], incomplete)]


@click.group(
    cls=_Doctor,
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
            if ctx.invoked_subcommand == "support":
                raise click.NoSuchOption("--output", ctx=ctx)
            ctx.default_map = {ctx.invoked_subcommand: {"output": output}}
        return
    if IS_WINDOWS:
        raise needs_linux("'hasys doctor'")
    from hasys.cli.commands.doctor import check_machine

    check_machine(path, output)
