"""Suggest corrections for common mistakes in manifests."""

import re
import shlex
from collections.abc import Collection
from difflib import get_close_matches

from hasys.api.schema.yaml_tree import scalar_type
from hasys.model.coded_messages import msg

_SHELL_SYNTAX = re.compile(r"[|&;<>$`*?~()\n]")
"""Matches the characters that only a shell interprets."""
_PLAIN_SCALAR = re.compile(r"[\w./@%+-][\w./@%+:=-]*", re.ASCII)
_FOREIGN_FIELDS = {"namespace": "group", "dependsOn": "after", "requires": "after", "args": "command", "cmd": "command"}
"""Field names from other tools, mapped to their hasys equivalents."""


def suggest_yaml_list(text: str, field: str) -> str:
    """Return a YAML list, such as ``[python3, -m, http.server, "8080"]``, for a value written as one string."""
    if field != "command":
        words = [word for word in re.split(r"[,\s]+", text) if word]
    elif _SHELL_SYNTAX.search(text):
        words = ["sh", "-c", text]
    else:
        try:
            words = shlex.split(text)
        except ValueError:  # unterminated quote
            words = ["sh", "-c", text]
    return f"[{', '.join(map(_quote_item, words))}]"


def _quote_item(word: str) -> str:
    if _PLAIN_SCALAR.fullmatch(word) and scalar_type(word) == "text":
        return word
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'


def did_you_mean_suffix(name: str, known: Collection[str]) -> str:
    """Return a message suffix such as ``; did you mean 'after'?``.

    If no known name is close, list the known names, unless there are too many.
    """
    matches = (
        [_FOREIGN_FIELDS[name]]
        if _FOREIGN_FIELDS.get(name) in known
        else get_close_matches(name[:64], list(known), n=1)
    )
    if matches:
        return msg("manifest.suggestion", "; did you mean {name!r}?", name=matches[0])
    return (
        msg("manifest.known_names", "; valid names are {names}", names=", ".join(sorted(known)))
        if len(known) <= 16
        else ""
    )
