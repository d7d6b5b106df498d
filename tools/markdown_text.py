"""Convert plain text from the source, such as help and comments, to Markdown that displays the same characters."""

import re
from collections.abc import Iterable

_CODE = re.compile(r"`[^`]+`|'(hasys [^']+)'|(?<![^\s(])((?:--[a-z]|[^\s`(]*[<*$])[^\s`]*?)(?=[.,;:)]*(?:\s|$))")
"""Matches inline code, a quoted command, an option, or a word with a character that Markdown would interpret."""


def to_markdown(text: str) -> str:
    """Return the text as one line, with commands, options and special characters as inline code."""
    return _CODE.sub(lambda match: f"`{match[1] or match[2]}`" if match.lastindex else match[0], " ".join(text.split()))


def table(header: Iterable[str], rows: Iterable[Iterable[str]]) -> list[str]:
    """Return the lines of a table and a blank line, or no lines if there are no rows."""
    names = list(header)
    body = ["| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in rows]
    return [f"| {' | '.join(names)} |", "|" + "---|" * len(names), *body, ""] if body else []
