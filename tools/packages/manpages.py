"""Generate man pages and shell completion scripts from the commands and their ``--help`` text."""

import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import click
from click.shell_completion import get_completion_class

from hasys.cli.help_format import examples_of, wrap_example
from hasys.cli.main import COMMANDS, app
from hasys.cli.witness import EXAMPLE, USAGE
from tools.command_reference import walk_commands

_COMPLETION_PATHS = {
    "bash": "bash-completion/completions/hasys",
    "zsh": "zsh/site-functions/_hasys",
    "fish": "fish/vendor_completions.d/hasys.fish",
}


def write(share: Path, version: str, epoch: int) -> None:
    """Write a man page per command and a completion script per shell below ``share``, laid out like ``/usr/share``."""
    shutil.rmtree(share, ignore_errors=True)
    for name, text in _render_pages().items():
        date = time.strftime("%Y-%m-%d", time.gmtime(epoch))
        path = share / "man/man1" / f"{name}.1"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f'.TH {name.upper()} 1 "{date}" "hasys {version}" "hasys"\n{text}', "utf-8")
    for shell, relative_path in _COMPLETION_PATHS.items():
        completion_class = get_completion_class(shell)
        assert completion_class is not None
        path = share / relative_path
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(completion_class(app, {}, "hasys", "_HASYS_COMPLETE").source().lstrip() + "\n", "utf-8")


def _render_pages() -> dict[str, str]:
    root = click.Context(app, info_name="hasys")
    rows = "".join(
        f".TP\n\\fBhasys\\-{_escape(name)}\\fR(1)\n{_escape(lazy.summary)}\n" for name, lazy in COMMANDS.items()
    )
    summary = "keeps a service running when its server dies"
    pages = {
        "hasys": _render_page("hasys", summary, app, root) + f".SH COMMANDS\n{rows}" + _render_footer("hasys\\-witness")
    }
    for name, lazy in COMMANDS.items():
        command = lazy.load()
        context = click.Context(command, info_name=name, parent=root)
        pages[f"hasys-{name}"] = _render_page(f"hasys-{name}", lazy.summary, command, context) + _render_footer("hasys")
    usage = USAGE.removeprefix("usage: ")
    witness = ".SH NAME\nhasys\\-witness \\- the witness of a cluster as one process\n"
    witness += f".SH SYNOPSIS\n{_escape(usage)}\n.SH DESCRIPTION\n"
    witness += "It votes and runs nothing. No root, no supervisor: systemd starts it again.\n"
    witness += f".SH EXAMPLE\n{_escape(EXAMPLE)}\n"
    subcommand_page = pages["hasys-witness"]  # documents 'hasys witness run', the supervised form
    pages["hasys-witness"] = witness + subcommand_page[subcommand_page.index(".SH DESCRIPTION") :].replace(
        ".SH DESCRIPTION", ".SH THE SAME WITH A SUPERVISOR", 1
    )
    return pages


def _render_page(title: str, summary: str, command: click.Command, context: click.Context) -> str:
    usage = " ".join(command.collect_usage_pieces(context))
    return (
        f".SH NAME\n{_escape(title)} \\- {_escape(summary.rstrip('.'))}\n.SH SYNOPSIS\n"
        f"\\fB{_escape(context.command_path)}\\fR {_escape(usage)}\n.SH DESCRIPTION\n{_render_help(command.help or '')}"
        + _render_options(command, context)
        + _render_examples(context, ".SH EXAMPLES")
        + "".join(_render_subcommands(command, context))
    )


def _render_subcommands(command: click.Command, context: click.Context) -> Iterator[str]:
    for subcontext in () if command is app else walk_commands(context):
        subcommand = subcontext.command
        usage = " ".join(subcommand.collect_usage_pieces(subcontext))
        yield f".SH {_escape(subcontext.command_path.upper())}\n\\fB{_escape(subcontext.command_path)}\\fR {_escape(usage)}\n.PP\n"
        yield _render_help(subcommand.help or "") + _render_options(subcommand, subcontext, ".SS Options")
        yield _render_examples(subcontext, ".SS Examples")


def _render_options(command: click.Command, context: click.Context, title: str = ".SH OPTIONS") -> str:
    records = [record for parameter in command.get_params(context) if (record := parameter.get_help_record(context))]
    rows = [f".TP\n\\fB{_escape(flags)}\\fR\n{_escape(description)}\n" for flags, description in records]
    return f"{title}\n{''.join(rows)}" if rows else ""


def _render_examples(context: click.Context, title: str) -> str:
    """Return the examples of a command. A group has none, because its page has those of its subcommands."""
    if isinstance(context.command, click.Group):
        return ""
    lines = [f"{_escape(line)}\n" for example in examples_of(context) for line in wrap_example(example)]
    return f"{title}\n.nf\n{''.join(lines)}.fi\n"


def _render_footer(see_also: str) -> str:
    return (
        ".SH EXIT STATUS\n0 done, 1 refused or failed (one line says why), 2 wrong usage, 3 no server reached, "
        f"4 timed out.\n.SH SEE ALSO\n\\fB{see_also}\\fR(1); the manual: \\fBhasys help \\-\\-manual\\fR\n"
    )


def _render_help(text: str) -> str:
    """Convert help text to roff. A paragraph that starts with click's no-rewrap marker keeps its line breaks."""
    paragraphs = []
    for paragraph in re.split(r"\n\s*\n", text.strip()):
        lines = [line.strip() for line in paragraph.splitlines()]
        if lines[0] == "\b":
            paragraphs.append(".nf\n" + "\n".join(map(_escape, lines[1:])) + "\n.fi\n")
        else:
            paragraphs.append(_escape(" ".join(lines)) + "\n")
    return ".PP\n".join(paragraphs)


def _escape(text: str) -> str:
    """Escape ``text`` so that roff prints it literally, whatever it starts with or contains."""
    escaped = text.replace("\\", "\\e").replace("-", "\\-").replace("\b", "").replace("\n", " ")
    return f"\\&{escaped}" if escaped[:1] in (".", "'") else escaped
