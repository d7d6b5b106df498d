"""What an import makes: objects of a manifest, and every setting that it could not carry over."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import yaml

from hasys.api.schema.formats import check_label as label_fault

MAX_INPUT_CHARS = 256 * 1024
"""Characters of a settings file; the longest real ones have a tenth of it."""


@dataclass
class ImportResult:
    """Collected while reading. ``skipped`` has one line per setting that was not translated, with the reason."""

    objects: list[dict[str, Any]] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    _notes: dict[str, set[int]] = field(default_factory=dict)
    """What works differently -> the lines of the file that say so."""
    _last_suffixes: dict[tuple[str, str], int] = field(default_factory=dict)
    """(group, name) of every object -> the number of the last one that wanted the same name."""

    def add(self, kind: str, name: str, spec: Mapping[str, Any], group: str = "") -> str:
        """One object; its name is made unique in the group. Returns the name."""
        unique, suffix = name, self._last_suffixes.get((group, name), 1)
        while (group, unique) in self._last_suffixes:
            suffix += 1
            unique = f"{name[:58]}-{suffix}"
        self._last_suffixes[group, name] = suffix
        self._last_suffixes.setdefault((group, unique), 1)
        metadata = {"name": unique, **({"group": group} if group else {})}
        self.objects.append({"apiVersion": "hasys/v1", "kind": kind, "metadata": metadata, "spec": dict(spec)})
        return unique

    def skip(self, location: str, reason: str) -> None:
        """A setting that is not carried over."""
        self.skipped.append(f"{location}: {reason}")

    def note(self, text: str, line: int = 0) -> None:
        """A setting that is carried over, and what is different. 0: no single line says it."""
        self._notes.setdefault(text, set()).update([line] if line else [])

    @property
    def notes(self) -> list[str]:
        """What works differently from now on: each thing once, with its lines."""
        return [
            f"line {', '.join(map(str, sorted(lines)))}: {text}" if lines else text
            for text, lines in self._notes.items()
        ]

    def render_manifest(self, source: str) -> str:
        """The objects as YAML, with what was left out, and what is different, as a comment on top."""
        header = [f"# Made by 'hasys import' from {to_comment_text(source)}. Read it before you apply it."]
        if self.skipped:
            header += ["# Not translated:", *(f"#   {to_comment_text(line)}" for line in self.skipped)]
        if self.notes:
            header += ["# Different from now on:", *(f"#   {to_comment_text(line)}" for line in self.notes)]
        body = yaml.safe_dump_all(self.objects, sort_keys=False, default_flow_style=None, width=110)
        return "\n".join(header) + "\n" + (body if self.objects else "")


def to_label(text: str, default: str) -> str:
    """A DNS label that resembles the text."""
    label = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")[:60].strip("-")
    return label or default


def to_comment_text(text: str) -> str:
    """Printable, on one line, bounded: it stands in a comment."""
    return "".join(c if c.isprintable() else "?" for c in text)[:500]


def node_fault(argument: str) -> str:
    """What is wrong with ``n1`` or ``n1=100``; empty: nothing."""
    name, equals, priority = argument.partition("=")
    if error := label_fault(name):
        return error
    if equals and not (priority.isdecimal() and len(priority) < 5 and int(priority) <= 1000):
        return f"{argument}: the priority is a number from 0 to 1000"
    return ""


def parse_nodes(arguments: Sequence[str]) -> list[dict[str, Any]]:
    """``n1=100`` and ``n2`` as the nodes of a group; without a priority, each has 50 less than the one before."""
    nodes, priority = [], 100
    for argument in arguments:
        name, _, explicit = argument.partition("=")
        priority = int(explicit) if explicit else priority
        nodes.append({"name": name, "priority": max(0, priority)})
        priority -= 50
    return nodes
