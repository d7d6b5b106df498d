"""Reflow the Markdown pages of the manual, including their tables, to a terminal's width. This module does no I/O."""

import re
import textwrap
from collections.abc import Iterator, Sequence
from itertools import groupby, zip_longest
from unicodedata import east_asian_width

COLUMN_GAP = "  "
"""The separator between two table columns."""
_LIST_ITEM = re.compile(r"( *)([-*]|\d+\.) ")
_CODE_INDENT = " " * 4
"""The prefix of each line of an indented code block."""
_CELL_SEPARATOR = re.compile(r"(?<!\\)\|")
_INLINE_CODE, _NO_BREAK_SPACE = re.compile(r"`[^`]+`"), "\N{NO-BREAK SPACE}"
_FILLER = "\0"
"""Stands for the second column of a wide character, because ``textwrap`` counts characters."""


def reflow_markdown(text: str, width: int) -> str:
    """Return the page reflowed to ``width``. Code blocks are left unchanged."""
    return "".join(f"{line}\n" for line in _reflow_lines(text, width))


def _reflow_lines(text: str, width: int) -> Iterator[str]:
    for is_code, block in _split_fenced_blocks(text):
        if is_code:
            yield from block
            continue
        for is_table, lines in groupby(block, lambda line: line.startswith("|")):
            if is_table:
                yield from _render_table([_split_cells(line) for line in lines], width)
            else:
                for paragraph in _unwrap_paragraphs(lines):
                    yield from _wrap_paragraph(paragraph, width) or [""]


def _split_fenced_blocks(text: str) -> Iterator[tuple[bool, list[str]]]:
    """Yield the fenced code blocks and the text between them, each with a flag that is true for code."""
    in_code, block = False, list[str]()
    for line in text.splitlines():
        is_fence = line.lstrip().startswith("```")
        if is_fence and not in_code:
            yield False, block
            in_code, block = True, [line]
        elif is_fence:
            yield True, [*block, line]
            in_code, block = False, []
        else:
            block.append(line)
    yield in_code, block


def _unwrap_paragraphs(lines: Iterator[str]) -> Iterator[str]:
    """Yield each paragraph as a single line. A blank line counts as a paragraph."""
    parts = list[str]()
    for line in lines:
        stands_alone = not line.strip() or line.startswith("#") or (not parts and line.startswith(_CODE_INDENT))
        if parts and (stands_alone or _LIST_ITEM.match(line)):
            yield " ".join(parts)
            parts = []
        if stands_alone:
            yield line
        else:
            parts.append(line.strip() if parts else line.rstrip())
    if parts:
        yield " ".join(parts)


def _wrap_paragraph(paragraph: str, width: int) -> list[str]:
    item = _LIST_ITEM.match(paragraph)
    if not item and paragraph.startswith(_CODE_INDENT):
        return [paragraph]
    indent = " " * (item.end() if item else len(paragraph) - len(paragraph.lstrip()))
    return wrap_text(paragraph, width, indent)


def wrap_text(text: str, width: int, indent: str = "") -> list[str]:
    """Wrap text at spaces, but keep inline code together if it fits on one line, because users copy commands."""
    protected = _INLINE_CODE.sub(
        lambda m: m[0].replace(" ", _NO_BREAK_SPACE) if len(m[0]) + len(indent) <= width else m[0], _add_fillers(text)
    )
    lines = textwrap.wrap(protected, width, subsequent_indent=indent, break_on_hyphens=False)
    return [line.replace(_NO_BREAK_SPACE, " ").replace(_FILLER, "") for line in lines]


def _add_fillers(text: str) -> str:
    """Return the text with one character per terminal column. A wide character, such as Hangul, takes two."""
    if text.isascii():
        return text
    return "".join(char + _FILLER if east_asian_width(char) in ("W", "F") else char for char in text)


def _display_width(text: str) -> int:
    return len(_add_fillers(text))


def _split_cells(line: str) -> list[str]:
    return [cell.strip().replace("\\|", "|") for cell in _CELL_SEPARATOR.split(line.strip()[1:].removesuffix("|"))]


def _render_table(rows: list[list[str]], width: int) -> Iterator[str]:
    """Yield a table as aligned columns with an underlined header.

    Rows are separated by blank lines if any row needs several lines. If the columns do not fit side by side, the cells
    of each row are listed one below the other.
    """
    header, _, *body = rows
    widths = _column_widths([header, *body], width - len(COLUMN_GAP) * (len(header) - 1))
    if not widths:
        for first, *others in body:
            yield from wrap_text(first, width)
            for name, cell in zip(header[1:], others, strict=False):
                yield from wrap_text(f"  {name}: {cell}" if name else f"  {cell}", width, "    ") if cell else ()
            yield ""
        return
    if any(header):
        yield from _render_row(header, widths)
        yield COLUMN_GAP.join("-" * column_width for column_width in widths)
    rendered_rows = [list(_render_row(row, widths)) for row in body]
    separate_rows = any(len(lines) > 1 for lines in rendered_rows)
    for index, lines in enumerate(rendered_rows):
        if separate_rows and index:
            yield ""
        yield from lines


def _render_row(row: Sequence[str], widths: Sequence[int]) -> Iterator[str]:
    cells = [wrap_text(cell, width) for cell, width in zip(row, widths, strict=False)]
    for parts in zip_longest(*cells, fillvalue=""):
        padded = (part + " " * (width - _display_width(part)) for part, width in zip(parts, widths, strict=False))
        yield COLUMN_GAP.join(padded).rstrip()


def _column_widths(rows: Sequence[Sequence[str]], available: int) -> list[int]:
    """Return the column widths, shrinking the widest columns until the table fits.

    Returns an empty list if not even the longest words of the columns fit side by side.
    """
    columns = list(zip_longest(*rows, fillvalue=""))
    widths = [max(1, *map(_display_width, column)) for column in columns]
    min_widths = [
        max((_display_width(word) for cell in column for word in cell.split()), default=1) for column in columns
    ]
    if sum(min_widths) > available:
        return []
    while sum(widths) > available:
        widths[max(range(len(widths)), key=lambda n: (widths[n] > min_widths[n], widths[n]))] -= 1
    return widths
