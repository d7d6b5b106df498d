"""Parse the preprocessed lines of a ``keepalived.conf`` into a tree of settings."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from hasys.features.migration.importing.keepalived.preprocessor import SourceLine
from hasys.model.coded_messages import msg

_TOKEN = re.compile(
    r""" "(?:[^"\\]|\\.)*"?                                      # a quote that does not end takes the rest of its line
       | '[^']*'
       | (?:\$\{[^{}\s]*\} | \{\{[^{}]*\}\} | \{%[^{}]*%\} | [^\s{}"])+   # with what a template would fill in
       | [{}]""",
    re.VERBOSE,
)
MAX_BLOCK_DEPTH = 32
"""The maximum nesting of blocks. No real file comes close to it."""


@dataclass(frozen=True, slots=True, eq=False)
class ConfigEntry:
    """One setting: its words and, if it has a block, the settings in that block."""

    line: int
    words: tuple[str, ...]
    text: str
    """The setting as it is written in the file, including quotes."""
    block: tuple[ConfigEntry, ...] | None = None

    @property
    def name(self) -> str:
        return self.words[0] if self.words else "{"

    @property
    def children(self) -> tuple[ConfigEntry, ...]:
        return self.block or ()


@dataclass(frozen=True, slots=True)
class _Token:
    line: SourceLine
    start: int
    end: int

    @property
    def word(self) -> str:
        text = self.line.text[self.start : self.end]
        return text[1:-1] if len(text) > 1 and text[0] == text[-1] and text[0] in "\"'" else text

    def is_brace(self, brace: str) -> bool:
        return self.line.text[self.start : self.end] == brace


@dataclass
class _Parser:
    """Parses tokens into settings.

    A setting ends with its line, but the opening brace of its block may be on the next.
    """

    tokens: list[_Token]
    errors: list[tuple[int, str]] = field(default_factory=list)
    position: int = 0

    def parse_entries(self, depth: int = 0) -> Iterator[ConfigEntry]:
        while self.position < len(self.tokens):
            token = self.tokens[self.position]
            if token.is_brace("}"):
                self.position += 1
                if depth:
                    return
                self.errors.append((token.line.number, msg("keepalived.unexpected_brace", "unexpected closing brace")))
                continue
            yield self._parse_entry(token, depth)
        if depth:
            self.errors.append(
                (
                    self.tokens[-1].line.number,
                    msg("keepalived.missing_brace", "missing closing brace at the end of the file"),
                )
            )

    def _parse_entry(self, first: _Token, depth: int) -> ConfigEntry:
        words: list[str] = []
        end = first.start
        while self.position < len(self.tokens):
            token = self.tokens[self.position]
            if token.is_brace("{"):
                self.position += 1
                block = self._parse_block(token, depth)
                return ConfigEntry(first.line.number, tuple(words), first.line.text[first.start : end], block)
            if token.is_brace("}") or token.line is not first.line:
                break
            words.append(token.word)
            end = token.end
            self.position += 1
        return ConfigEntry(first.line.number, tuple(words), first.line.text[first.start : end])

    def _parse_block(self, brace: _Token, depth: int) -> tuple[ConfigEntry, ...]:
        if depth >= MAX_BLOCK_DEPTH:
            self.errors.append((brace.line.number, msg("keepalived.nested_too_deeply", "blocks are nested too deeply")))
            self.position = len(self.tokens)
            return ()
        return tuple(self.parse_entries(depth + 1))


def parse(lines: Sequence[SourceLine]) -> tuple[tuple[ConfigEntry, ...], list[tuple[int, str]]]:
    """Return the top-level settings, and the syntax errors as pairs of line number and message."""
    tokens = [_Token(line, *match.span()) for line in lines for match in _TOKEN.finditer(line.text)]
    parser = _Parser(tokens)
    return tuple(parser.parse_entries()), parser.errors
