"""Parse YAML into a small tree with line numbers.

The parser's cost is bounded: it rejects aliases and tags, limits depth and size, and does not recurse.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

import yaml

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class

MAX_DEPTH = 24
"""The maximum nesting depth, which exceeds that of any hasys object."""
MAX_NODES = 200_000
"""The maximum number of values in one input."""
MAX_CHARS = 4 * 1024 * 1024
"""The maximum length of one input."""

_NUMBER = re.compile(r"[-+]?(\d[\d_]*(\.\d*)?|\.\d+)([eE][-+]?\d+)?|0x[0-9a-fA-F]+|0o[0-7]+", re.ASCII)
_NULLS = ("", "~", "null", "Null", "NULL")
_BOOLEANS = ("true", "True", "TRUE", "false", "False", "FALSE")

_INVISIBLE_CHARS = {
    "\u00a0": msg("yaml.no_break_space", "a no-break space"),
    "\u3000": msg("yaml.full_width_space", "a full-width space"),
    "\t": msg("yaml.tab", "a tab"),
}
"""Characters that look like spaces but that YAML does not treat as spaces."""

_MISPLACED_SPACE = re.compile(r"\A(?:-|[\w./-]+:)?([\u00a0\u3000])|([\u00a0\u3000])\Z")
"""Matches such a character where the author meant a separator: around a scalar, or after ``key:`` or ``-``."""

_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_TEXT_TAG = "tag:yaml.org,2002:str"


def scalar_type(text: str) -> str:
    """Classify an unquoted scalar as ``nothing`` (null), ``truth`` (a boolean), ``number`` or ``text``.

    The rule is stricter than both YAML 1.1 and 1.2: anything that either might read as a number is not text.
    """
    if text in _NULLS:
        return "nothing"
    if text in _BOOLEANS:
        return "truth"
    return "number" if _NUMBER.fullmatch(text) else "text"


class YamlSyntaxError(Exception):
    """The input is not in the supported subset of YAML. ``line`` counts from 1."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line
        self.message = message


@value_class
class Scalar:
    """A scalar value. ``plain`` means unquoted, so that ``5`` is a number and ``true`` is a boolean."""

    line: int
    text: str
    plain: bool


@value_class
class YamlMapping:
    """A mapping, in source order. Keys that occur again are listed in ``duplicates``."""

    line: int
    entries: dict[str, YamlValue] = field(default_factory=dict)
    lines: dict[str, int] = field(default_factory=dict)
    """The line of each key."""
    duplicates: list[tuple[str, int]] = field(default_factory=list)


@value_class
class YamlList:
    """A sequence of values."""

    line: int
    items: list[YamlValue] = field(default_factory=list)


type YamlValue = Scalar | YamlMapping | YamlList


@dataclass(slots=True)
class _OpenCollection:
    """A list or mapping that is being parsed. ``key`` is the mapping key whose value comes next."""

    node: YamlMapping | YamlList
    key: Scalar | None = None


def parse(text: str) -> Iterator[YamlValue]:
    """Yield the documents in the text. Raise :class:`YamlSyntaxError` at the first error."""
    if len(text) > MAX_CHARS:
        raise YamlSyntaxError(
            1, msg("yaml.too_large", "the input is larger than {maximum} MiB: split it", maximum=MAX_CHARS >> 20)
        )
    try:
        yield from _parse_documents(text)
    except yaml.YAMLError as e:
        mark = getattr(e, "problem_mark", None) or getattr(e, "context_mark", None)
        problem = getattr(e, "problem", None) or getattr(e, "reason", None) or str(e).partition("\n")[0]
        line = mark.line if mark else 0
        raise YamlSyntaxError(
            line + 1,
            msg("yaml.invalid", "invalid YAML: {output}{hint}", output=problem, hint=stray_character_hint(text, line)),
        ) from None
    except UnicodeError:
        raise YamlSyntaxError(
            1, msg("yaml.invalid_unicode", "invalid YAML: the input contains invalid Unicode characters")
        ) from None


