"""Generate docs/reference/commands.md from the click commands."""

import inspect
import re
from collections.abc import Iterator

import click

from hasys.cli import witness
from hasys.cli.help_format import examples_of, wrap_example
from hasys.cli.lazy_group import CommandWithForms
from hasys.cli.main import COMMANDS, app
from tools.markdown_text import table, to_markdown


def walk_commands(parent: click.Context | None = None) -> Iterator[click.Context]:
    """Yield a context for every command and subcommand that is not hidden, in the order of the help."""
    parent = parent or click.Context(app, info_name="hasys")
    if isinstance(parent.command, click.Group):
        for name in parent.command.list_commands(parent):
            command = parent.command.get_command(parent, name)
            if command is not None and not command.hidden:
                ctx = click.Context(command, info_name=name, parent=parent)
                yield ctx
                yield from walk_commands(ctx)
    elif isinstance(parent.command, CommandWithForms):
        for flag, form in parent.command.forms.items():
            yield click.Context(form.load(), info_name=f"{parent.info_name} {flag}", parent=parent.parent)


def render_page(notice: str) -> str:
    """Return the page with every command, its options and its examples."""
    lines = [
        "# Commands",
        "",
        notice,
        "This page has the same content as the `--help` of each command. For contexts, exit statuses and output formats,",
        "see [Command line conventions](command-line.md). In the examples, an upper-case word such as `TOKEN` stands for",
        "a value from earlier output.",
        "",
    ]
    for section in dict.fromkeys(entry.section for entry in COMMANDS.values()):
        entries = [(name, entry) for name, entry in COMMANDS.items() if entry.section == section]
        lines += table(
            (section, "Purpose"), ((f"[`{name}`](#hasys-{name})", to_markdown(e.summary)) for name, e in entries)
        )
    for ctx in walk_commands():
        lines += _render_command(ctx)
    lines += ["## The program hasys-witness", "", "Run a witness as one process, without root or a supervisor.", ""]
    return "\n".join([*lines, "```sh", witness.EXAMPLE, "```", ""])


def _render_command(ctx: click.Context) -> Iterator[str]:
    command = ctx.command
    yield from (f"{'##' if ctx.command_path.count(' ') == 1 else '###'} {ctx.command_path}", "")
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        is_literal = paragraph.startswith("\b")
        yield from ("```text", paragraph.lstrip("\b\n"), "```", "") if is_literal else (to_markdown(paragraph), "")
    if isinstance(command, click.Group) and not command.invoke_without_command:
        return
    yield from ("```text", f"Usage: {' '.join([ctx.command_path, *command.collect_usage_pieces(ctx)])}", "```", "")
    options = [option for option in command.params if isinstance(option, click.Option) and not option.hidden]
    yield from table(("Option", "Default", "Description"), (_option_row(option, ctx) for option in options))
    yield from ("```sh", *(line for example in examples_of(ctx) for line in wrap_example(example)), "```", "")


def _option_row(option: click.Option, ctx: click.Context) -> tuple[str, str, str]:
    record = option.get_help_record(ctx)
    assert record is not None
    # Python-Markdown would display the backslash that a table needs before a vertical bar in inline code.
    flags = "` or `".join(re.sub(r"\[([^\[\]]*\|[^\[\]]*)\]$", r"\1", record[0]).split("|"))
    default = option.to_info_dict()["default"]
    if option.required:
        shown = "required"
    elif option.is_flag:
        shown = f"`{option.opts[0]}`" if default is True else ""
    else:
        shown = "" if option.count or callable(default) or default in (None, "", ()) else f"`{default}`"
    return f"`{flags}`", shown, to_markdown(option.help or "")
