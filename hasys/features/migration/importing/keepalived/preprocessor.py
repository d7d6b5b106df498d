"""Preprocess a ``keepalived.conf`` for one host: strip comments, evaluate conditions and substitute definitions.

The rules are those of keepalived.conf(5), "Conditional configuration" and "Parameter substitution". Nothing is
executed. Included files are read only if the caller provides a reader, and are reported otherwise.
"""

import re
from dataclasses import dataclass, field

from hasys.features.migration.importing.keepalived.includes import (
    MAX_FILES,
    IncludedLine,
    IncludeReader,
    too_many_includes,
)
from hasys.model.coded_messages import msg

_FRAGMENT = re.compile(r'"(?:[^"\\]|\\.)*"?|\\.|[#!]|[^"\\#!]+|\\')
_CONDITION = re.compile(r"@(\^?)(\S+)\s+(\S.*)")
_DEFINITION = re.compile(r"\$([A-Za-z_]\w*)\s*=\s*(.*)", re.ASCII)
_REFERENCE = re.compile(r"\$(?:\{([A-Za-z_]\w*)\}|([A-Za-z_]\w*)(?=[\s,)]|$))", re.ASCII)
_INCLUDE = re.compile(r"include[rmwba]?\s+(\S.*)")
_MAX_INCLUDE_DEPTH = 8
_CHARS_PER_INCLUDE = 2048
"""A longer file counts as several includes, which limits the cost of including it repeatedly."""
MAX_SUBSTITUTION_DEPTH, MAX_LINE_CHARS, MAX_SUBSTITUTIONS = 32, 4096, 20_000
"""The limits on the nesting of definitions, the length of an expanded line, and the total number of substitutions."""


@dataclass(frozen=True, slots=True)
class SourceLine:
    """A line of text and the number of the line in the file where it is used."""

    number: int
    text: str


@dataclass(slots=True)
class PreprocessedFile:
    """The lines of a file as one host reads it."""

    effective: list[SourceLine] = field(default_factory=list)
    for_other_hosts: list[tuple[SourceLine, str]] = field(default_factory=list)
    """The lines that do not apply to this host, each with the host name in its condition."""
    has_conditions: bool = False
    """Whether any line depends on the host."""
    skipped: list[tuple[SourceLine, str]] = field(default_factory=list)
    """The lines that cannot be interpreted from this file alone, each with the reason."""


def preprocess(text: str, host: str, includes: IncludeReader | None = None) -> PreprocessedFile:
    """Preprocess ``text`` for ``host``, which is the host name unless keepalived runs with ``-i``."""
    preprocessor = _Preprocessor(host, includes)
    for number, line in enumerate(text.split("\n"), start=1):
        preprocessor.process_line(number, strip_comment(line))
    preprocessor.report_unused_definitions()
    return preprocessor.result


def strip_comment(line: str) -> str:
    """Remove the comment from a line.

    ``#`` and ``!`` start one anywhere, except in double quotes or after a backslash.
    """
    fragments: list[str] = []
    for match in _FRAGMENT.finditer(line):
        fragment = match[0]
        if fragment in ("#", "!"):
            break
        fragments.append(fragment[1] if fragment in ("\\#", "\\!") else fragment)
    return "".join(fragments).strip()