def stray_character_hint(text: str, line: int) -> str:
    """Return a hint about a Markdown fence or an invisible character in the faulty or preceding line, or ""."""
    nearby_lines = text.split("\n", line + 1)[max(0, line - 1) : line + 1]
    if nearby_lines and nearby_lines[-1].startswith("```"):
        return msg("yaml.markdown_fence", "; remove the line with ```")
    description = next(
        (name for nearby in reversed(nearby_lines) for char, name in _INVISIBLE_CHARS.items() if char in nearby), ""
    )
    return (
        msg("yaml.invisible_character", t"; the text contains {description}: use plain spaces instead")
        if description
        else ""
    )


def find_misplaced_spaces(document: YamlValue) -> Iterator[tuple[int, str]]:
    """Yield the line and a message for each key or unquoted value with an invisible character in place of a space.

    YAML reads such a character as part of the text, so the document parses, but not as its author sees it.
    """
    pending = [document]
    while pending:
        value = pending.pop()
        if isinstance(value, YamlMapping):
            pending += [Scalar(line, key, plain=True) for key, line in value.lines.items()]
            pending += value.entries.values()
        elif isinstance(value, YamlList):
            pending += value.items
        elif value.plain and (match := _MISPLACED_SPACE.search(value.text)):
            message = msg(
                "yaml.misplaced_space",
                "this line contains {description}, which YAML reads as text: replace it with a plain space",
                description=_INVISIBLE_CHARS[match[1] or match[2]],
            )
            yield value.line, message


def _parse_documents(text: str) -> Iterator[YamlValue]:
    stack: list[_OpenCollection] = []
    count = 0
    for event in yaml.parse(text, Loader=_LOADER):
        line = event.start_mark.line + 1 if event.start_mark else 1
        if isinstance(event, yaml.AliasEvent):
            raise YamlSyntaxError(
                line, msg("yaml.alias", "aliases (*name) are not supported: repeat the value instead")
            )
        if isinstance(event, yaml.ScalarEvent | yaml.MappingStartEvent | yaml.SequenceStartEvent):
            count += 1
            if count > MAX_NODES:
                raise YamlSyntaxError(
                    line,
                    msg(
                        "yaml.too_many_values", "the input has more than {maximum} values: split it", maximum=MAX_NODES
                    ),
                )
            node = _new_node(event, line)
            if not isinstance(node, Scalar):
                if len(stack) >= MAX_DEPTH:
                    raise YamlSyntaxError(
                        line,
                        msg("yaml.too_deep", "the input is nested deeper than {maximum} levels", maximum=MAX_DEPTH),
                    )
                stack.append(_OpenCollection(node))
                continue
        elif isinstance(event, yaml.MappingEndEvent | yaml.SequenceEndEvent):
            node = stack.pop().node
        else:
            continue
        if not stack:
            yield node
        else:
            _add_to_parent_collection(stack[-1], node)


def _new_node(event: yaml.ScalarEvent | yaml.MappingStartEvent | yaml.SequenceStartEvent, line: int) -> YamlValue:
    if event.tag not in (None, "!", _TEXT_TAG):
        raise YamlSyntaxError(line, msg("yaml.tag", "the tag {tag} is not supported: remove it", tag=event.tag[:60]))
    if isinstance(event, yaml.MappingStartEvent):
        return YamlMapping(line)
    if isinstance(event, yaml.SequenceStartEvent):
        return YamlList(line)
    return Scalar(line, event.value, plain=event.tag is None and not event.style)


def _add_to_parent_collection(parent: _OpenCollection, node: YamlValue) -> None:
    if isinstance(parent.node, YamlList):
        parent.node.items.append(node)
    elif parent.key is None:
        if not isinstance(node, Scalar):
            raise YamlSyntaxError(node.line, msg("yaml.complex_key", "a key must be plain text"))
        parent.key = node
    else:
        key, parent.key = parent.key, None
        if key.text in parent.node.entries:
            parent.node.duplicates.append((key.text, key.line))
        else:
            parent.node.entries[key.text] = node
            parent.node.lines[key.text] = key.line
