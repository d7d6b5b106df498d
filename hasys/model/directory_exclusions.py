"""Decide which entries of a replicated directory are excluded from replication and stay local to each node.

An item of ``exclude`` is either a path or a pattern. A path is relative to the replicated directory. If it names a
directory, that directory exists on every node and only its contents are local. A pattern contains wildcards, and
whatever it matches is local as a whole. As in ``.gitignore``, a pattern without a slash matches at any depth.

The decision is made one name at a time, because the file system never handles whole paths.
"""

import fnmatch
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum
from functools import cached_property
from typing import Final, NamedTuple

RENAME_PREFIX = b".hasys-rename-"
"""The name prefix of a file that is being renamed from an excluded name to a replicated one. No pattern matches it."""
_ANY_DEPTH = "**"


class Excluded(Enum):
    """The part of a directory entry that is not replicated."""

    CONTENTS = "contents"
    ENTIRELY = "entirely"


EXCLUDED_ROOT: Final = Excluded.CONTENTS
"""The state of a directory that is replicated itself, but whose contents are local."""
EXCLUDED: Final = Excluded.ENTIRELY
"""The state of an object that exists only on this node."""

type Exclusion = ExclusionRules | Excluded | None
"""The state of an object. None means that it is replicated together with everything below it."""


class _Rule(NamedTuple):
    """The components of a path or pattern that remain to be matched below some directory."""

    components: tuple[str, ...]
    is_pattern: bool


@dataclass(frozen=True)
class ExclusionRules:
    """The state of a replicated directory below which something may be excluded.

    Two directories with equal states exclude the same relative paths.
    """

    rules: frozenset[_Rule]

    @cached_property
    def _steps(self) -> list[tuple[re.Pattern[str], _Rule]]:
        """Each expression that the next name can match, with the rule that then remains."""
        steps = []
        for rule in self.rules:
            components = rule.components
            if components[0] == _ANY_DEPTH:
                steps.append(("*", rule))
                components = components[1:]
            steps.append((components[0], _Rule(components[1:], rule.is_pattern)))
        return [(re.compile(fnmatch.translate(glob)), rest) for glob, rest in steps]

    def child(self, name: bytes, is_directory: bool) -> Exclusion:
        """Return the state of an entry of this directory."""
        text = os.fsdecode(name)
        matches = [rest for expression, rest in self._steps if expression.match(text)]
        complete = [rule for rule in matches if not rule.components]
        if not is_directory:
            return EXCLUDED if complete and not name.startswith(RENAME_PREFIX) else None
        if complete:
            return EXCLUDED if any(rule.is_pattern for rule in complete) else EXCLUDED_ROOT
        remaining = frozenset(matches)
        return self if remaining == self.rules else ExclusionRules(remaining) if remaining else None


def is_pattern(item: str) -> bool:
    """Return whether an item of ``exclude`` contains a wildcard."""
    return any(character in item for character in "*?[")


def parse_exclusions(items: Iterable[str]) -> Exclusion:
    """Return the state of the root of a replicated directory that has these items in ``exclude``."""
    rules = frozenset(map(_parse_rule, items))
    return ExclusionRules(rules) if rules else None


def _parse_rule(item: str) -> _Rule:
    if not is_pattern(item):
        return _Rule(tuple(item.split("/")), is_pattern=False)
    components: list[str] = []
    for component in item.removeprefix("./").split("/") if "/" in item else (_ANY_DEPTH, item):
        if component != _ANY_DEPTH or components[-1:] != [_ANY_DEPTH]:
            components.append(component)
    if components[-1] == _ANY_DEPTH:
        components[-1] = "*"  # Everything below an excluded directory is excluded with it.
    return _Rule(tuple(components), is_pattern=True)


def child_exclusion(parent: Exclusion, name: bytes, is_directory: bool) -> Exclusion:
    """Return the state of an entry of a directory whose own state is ``parent``."""
    if parent is None:
        return None
    return EXCLUDED if isinstance(parent, Excluded) else parent.child(name, is_directory)


def directory_exclusion(root: Exclusion, relative_path: str) -> Exclusion:
    """Return the state of the directory at a path below the root."""
    for name in relative_path.split("/"):
        if name not in ("", "."):
            root = child_exclusion(root, os.fsencode(name), is_directory=True)
    return root
