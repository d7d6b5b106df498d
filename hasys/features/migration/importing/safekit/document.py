"""Parse a ``userconfig.xml``, expand its macros, and track which elements and attributes have been translated."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from xml.parsers import expat

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_MACRO = re.compile(r"%([A-Za-z_][\w.-]*)%")
_DURATION = re.compile(r"([0-9]{1,9})(d|h|m|s|ms|us|)")
_UNIT_SECONDS = {"d": 86400, "h": 3600, "m": 60, "s": 1, "ms": 1e-3, "us": 1e-6}
_MAX_DEPTH, _MAX_VALUE_CHARS, _MAX_REPORTED_MACROS = 16, 4096, 8


@dataclass(eq=False)
class Element:
    """An XML element. An attribute is removed when it is translated, and the rest are reported."""

    tag: str
    line: int
    attributes: dict[str, str]
    children: list[Element] = field(default_factory=list)
    text: str = ""
    text_line: int = 0
    is_used: bool = False
    skip_reason: str = ""
    """Why the element and its children are not translated, if the translator knows."""
    unset_macros: dict[str, list[str]] = field(default_factory=dict)
    """For each attribute, the empty or undefined macros that its value uses, also through other macros."""

    def take_all(self, *path: str) -> list[Element]:
        """Return the descendants along a path of tags, and mark the elements on that path as translated."""
        children = [child for child in self.children if child.tag == path[0]]
        for child in children:
            child.is_used = True
        return [element for child in children for element in child.take_all(*path[1:])] if path[1:] else children

    def take(self, name: str, default: str = "") -> str:
        """Remove an attribute and return its value."""
        return self.attributes.pop(name, default)

    def take_choice(self, name: str, *choices: str) -> str:
        """Take an attribute if it has one of these values. Otherwise return the first, which is the default."""
        return self.take(name) if self.attributes.get(name) in choices else choices[0]

    def take_integer(self, name: str, default: int, low: int, high: int) -> int:
        """Take an attribute if it is an integer within the bounds. Otherwise return the default."""
        value = self.attributes.get(name, "")
        return int(self.take(name)) if re.fullmatch(r"-?[0-9]{1,9}", value) and low <= int(value) <= high else default

    def take_seconds(self, name: str, default: float, unit: str = "s") -> float:
        """Take an attribute if it is a duration from 1 s to 1 h. Otherwise return the default."""
        match = _DURATION.fullmatch(self.attributes.get(name, ""))
        if match is None or not 1 <= (seconds := int(match[1]) * _UNIT_SECONDS[match[2] or unit]) <= 3600:
            return default
        self.take(name)
        return round(seconds, 3)

    def walk(self) -> Iterator[Element]:
        yield self
        for child in self.children:
            yield from child.walk()


def parse(text: str, overrides: Mapping[str, str]) -> Element:
    """Return the root element, with the macros expanded. ``overrides`` replaces or adds macros."""
    root = _parse_xml(text)
    if root.tag != "safe":
        raise Refused(msg("import_safekit.not_userconfig", "the root element is not <safe>; name a userconfig.xml"))
    root.is_used = True
    macros = dict(overrides)
    definitions = [element for element in root.walk() if element.tag == "macro"]
    mentioned = {element.attributes.get("name") for element in definitions} | set(_MACRO.findall(text))
    if unknown := sorted(overrides.keys() - mentioned):
        raise Refused(msg("import_safekit.unknown_macro", "the module has no macro {name}", name=unknown[0]))

    def expand(value: str) -> str:
        expanded = _MACRO.sub(lambda match: macros.get(match[1], match[0]), value[: _MAX_VALUE_CHARS + 1])
        if max(len(value), len(expanded)) > _MAX_VALUE_CHARS:
            raise Refused(
                msg("import_safekit.too_long", "a value is longer than {limit} characters", limit=_MAX_VALUE_CHARS)
            )
        return expanded

    unset: dict[str, list[str]] = {name: [] for name in overrides}

    def find_unset(value: str) -> list[str]:
        names = (name for used in _MACRO.findall(value) for name in unset.get(used, [used]))
        return list(dict.fromkeys(names))[:_MAX_REPORTED_MACROS]

    for element in definitions:
        element.is_used = True
        name, value = element.take("name"), element.take("value")
        if name not in overrides:
            macros[name], unset[name] = expand(value), find_unset(value) if value.strip() else [name]
    for element in root.walk():
        element.unset_macros = {name: find_unset(value) for name, value in element.attributes.items()}
        element.attributes = {name: expand(value).strip() for name, value in element.attributes.items()}
        element.text = "\n".join(map(expand, element.text.split("\n"))) if element.tag == "failover" else element.text
    return root


def is_placeholder(value: str) -> bool:
    """Return whether an expanded value is empty, or is nothing but an undefined macro."""
    return not value or _MACRO.fullmatch(value) is not None


def has_macro(value: str) -> bool:
    """Return whether the value refers to an undefined macro, which SafeKit takes from the environment."""
    return _MACRO.search(value) is not None


def _parse_xml(text: str) -> Element:
    parser = expat.ParserCreate()
    stack = [Element("", 0, {})]
    texts: dict[Element, list[str]] = {}

    def start(tag: str, attributes: dict[str, str]) -> None:
        if len(stack) > _MAX_DEPTH:
            raise _invalid_xml(parser.CurrentLineNumber)
        element = Element(tag, parser.CurrentLineNumber, attributes)
        stack[-1].children.append(element)
        stack.append(element)

    def add_text(data: str) -> None:
        stack[-1].text_line = stack[-1].text_line or parser.CurrentLineNumber
        texts.setdefault(stack[-1], []).append(data)

    def refuse_entity(*declaration: object) -> None:
        raise _invalid_xml(parser.CurrentLineNumber)  # Entities can expand to any size, or name other files.

    parser.StartElementHandler, parser.EndElementHandler = start, lambda tag: stack.pop()
    parser.CharacterDataHandler, parser.EntityDeclHandler = add_text, refuse_entity
    try:
        # The text is already decoded, and a pasted file often has empty lines before its declaration.
        parser.Parse(re.sub(r"\A(\s*)<\?xml[^>\n]*\?>", r"\1", text).encode("utf-8", "replace"), True)
    except expat.ExpatError as error:
        raise _invalid_xml(error.lineno) from None
    for element, parts in texts.items():
        element.text = "".join(parts)
    return stack[0].children[0]


def _invalid_xml(line: int) -> Refused:
    return Refused(msg("import_safekit.invalid_xml", t"line {line} is not valid XML for a userconfig.xml"))
