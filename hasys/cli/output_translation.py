"""Translation of command-line output into the user's language. Output for scripts is never translated."""

import os
import re
import sys
from collections.abc import Mapping
from typing import IO, Any

import click

from hasys.model.terms import standard_term
from hasys.portable.host import user_language
from hasys.util.i18n import korean_catalog

_LOCALE_VARIABLES = ("LC_ALL", "LC_MESSAGES", "LANG")
"""The first of these variables that is set determines the language."""
_KOREAN_LOCALE = re.compile(r"(?:ko|kor|korean)(?![a-z])", re.IGNORECASE)
"""Matches the language of a Korean locale, but not another one that begins alike, such as Konkani in ``kok_IN``."""


def translate(text: str, *, err: bool = False) -> str:
    """Return ``text`` in the language that is selected for standard output, or for standard error if ``err`` is set."""
    if is_korean_selected(sys.stderr if err else sys.stdout, os.environ):
        return korean_catalog().translate(text)
    return standard_term(text)


def echo(text: str, *, err: bool = False) -> None:
    """Translate and print a line that is meant for users."""
    click.echo(translate(text, err=err), err=err)


def warn(text: str) -> None:
    """Translate a line and print it to standard error."""
    echo(text, err=True)


def prompt_translated(prompt: str) -> str:
    """Show a translated click prompt, such as ``Write it [Y/n]: ``, and return the user's input.

    This function replaces click's own input function, so every visible prompt passes through it. click formats the
    prompt as a plain string, so it is recognized by its text unless the caller has translated it already.
    """
    text, suffix = prompt.removesuffix(": "), ": "
    for opener in (" [", " ("):  # click appends the default value and the choices.
        if opener in text and translate(text) == text:
            text, _, added = text.rpartition(opener)
            suffix = f"{opener}{added}{suffix}"
    return input(translate(text) + suffix)


def is_korean_selected(stream: IO[Any], environment: Mapping[str, str]) -> bool:
    """Return whether output to ``stream`` should be in Korean.

    ``HASYS_LANG`` takes precedence. Otherwise the locale decides, but only for a terminal. Korean is never selected if
    the stream's encoding cannot represent Hangul.
    """
    explicit = environment.get("HASYS_LANG")
    language = explicit or next(
        (value for name in _LOCALE_VARIABLES if (value := environment.get(name))), user_language()
    )
    if not _KOREAN_LOCALE.match(language) or not (explicit or stream.isatty()):
        return False
    try:
        "한글".encode(getattr(stream, "encoding", None) or "utf-8")
    except UnicodeEncodeError, LookupError:
        return False
    return True
