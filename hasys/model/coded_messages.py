"""Messages for users that remember their code and arguments, so that they can be translated without parsing English.

:func:`msg` returns an ordinary English string that also carries a stable code. A message keeps its code when it is an
argument of another message, an operand of ``+``, :func:`concat` or :func:`join_texts`, or the argument of an exception.
An f-string, ``str.join`` and serialization return a plain string. To cross a process boundary, send the result of
:func:`encode_codes` next to the text, and call :func:`restore_codes` on the other side.

A code is only for display and for tests. See "Messages and translations" in docs/development/README.md.
"""

import json
import zlib
from collections.abc import Callable, Iterable, Iterator
from functools import cache, lru_cache
from string import Formatter
from string.templatelib import Template
from typing import Any, SupportsIndex

from hasys.model.secret_patterns import redact_lines

MAX_CODES_CHARS = 2048
"""The maximum length of the result of :func:`encode_codes`. Texts whose codes do not fit are sent without them."""

PROGRAM_OUTPUT = "text.program_output"
"""The code of the result of :func:`program_output` and :func:`verbatim`. It has no entry in the catalog."""

NODE_TEXT = "text.about_node"
"""The code of the result of :func:`node_text`. It has no entry in the catalog."""

Piece = tuple[str, str]
"""A part of a message, as an argument's name and its text. The name is empty for a part that is not an argument."""

_MAX_DEPTH = 32
"""The deepest nesting of messages that is accepted from another process."""
_CONVERSIONS: dict[str, Callable[[object], str]] = {"r": repr, "s": str, "a": ascii}


class CodedText(str):
    """An English message with its code and its parts. It compares, hashes and prints like the plain string."""

    __slots__ = ("code", "pieces")

    code: str
    """The stable name of the message, or "" if this is a concatenation of other texts."""
    pieces: tuple[Piece, ...]

    def __new__(cls, code: str, pieces: Iterable[Piece]) -> CodedText:
        pieces = tuple(pieces)
        text = super().__new__(cls, "".join([piece for _, piece in pieces]))
        text.code, text.pieces = code, pieces
        return text

    @property
    def arguments(self) -> dict[str, str]:
        """The formatted arguments, by name."""
        return {name: piece for name, piece in self.pieces if name}

    def __reduce__(self) -> tuple[Any, ...]:
        return CodedText, (self.code, self.pieces)

    def __str__(self) -> str:
        return self  # This makes ``str(error)`` keep the code.

    def __add__(self, other: str) -> str:
        return concat(self, other) if isinstance(other, str) else NotImplemented

    def __radd__(self, other: str) -> str:
        return concat(other, self) if isinstance(other, str) else NotImplemented

    def __getitem__(self, key: SupportsIndex | slice) -> str:
        """Return a substring. It keeps the code if only arguments were cut, as when long output is truncated."""
        if not isinstance(key, slice) or key.step is not None:
            return super().__getitem__(key)
        start, stop, _ = key.indices(len(self))
        if stop - start == len(self):
            return self
        pieces, offset = [], 0
        for name, piece in self.pieces:
            kept = piece[max(start - offset, 0) : max(stop - offset, 0)]
            if self.code and not name and len(kept) < len(piece):
                return super().__getitem__(key)
            pieces.append((name, kept))
            offset += len(piece)
        return CodedText(self.code, pieces) if self.code else concat(*(piece for _, piece in pieces))

    def strip(self, chars: str | None = None, /) -> str:
        return self.lstrip(chars).rstrip(chars)

    def lstrip(self, chars: str | None = None, /) -> str:
        return self[len(self) - len(super().lstrip(chars)) :]

    def rstrip(self, chars: str | None = None, /) -> str:
        return self[: len(super().rstrip(chars))]

    def removeprefix(self, prefix: str, /) -> str:
        return self[len(prefix) :] if self.startswith(prefix) else self

    def removesuffix(self, suffix: str, /) -> str:
        return self[: len(self) - len(suffix)] if self.endswith(suffix) else self


def msg(code: str, template: Template | str, /, **arguments: object) -> str:
    """Return the formatted template as a message that carries ``code`` and the formatted arguments.

    The template is a t-string, or a string for ``str.format`` if an argument needs another name than
    :func:`argument_name` gives it. Stored messages contain these names. ``code`` and ``template`` must be literals,
    because the catalog is checked against the source. An argument named ``output`` is the output of a program, whose
    secrets are hidden.
    """
    pieces: list[Piece] = []
    if isinstance(template, Template):
        for part in template:
            if isinstance(part, str):
                pieces.append(("", part))
            else:
                pieces.append(_argument(argument_name(part.expression), part.value, part.format_spec, part.conversion))
        return CodedText(code, pieces)
    for literal, name, spec, conversion in _parse_template(template):
        if literal:
            pieces.append(("", literal))
        if name:
            pieces.append(_argument(name, arguments[name], spec or "", conversion))
    return CodedText(code, pieces)


def argument_name(expression: str) -> str:
    """Return the name of an argument of a t-string. It is ``path`` for ``path``, ``spec.path`` and ``self._path``."""
    return expression.rpartition(".")[2].lstrip("_")


