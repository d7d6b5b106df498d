"""What the command line says, in the language of who reads it. What scripts read is never translated."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from typing import IO, Any

import click

from hasys.korean import korean_catalog

_LOCALE_VARIABLES = ("LC_ALL", "LC_MESSAGES", "LANG")
"""The first one that is set says the language."""


def translate(text: str, *, err: bool = False) -> str:
    """The text for who reads standard output, or standard error."""
    return (
        korean_catalog().translate(text) if is_korean_selected(sys.stderr if err else sys.stdout, os.environ) else text
    )


def echo(text: str, *, err: bool = False) -> None:
    """Print a line for people."""
    click.echo(translate(text, err=err), err=err)


def prompt_input(prompt: str) -> str:
    """The answer to a question of click's: the one place where all of them pass. ``Write it [Y/n]: ``."""
    text, suffix = prompt.removesuffix(": "), ": "
    for opener in (" [", " ("):  # what click adds: the answer that is taken, the choices
        if opener in text and translate(text) == text:
            text, _, added = text.rpartition(opener)
            suffix = f"{opener}{added}{suffix}"
    return input(translate(text) + suffix)


def is_korean_selected(stream: IO[Any], environment: Mapping[str, str]) -> bool:
    """``HASYS_LANG`` decides; else the locale, for a terminal alone. Never where Hangul cannot be written."""
    explicit = environment.get("HASYS_LANG")
    language = explicit or next((value for name in _LOCALE_VARIABLES if (value := environment.get(name))), "")
    if not language.lower().startswith("ko") or not (explicit or stream.isatty()):
        return False
    try:
        "한글".encode(getattr(stream, "encoding", None) or "utf-8")
    except (UnicodeEncodeError, LookupError):
        return False
    return True
