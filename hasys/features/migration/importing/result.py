"""The result of an import: the objects of a manifest, and every setting that could not be translated."""

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

import yaml

from hasys.api.schema.string_formats import check_label as label_fault
from hasys.api.schema.yaml_tree import scalar_type
from hasys.model.coded_messages import concat, msg, transform_keeping_codes
from hasys.model.errors import Refused

MAX_INPUT_CHARS = 256 * 1024
"""The maximum length of a configuration file. The longest real ones are a tenth of this."""


class Topic(Enum):
    """The subjects of the notes that an adoption replaces with what it finds on the nodes."""

    PREPARATION = auto()
    """What to do by hand before the manifest is applied."""
    QUORUM = auto()
    PREFIX_LENGTH = auto()
    WEIGHTS = auto()


class _PlainDumper(yaml.SafeDumper):
    """A dumper that repeats a value that several objects share, because a manifest cannot have aliases."""

    def ignore_aliases(self, data: object) -> bool:
        return True


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    """Quote text such as ``1e9``, which PyYAML leaves plain but which a manifest reads as a number."""
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=None if scalar_type(text) == "text" else "'")


_PlainDumper.add_representer(str, _represent_text)


@dataclass
class ImportResult:
    """Collects the output of an import. ``skipped`` has one line, with the reason, for each untranslated setting."""

    objects: list[dict[str, Any]] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    lacks_address: bool = False
    """Whether the file has a virtual address that is not translated."""
    commands: list[str] = field(default_factory=list)
    """The commands for the settings of the cluster and its nodes, which a group's manifest cannot hold."""
    unneeded: list[str] = field(default_factory=list)
    """One line, with the reason, for each setting whose purpose hasys serves without a setting."""
    _topics: dict[str, Topic] = field(default_factory=dict, init=False)
    _notes: dict[str, set[int]] = field(default_factory=dict)
    """The numbers of the lines that each note about a difference in behavior refers to."""
    _last_suffixes: dict[tuple[str, str], int] = field(default_factory=dict)
    """For the group and name of each object, the numeric suffix of the last object that requested that name."""

    def add_object(self, kind: str, name: str, spec: Mapping[str, Any], group: str = "") -> str:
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

    def add_settings(self, target: str, settings: Mapping[str, object]) -> None:
        """Add the command that changes settings of a node, or of the target ``cluster``."""
        assignments = (f"{key}={shlex.quote(str(value))}" for key, value in settings.items())
        self.commands.append(" ".join(("hasys", "config", "set", target, *assignments)))

    @property
    def advice(self) -> list[str]:
        """A message for each of ``commands``."""
        return [
            msg("importer.run_command", "to convert further settings, run: {command}", command=line)
            for line in self.commands
        ]

    def record_unneeded(self, location: str, reason: str) -> None:
        """Record a setting that needs no translation."""
        self.unneeded.append(concat(location, ": ", reason))

    def record_untranslated(self, location: str, reason: str) -> None:
        """Record a setting that is not translated."""
        self.skipped.append(concat(location, ": ", reason))

    def record_behavior_difference(self, text: str, line: int = 0, topic: Topic | None = None) -> None:
        """Record a difference in the behavior of a translated setting. ``line`` is 0 if no single line is the cause."""
        self._notes.setdefault(text, set()).update([line] if line else [])
        if topic is not None:
            self._topics[text] = topic

    def discard_notes(self, *topics: Topic) -> None:
        """Remove the differences in behavior that were recorded with these topics."""
        self._notes = {text: lines for text, lines in self._notes.items() if self._topics.get(text) not in topics}

    @property
    def notes(self) -> list[str]:
        """The differences in behavior, each listed once with its line numbers."""
        return [
            msg(
                "importer.message_at_line",
                "line {line}: {message}",
                line=", ".join(map(str, sorted(lines))),
                message=text,
            )
            if lines
            else text
            for text, lines in self._notes.items()
        ]

    def render_manifest(self, source: str) -> str:
        """Return the objects as YAML, preceded by comments that list the untranslated settings and the differences."""
        header = [
            f"# Generated by 'hasys config import' from {to_comment_text(source)}. Review it before you apply it."
        ]
        if self.commands:
            header += ["# Also run these commands:", *(f"#   {to_comment_text(line)}" for line in self.commands)]
        if self.skipped:
            header += ["# Not translated:", *(f"#   {to_comment_text(line)}" for line in self.skipped)]
        if self.notes:
            header += ["# Differences in behavior:", *(f"#   {to_comment_text(line)}" for line in self.notes)]
        if self.unneeded:
            header += ["# Not needed:", *(f"#   {to_comment_text(line)}" for line in self.unneeded)]
        return "\n".join(header) + "\n" + self.render_objects()

    def render_objects(self) -> str:
        """Return the objects as YAML. They must not contain messages, because the dumper rejects a coded string."""
        body = yaml.dump_all(self.objects, Dumper=_PlainDumper, sort_keys=False, default_flow_style=None, width=110)
        return body if self.objects else ""


def too_large_error(limit: int) -> Refused:
    """Return the error for an input of more than ``limit`` bytes."""
    return Refused(
        msg(
            "importer.too_large",
            "larger than {limit} MiB; import only the configuration, without logs or status",
            limit=limit >> 20,
        )
    )


def too_many_entries_error(limit: int) -> Refused:
    """Return the error for an input that has more entries than any real configuration."""
    return Refused(
        msg(
            "importer.too_many_entries",
            t"the file has more than {limit} entries; import only the configuration, without logs or status",
        )
    )


def to_dns_label(text: str, default: str) -> str:
    """Return a DNS label that resembles ``text``, or ``default`` if nothing of the text remains."""
    label = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")[:60].strip("-")
    return label or default


def to_comment_text(text: str) -> str:
    """Make ``text`` safe for a YAML comment: printable, on one line, and of limited length."""
    return transform_keeping_codes(text, lambda piece: "".join(c if c.isprintable() else "?" for c in piece))[:500]


def node_argument_error(argument: str) -> str:
    """Return the problem with a node argument such as ``n1`` or ``n1=100``, or "" if it is valid."""
    name, equals, priority = argument.partition("=")
    if error := label_fault(name):
        return error
    if equals and not (priority.isdecimal() and len(priority) < 5 and int(priority) <= 1000):
        return msg("importer.invalid_priority", t"{argument}: the priority must be a number from 0 to 1000")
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