class _Preprocessor:
    """Preprocesses a file line by line, collecting the output in ``result``."""

    def __init__(self, host: str, includes: IncludeReader | None) -> None:
        self.result = PreprocessedFile()
        self._host = host
        self._definitions: dict[str, list[str]] = {"_HASH": ["#"], "_BANG": ["!"], "_INSTANCE": [host]}
        self._unused: dict[str, SourceLine] = {}
        self._open_definition = ""
        """The name of the definition that continues on the next line, or ""."""
        self._substitutions = 0
        self._includes, self._include_count = includes, 0
        self._open_files = [includes.main_file] if includes else []
        """The file that is being read, preceded by those that include it."""
        if includes:
            self._definitions["_PWD"] = [str(includes.main_file.parent)]

    def process_line(self, number: int, text: str, depth: int = 0) -> None:
        """Process one line of the file, or of a definition that is used on line ``number``."""
        if self._open_definition:
            self._continue_definition(text)
            return
        condition = _CONDITION.fullmatch(text)
        if condition:
            self.result.has_conditions = True
            negated, host, rest = condition.groups()
            if (host == self._host) == bool(negated):
                self.result.for_other_hosts.append((SourceLine(number, text), host))
                return
            text = rest
        definition = _DEFINITION.fullmatch(text)
        if definition:
            name, value = definition.groups()
            self._definitions[name] = []
            self._unused[name] = SourceLine(number, text)
            self._open_definition = name
            self._continue_definition(value)
        elif text.startswith(("~SEQ", "~LST")):
            self._record_skipped_line(
                number, text, msg("keepalived.sequence_unsupported", "write out the lines that it expands to")
            )
        elif self._includes and (include := _INCLUDE.fullmatch(text)) and not self._find_reference(text):
            self._include(self._includes, SourceLine(number, text), include[1].strip('"'), depth)
        elif not self._includes and _INCLUDE.fullmatch(text):
            self._record_skipped_line(
                number,
                text,
                msg(
                    "keepalived.include_unsupported",
                    "included files are not read; paste the content here, or import the file too",
                ),
            )
        elif text:
            self._substitute_definitions(number, text, depth)

    def report_unused_definitions(self) -> None:
        for name, line in self._unused.items():
            self.result.skipped.append((line, msg("keepalived.unused_definition", t"${name} is not used")))

    def _include(self, reader: IncludeReader, line: SourceLine, pattern: str, depth: int) -> None:
        """Process the files that an ``include`` line names, as if they were written in its place."""
        paths = reader.find(pattern, self._open_files[-1])
        if not paths:
            self.result.skipped.append((line, msg("keepalived.include_not_found", "no file on this machine matches")))
        for path in paths:
            if path in self._open_files or len(self._open_files) > _MAX_INCLUDE_DEPTH:
                reason = msg("keepalived.include_loop", t"{path} includes itself, or is nested too deeply")
                self.result.skipped.append((line, reason))
                continue
            file = reader.read(path)
            self._include_count += 1 + len(file.text) // _CHARS_PER_INCLUDE
            if self._include_count > 2 * MAX_FILES:
                raise too_many_includes()
            self._open_files.append(path)
            self._definitions["_PWD"] = [str(path.parent)]
            for number, text in enumerate(file.text.split("\n"), start=1):
                self.process_line(IncludedLine(file, number), strip_comment(text), depth)
            self._open_files.pop()
            self._definitions["_PWD"] = [str(self._open_files[-1].parent)]

    def _find_reference(self, text: str) -> re.Match[str] | None:
        return next((m for m in _REFERENCE.finditer(text) if (m[1] or m[2]) in self._definitions), None)

    def _continue_definition(self, text: str) -> None:
        """Append a line to the open definition. A line without a trailing backslash ends the definition."""
        value = text.removesuffix("\\").rstrip()
        if value or not text.endswith("\\"):
            self._definitions[self._open_definition].append(value)
        if not text.endswith("\\"):
            self._open_definition = ""

    def _substitute_definitions(self, number: int, text: str, depth: int) -> None:
        """Substitute the definitions in a line. The result can itself be a condition or a definition."""
        reference = self._find_reference(text)
        if reference is None:
            self.result.effective.append(SourceLine(number, text))
            return
        name = reference[1] or reference[2]
        self._unused.pop(name, None)
        first, *rest = self._definitions[name] or [""]
        expanded = text[: reference.start()] + first + ("" if rest else text[reference.end() :])
        self._substitutions += 1
        if depth >= MAX_SUBSTITUTION_DEPTH or len(expanded) > MAX_LINE_CHARS or self._substitutions > MAX_SUBSTITUTIONS:
            self._record_skipped_line(
                number,
                text[:MAX_LINE_CHARS],
                msg("keepalived.endless_expansion", t"the expansion of ${name} does not end"),
            )
            return
        for line in (expanded, *rest):
            self.process_line(number, line.strip(), depth + 1)

    def _record_skipped_line(self, number: int, text: str, reason: str) -> None:
        self.result.skipped.append((SourceLine(number, text), reason))
