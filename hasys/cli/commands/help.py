"""The ``hasys help`` command, which leads to the help of a command or to the manual."""

from collections.abc import Sequence

import click

from hasys.cli.command_table import COMMANDS, SUBCOMMANDS
from hasys.cli.commands.docs import list_pages, print_page, resolve_page
from hasys.cli.help_format import write_rows
from hasys.cli.lazy_group import ADVANCED, PROCESSES, CommandWithForms
from hasys.cli.output_translation import warn
from hasys.model.coded_messages import msg


def _complete_word(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    if ctx.params.get("manual"):
        return [name for name in list_pages() if name.startswith(incomplete)]
    found = _find_command(ctx.find_root(), ctx.params.get("words") or ())
    return [item.value for item in found.command.shell_complete(found, incomplete)] if found else []


@click.command("help", context_settings={"ignore_unknown_options": True})
@click.argument("words", metavar="[COMMAND | PAGE | WORDS...]", nargs=-1, shell_complete=_complete_word)
@click.option("--all", "show_all", is_flag=True, help="Also list the advanced commands.")
@click.option("--manual", is_flag=True, help="Print the manual's contents, or a PAGE that is named like a command.")
@click.option("--list", "listed", is_flag=True, help="List the names of all pages and examples.")
@click.pass_context
def help_(ctx: click.Context, words: Sequence[str], show_all: bool, manual: bool, listed: bool) -> None:
    """Explain a command, print a page of the manual, or search the manual.

    The manual is installed with hasys, in English and in Korean, and needs no network.
    """
    root, query = ctx.find_root(), " ".join(words)
    if show_all and not words:
        click.echo(f"{root.get_help()}\n\n{_format_other_commands(root)}", nl=False)
    elif not (manual or listed) and (command := _find_command(root, words)):
        click.echo(command.get_help())
        if len(words) == 1 and resolve_page(query):
            warn("\n" + msg("help.page_too", "The manual has more: 'hasys help --manual {page}'", page=query))
    elif listed:
        click.echo("\n".join(list_pages()))
    else:
        print_page(query if words else "README")


def _find_command(ctx: click.Context, words: Sequence[str]) -> click.Context | None:
    """Return the context of the command that the words name, or None if they only begin like a command."""
    for word in words:
        parent = ctx.command
        if isinstance(parent, CommandWithForms) and word in parent.forms:
            form = parent.forms[word].load()
            return form.context_class(form, ctx.parent, f"{ctx.info_name} {word}")
        if word.startswith("-") and ctx.parent is not None:
            break
        command = parent.get_command(ctx, word) if isinstance(parent, click.Group) else None
        if command is None:
            return None
        ctx = command.context_class(command, ctx, word)
    return ctx


def _format_other_commands(root: click.Context) -> str:
    entries = COMMANDS | {
        f"{group} {name}": entry for group, table in SUBCOMMANDS.items() for name, entry in table.items()
    }

    def rows_of(section: str) -> dict[str, str]:
        return {name: entry.summary for name, entry in entries.items() if entry.section == section}

    formatter = root.make_formatter()
    for section in (ADVANCED, PROCESSES):
        rows = rows_of(section)
        write_rows(formatter, section, rows.items(), max(map(len, rows)))
    return formatter.getvalue()
