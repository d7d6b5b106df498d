"""The element tree of a CIB, with line numbers. Both syntaxes are parsed into this tree."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field
from xml.parsers import expat

from hasys.features.migration.importing.result import too_many_entries_error
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

MAX_DEPTH = 64
"""The deepest nesting of elements that is accepted. A real CIB stays below 15."""
MAX_ELEMENTS = 300_000
"""Bounds the memory that the tree takes. A real CIB of the largest accepted size has fewer."""


@dataclass(slots=True, eq=False)
class Element:
    """An XML element without its text, which a CIB does not use."""

    tag: str
    line: int
    attributes: dict[str, str] = field(default_factory=dict)
    children: list[Element] = field(default_factory=list)

    def get(self, name: str, default: str = "") -> str:
        return self.attributes.get(name, default)

    def add(self, tag: str, line: int, attributes: dict[str, str] | None = None) -> Element:
        """Append a new child and return it."""
        self.children.append(Element(tag, line, attributes or {}))
        return self.children[-1]

    def find_all(self, *tags: str) -> list[Element]:
        """Return the children that have one of the tags."""
        return [child for child in self.children if child.tag in tags]

    def walk(self) -> Iterator[Element]:
        """Yield this element and all of its descendants, in document order."""
        yield self
        for child in self.children:
            yield from child.walk()


def parse_xml(text: str, first_line: int = 1) -> Element:
    """Return the root element. Raise ``Refused`` if the text is not well-formed or declares a document type.

    Without a document type there are no entities, so the input can neither expand nor refer to other files.
    """
    body = text.lstrip("\ufeff \t\r\n")
    offset = first_line - 1 + text.count("\n", 0, len(text) - len(body))
    parser = expat.ParserCreate("utf-8")
    stack, numbers = [Element("", 0)], itertools.count(1)

    def refuse(line: int, reason: str) -> Refused:
        return Refused(
            msg(
                "pacemaker_import.invalid_xml", "line {line}: invalid XML ({reason})", line=line + offset, reason=reason
            )
        )

    def on_start(tag: str, attributes: dict[str, str]) -> None:
        if next(numbers) > MAX_ELEMENTS:
            raise too_many_entries_error(MAX_ELEMENTS)
        if len(stack) > MAX_DEPTH:
            raise refuse(
                parser.CurrentLineNumber, msg("pacemaker_import.xml_too_deep", "the elements are nested too deeply")
            )
        stack.append(stack[-1].add(tag, parser.CurrentLineNumber + offset, attributes))

    def on_doctype(*_: object) -> None:
        raise refuse(parser.CurrentLineNumber, msg("pacemaker_import.xml_doctype", "a CIB has no DOCTYPE; remove it"))

    parser.StartElementHandler = on_start
    parser.EndElementHandler = lambda _: stack.pop()
    parser.StartDoctypeDeclHandler = on_doctype
    try:
        parser.Parse(body.encode("utf-8", "replace"), True)
    except expat.ExpatError as error:
        raise refuse(error.lineno, expat.ErrorString(error.code)) from None
    return stack[0].children[0]
