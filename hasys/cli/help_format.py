"""The layout of ``--help``: the examples of each command, and translated paragraphs and tables."""

from __future__ import annotations

import re
from collections.abc import Iterable

import click

from hasys.cli.examples import EXAMPLES
from hasys.cli.output.markdown import wrap_text
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.model.former_names import current_spelling

_EXAMPLE_WIDTH = 76
"""The width of an example that, with its indentation and a backslash, fits a terminal of 80 columns."""


class _ContextWithExamples(click.Context):
    """A click context whose help ends with the examples of its command."""

    def get_help(self) -> str:
        lines = [f"  {line}" for example in examples_of(self) for line in wrap_example(example)]
        heading = translate(msg("help.examples", "Examples"))
        return "\n".join([super().get_help(), *([f"\n{heading}:", *lines] if lines else [])])


def add_examples_to_help(command: click.Command) -> None:
    """Make the help of a command and of all its subcommands show their examples."""
    command.context_class = _ContextWithExamples
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            add_examples_to_help(subcommand)


def examples_of(ctx: click.Context) -> list[str]:
    """Return the examples of a command or, for a group, the first example of each subcommand."""
    path, group = "", ctx.command
    while ctx.parent is not None:
        path, ctx = f"{ctx.info_name} {path}", ctx.parent
    path = current_spelling(path.strip())
    if not isinstance(group, click.Group):
        return EXAMPLES.get(path) or EXAMPLES.get(path.partition(" --")[0], [])
    examples = list(EXAMPLES.get(path, ()))
    table = getattr(group, "visible_commands", None)
    for name in table or group.list_commands(ctx):
        examples += [lines[0] for key, lines in EXAMPLES.items() if f"{key} ".startswith(f"{path} {name} ")][:1]
    return examples


def wrap_example(example: str) -> list[str]:
    """Split a long command line before an option or a redirection, with the shell's continuation marks."""
    first, *parts = re.split(r" (?=--\w|> )", example)
    lines = [first]
    for part in parts:
        if len(lines[-1]) + 1 + len(part) <= _EXAMPLE_WIDTH:
            lines[-1] += f" {part}"
        else:
            lines[-1] += " \\"
            lines.append(f"    {part}")
    return lines


def write_paragraph(formatter: click.HelpFormatter, text: str) -> None:
    """Write a translated paragraph. Unlike click's own methods, this counts two columns for each Hangul syllable."""
    formatter.write_paragraph()
    formatter.write("".join(f"{line}\n" for line in wrap_text(translate(text), formatter.width)))


def write_rows(formatter: click.HelpFormatter, heading: str, rows: Iterable[tuple[str, str]], name_width: int) -> None:
    """Write a section of names and their translated descriptions."""
    with formatter.section(translate(heading)):
        for name, description in rows:
            prefix = f"  {name:<{name_width}}  "
            lines = wrap_text(translate(description), formatter.width - len(prefix))
            formatter.write(prefix + f"\n{' ' * len(prefix)}".join(lines) + "\n")
