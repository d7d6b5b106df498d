"""Parse the ``hasys`` commands in a shell command line with click, without running them."""

import io
import re
import shlex
from collections.abc import Iterator
from contextlib import redirect_stdout
from itertools import groupby, takewhile
from unittest import mock

import click

from hasys.cli.main import app

_SEPARATORS = ("|", "||", "&&", ";", "&", "(", ")")


def usage_errors(line: str) -> list[str]:
    """Return an error for each ``hasys`` command in the line that click rejects. Files need not exist."""
    return [f"{line}: {error}" for args in _hasys_arguments(line) if (error := _parse(args))]


def _hasys_arguments(line: str) -> Iterator[list[str]]:
    """Yield the arguments of each ``hasys`` command, also of one that another command runs."""
    if "hasys " not in line:
        return
    lexer = shlex.shlex(re.sub(r" \d>", " >", line), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    for _, tokens in groupby(lexer, lambda token: token in _SEPARATORS):
        words = list(takewhile(lambda token: not re.fullmatch(r"[<>&]+", token), tokens))
        for index, word in enumerate(words):
            if word == "hasys" and (index == 0 or re.fullmatch(r"--|sudo|[A-Z_]+=.*", words[index - 1])):
                yield words[index + 1 :]


def _parse(args: list[str]) -> str:
    def accept(self: click.ParamType[str], value: str, *_: object) -> str:
        return value

    with (
        mock.patch.object(click.Path, "convert", accept),
        mock.patch.object(click.File, "convert", accept),
        mock.patch.object(click.Command, "invoke"),  # click calls this for the callback of every group and command.
        redirect_stdout(io.StringIO()) as output,
    ):
        try:
            app.invoke(app.make_context("hasys", args))
        except click.UsageError as error:
            return error.format_message()
        except click.exceptions.Exit as exit_request:  # --help exits with status 0.
            return output.getvalue() if exit_request.exit_code else ""
        except SystemExit:  # 'hasys check' reports usage errors itself.
            return output.getvalue()
    return ""