def _argument(name: str, value: object, spec: str, conversion: str | None) -> Piece:
    value = _CONVERSIONS[conversion](value) if conversion else value
    text = value if isinstance(value, CodedText) and not spec else format(value, spec)
    return name, redact_lines(text) if name == "output" and not isinstance(text, CodedText) else text


@cache
def _parse_template(template: str) -> tuple[tuple[str, str | None, str | None, str | None], ...]:
    return tuple(Formatter().parse(template))


def program_output(text: str) -> str:
    """Return the output of a program as a part of a message: without its secrets, and never translated."""
    return verbatim(redact_lines(text))


def verbatim(text: str) -> str:
    """Mark a text, such as an advised command, so that it is not mistaken for a label or a message without a code."""
    return CodedText(PROGRAM_OUTPUT, [("output", text)]) if text else ""


def node_text(text: str) -> str:
    """Mark free text about a node. It can describe any group, so a message that quotes it hides it from some users."""
    return CodedText(NODE_TEXT, [("message", text)]) if text else ""


def concat(*parts: object) -> str:
    """Concatenate the parts like an f-string, but keep the codes of those that are messages."""
    pieces: list[Piece] = []
    for part in parts:
        text = part if isinstance(part, CodedText) else format(part)
        if isinstance(text, CodedText) and not text.code:
            pieces += text.pieces
        elif text:
            pieces.append(("", text))
    if len(pieces) == 1:
        return pieces[0][1]
    if any(isinstance(piece, CodedText) for _, piece in pieces):
        return CodedText("", pieces)
    return "".join([piece for _, piece in pieces])


def join_texts(separator: str, texts: Iterable[object]) -> str:
    """Join the texts like ``str.join``, but keep their codes."""
    parts = [part for text in texts for part in (separator, text)]
    return concat(*parts[1:]) if parts else ""


def transform_keeping_codes(text: str, function: Callable[[str], str]) -> str:
    """Apply a function that works character by character, such as escaping, and keep the codes."""
    if not isinstance(text, CodedText):
        return function(text)
    return CodedText(text.code, [(name, transform_keeping_codes(piece, function)) for name, piece in text.pieces])


def iter_coded_messages(text: str) -> Iterator[CodedText]:
    """Yield the coded messages that make up a text, outer messages before their arguments."""
    if isinstance(text, CodedText):
        if text.code:
            yield text
        for _, piece in text.pieces:
            yield from iter_coded_messages(piece)


def first_message(text: str) -> str:
    """Return the first coded message of a text without what was appended to it, or "" if there is none."""
    return next(iter_coded_messages(text), "")


def encode_codes(*texts: str) -> str:
    """Serialize the translation codes and argument positions of the texts, to send or store next to them.

    Texts without codes are skipped.

    The string has one entry per text, separated by spaces: the CRC-32 of the text in hexadecimal, then a JSON array of
    the code and the pieces. A piece is its length in characters, or another array, and an argument is wrapped in an
    object with its name. The entries repeat none of the text. An entry whose text has changed matches no checksum, so
    an older version can replace a message without knowing about its codes.
    """
    entries: set[str] = set()
    size = 0
    for text in texts:
        if isinstance(text, CodedText):
            entry = _checksum(text) + json.dumps(_encode_structure(text), separators=(",", ":"))
            if entry not in entries and size + len(entry) <= MAX_CODES_CHARS:
                entries.add(entry)
                size += len(entry) + 1
    return " ".join(sorted(entries))


def restore_codes(text: str, codes: str) -> str:
    """Reattach to a plain text the translation codes that :func:`encode_codes` serialized as ``codes``.

    Without a valid entry for the text, return it unchanged.
    """
    if not text or not codes or len(codes) > MAX_CODES_CHARS:
        return text
    return _restore_coded_text(str.__str__(text), codes) or text


@lru_cache(1024)  # The leader reads the same statuses again after every change.
def _restore_coded_text(text: str, codes: str) -> str | None:
    entry = f" {codes}".partition(f" {_checksum(text)}")[2].partition(" ")[0]
    try:
        restored = _rebuild_from_structure(json.loads(entry), text, 0, 0)
    except ValueError, RecursionError:
        return None
    return restored if restored == text else None


def _checksum(text: str) -> str:
    return f"{zlib.crc32(text.encode('utf-8', 'surrogatepass')):08x}"


def _encode_structure(text: str) -> object:
    if not isinstance(text, CodedText):
        return len(text)
    return [
        text.code,
        *({name: _encode_structure(piece)} if name else _encode_structure(piece) for name, piece in text.pieces),
    ]


def _rebuild_from_structure(structure: object, text: str, start: int, depth: int) -> str:
    """Rebuild the coded message that begins at ``start`` in ``text`` from its serialized codes and lengths.

    Raise ``ValueError`` if the structure is invalid or does not fit the text.
    """
    match structure:
        case int(length) if 0 <= length <= len(text) - start:
            return text[start : start + length]
        case [str(code), *items] if depth < _MAX_DEPTH:
            pieces = []
            for item in items:
                [(name, inner)] = item.items() if isinstance(item, dict) else [("", item)]
                pieces.append((name, _rebuild_from_structure(inner, text, start, depth + 1)))
                start += len(pieces[-1][1])
            return CodedText(code, pieces)
    raise ValueError("not the structure of a message")
