"""The layout of ``--help``: the examples of each command, and translated paragraphs and tables."""

import os
import re
import sys
from collections.abc import Iterable

import click

from hasys.cli.examples import EXAMPLES
from hasys.cli.output.markdown import wrap_text
from hasys.cli.output_translation import is_korean_selected, translate
from hasys.model.coded_messages import msg
from hasys.util.i18n import korean_catalog

_EXAMPLE_WIDTH = 76
"""The width of an example that, with its indentation and a backslash, fits a terminal of 80 columns."""


class _ContextWithExamples(click.Context):
    """A click context whose help is translated, and ends with the examples of its command."""

    def get_help(self) -> str:
        lines = [f"  {line}" for example in examples_of(self) for line in wrap_example(example)]
        heading = translate(msg("help.examples", "Examples"))
        parts = [self._format_in_korean() or super().get_help(), *([f"\n{heading}:", *lines] if lines else [])]
        return "\n".join(parts)

    def _format_in_korean(self) -> str:
        """Return the help in Korean, or "" if another language is selected or the command has no translation."""
        paragraphs = paragraphs_of(self.command)
        if not is_korean_selected(sys.stdout, os.environ):
            return ""
        korean = korean_catalog().translate_label
        if korean(paragraphs[0]) == paragraphs[0]:
            return ""
        formatter = self.make_formatter()
        self.command.format_usage(self, formatter)
        for paragraph in paragraphs:
            formatter.write("\n" + "".join(f"  {line}\n" for line in wrap_text(korean(paragraph), formatter.width - 2)))
        with formatter.section(translate(msg("help.options", "Options"))):
            for option in self.command.get_params(self):
                if isinstance(option, click.Option) and (record := option.get_help_record(self)):
                    text = korean(option.help or "") + record[1].removeprefix(option.help or "")
                    formatter.write(f"  {record[0]}\n")
                    formatter.write("".join(f"      {line}\n" for line in wrap_text(text, formatter.width - 6)))
        if summaries := summaries_of(self):
            rows = [(name, korean(summary)) for name, summary in summaries.items()]
            write_rows(formatter, msg("help_section.commands", "Commands"), rows, max(map(len, summaries)))
        return formatter.getvalue().rstrip("\n")


def paragraphs_of(command: click.Command) -> list[str]:
    """Return the paragraphs of a command's help, each on one line, as they appear among the catalog's labels."""
    return [" ".join(paragraph.replace("\b", "").split()) for paragraph in (command.help or "").split("\n\n")]


def summaries_of(ctx: click.Context) -> dict[str, str]:
    """Return the first sentence of the help of each visible subcommand."""
    if not isinstance(group := ctx.command, click.Group):
        return {}
    commands = {name: group.get_command(ctx, name) for name in group.list_commands(ctx)}
    return {name: each.get_short_help_str(limit=120) for name, each in commands.items() if each and not each.hidden}


def _path_of(ctx: click.Context) -> str:
    return f"{_path_of(ctx.parent)} {ctx.info_name}".strip() if ctx.parent else ""


def add_examples_to_help(command: click.Command) -> None:
    """Make the help of a command and of all its subcommands show their examples."""
    command.context_class = _ContextWithExamples
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            add_examples_to_help(subcommand)


def examples_of(ctx: click.Context) -> list[str]:
    """Return the examples of a command or, for a group, the first example of each subcommand."""
    path, group = _path_of(ctx), ctx.command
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
