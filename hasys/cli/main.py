"""The entry point of ``hasys``."""

import click

from hasys import __version__
from hasys.cli.cluster_context_selection import store_context_option
from hasys.cli.command_table import COMMANDS
from hasys.cli.foreign_command_hints import COMMAND_SUGGESTIONS
from hasys.cli.lazy_group import LazyGroup
from hasys.cli.output_translation import prompt_translated
from hasys.cli.terminal_encoding import prepare_output
from hasys.model.coded_messages import msg

__all__ = ["COMMANDS", "app", "main"]


def _print_version(ctx: click.Context, parameter: click.Parameter, requested: bool) -> None:
    """Print the first line of ``hasys version`` and exit. This is the callback of ``--version``."""
    if requested and not ctx.resilient_parsing:
        click.echo(f"hasys {__version__}")
        ctx.exit()


@click.command(
    cls=LazyGroup,
    table=COMMANDS,
    suggestions=COMMAND_SUGGESTIONS,
    help=msg("help.description", "Keep a service running when its server fails."),
    footer=(
        msg(
            "help.first_steps",
            "First steps: install hasys on both servers. Run 'hasys init' on the first, and the command "
            "that it prints on the second. Then run 'hasys protect' where your application runs. Set up "
            "alerts with 'hasys manager alerts', and backups with 'hasys data backup'.",
        ),
        msg(
            "help.exit_statuses",
            "Exit status: 0 success, 1 refused or failed (one line gives the reason), 2 usage error, 3 no server "
            "reachable, 4 timed out.",
        ),
        msg(
            "help.command_help",
            "For the options and examples of a command, run 'hasys COMMAND --help'. 'hasys help --all' lists the "
            "advanced commands.",
        ),
        msg(
            "help.manual", "To search the manual, run 'hasys help WORDS'. For its contents, run 'hasys help --manual'."
        ),
    ),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.option(
    "--context",
    metavar="FILE",
    type=click.Path(),
    expose_value=False,
    callback=store_context_option,
    is_eager=True,
    help=msg(
        "help.context_option",
        "Client settings file. Default: $HASYS_CONTEXT, then ~/.config/hasys/client.yaml, then (for root) "
        "/etc/hasys/*/client.",
    ),
)
@click.option("--version", is_flag=True, is_eager=True, expose_value=False, callback=_print_version, hidden=True)
def app() -> None:
    """Do nothing, because the subcommands do the work."""


def main() -> None:
    """Run the ``hasys`` command."""
    prepare_output()
    click.termui.visible_prompt_func = prompt_translated
    app(prog_name="hasys", windows_expand_args=False)  # Arguments such as /etc/* and $HOME are meant for a node.
