"""What to write instead: how a manifest would say what its author most likely meant. Pure."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection
from difflib import get_close_matches

from hasys.api.schema.yamltree import scalar_type

_SHELL_SYNTAX = re.compile(r"[|&;<>$`*?~()\n]")
"""What only a shell understands."""
_PLAIN_SCALAR = re.compile(r"[\w./@%+-][\w./@%+:=-]*", re.ASCII)
_FOREIGN_FIELDS = {"namespace": "group", "dependsOn": "after", "requires": "after", "args": "command", "cmd": "command"}
"""Fields of other programs, and ours."""


def suggest_list(text: str, field: str) -> str:
    """``[python3, -m, http.server, "8080"]`` for what was written as one text."""
    if field != "command":
        words = [word for word in re.split(r"[,\s]+", text) if word]
    elif _SHELL_SYNTAX.search(text):
        words = ["sh", "-c", text]
    else:
        try:
            words = shlex.split(text)
        except ValueError:  # a quote without its end
            words = ["sh", "-c", text]
    return f"[{', '.join(map(_quote_item, words))}]"


def _quote_item(word: str) -> str:
    if _PLAIN_SCALAR.fullmatch(word) and scalar_type(word) == "text":
        return word
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'


def suggest_name(name: str, known: Collection[str]) -> str:
    """``; did you mean 'after'?`` or, without anything close, the list of what is known."""
    matches = (
        [_FOREIGN_FIELDS[name]]
        if _FOREIGN_FIELDS.get(name) in known
        else get_close_matches(name[:64], list(known), n=1)
    )
    if matches:
        return f"; did you mean {matches[0]!r}?"
    return f"; known are {', '.join(sorted(known))}" if len(known) <= 16 else ""
