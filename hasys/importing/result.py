"""The result of an import: the objects of a manifest, and every setting that could not be translated."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import yaml

from hasys.api.schema.string_formats import check_label as label_fault

MAX_INPUT_CHARS = 256 * 1024
"""The maximum length of a configuration file. The longest real ones are a tenth of this."""


@dataclass
class ImportResult:
    """Collects the output of an import. ``skipped`` has one line, with the reason, for each untranslated setting."""

    objects: list[dict[str, Any]] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    _notes: dict[str, set[int]] = field(default_factory=dict)
    """The numbers of the lines that each note about a difference in behavior refers to."""
    _last_suffixes: dict[tuple[str, str], int] = field(default_factory=dict)
    """For the group and name of each object, the numeric suffix of the last object that requested that name."""

    def add(self, kind: str, name: str, spec: Mapping[str, Any], group: str = "") -> str:
        """Add an object and return its name, which is made unique within the group."""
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
        """Record a setting that is not translated."""
        self.skipped.append(f"{location}: {reason}")

    def note(self, text: str, line: int = 0) -> None:
        """Record a difference in the behavior of a translated setting. ``line`` is 0 if no single line is the cause."""
        self._notes.setdefault(text, set()).update([line] if line else [])

    @property
    def notes(self) -> list[str]:
        """The differences in behavior, each listed once with its line numbers."""
        return [
            f"line {', '.join(map(str, sorted(lines)))}: {text}" if lines else text
            for text, lines in self._notes.items()
        ]

    def render_manifest(self, source: str) -> str:
        """Return the objects as YAML, preceded by comments that list the untranslated settings and the differences."""
        header = [f"# Made by 'hasys import' from {to_comment_text(source)}. Read it before you apply it."]
        if self.skipped:
            header += ["# Not translated:", *(f"#   {to_comment_text(line)}" for line in self.skipped)]
        if self.notes:
            header += ["# Different from now on:", *(f"#   {to_comment_text(line)}" for line in self.notes)]
        body = yaml.safe_dump_all(self.objects, sort_keys=False, default_flow_style=None, width=110)
        return "\n".join(header) + "\n" + (body if self.objects else "")


def to_label(text: str, default: str) -> str:
    """Return a DNS label that resembles ``text``, or ``default`` if nothing of the text remains."""
    label = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")[:60].strip("-")
    return label or default


def to_comment_text(text: str) -> str:
    """Make ``text`` safe for a YAML comment: printable, on one line, and of limited length."""
    return "".join(c if c.isprintable() else "?" for c in text)[:500]


def node_fault(argument: str) -> str:
    """Return the problem with a node argument such as ``n1`` or ``n1=100``, or "" if it is valid."""
    name, equals, priority = argument.partition("=")
    if error := label_fault(name):
        return error
    if equals and not (priority.isdecimal() and len(priority) < 5 and int(priority) <= 1000):
        return f"{argument}: the priority is a number from 0 to 1000"
    return ""


def parse_nodes(arguments: Sequence[str]) -> list[dict[str, Any]]:
    """Convert arguments such as ``n1=100`` and ``n2`` into the nodes of a group.

    A node without a priority gets 50 less than the preceding one.
    """
    nodes, priority = [], 100
    for argument in arguments:
        name, _, explicit = argument.partition("=")
        priority = int(explicit) if explicit else priority
        nodes.append({"name": name, "priority": max(0, priority)})
        priority -= 50
    return nodes
