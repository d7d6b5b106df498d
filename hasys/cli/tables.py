"""Columns without lines, as kubectl prints them, on terminals of any width. No word of a table is ever lost.

When a table is too wide, columns that only repeat what the words of a row say are left out. The words (a reason, a
message, a command) stand beside their row if they fit there in one line, else below it over the whole width. Columns
for which there is no room join them, each after its heading. A row whose name is longer than its column goes on in a
second line. Only what is longer than a whole line is broken, after a comma or a slash if there is one. Widths are those
on the screen: 서버 has four.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderResult
from rich.text import Text

COLUMN_GAP = 2
"""Between two columns."""
MIN_WRAP_WIDTH = 50
"""Columns of a terminal in which words can be read when they are wrapped."""
MESSAGE_INDENT = 4
"""Of words below their row."""
MIN_MESSAGE_WIDTH = 20
"""From this width on, cells with several words may leave their column."""
_MAX_SHRUNK_FRACTION = 2 / 3
"""Of a column's width: when all but few cells need no more than this, those few do without their room."""
_EMPTY_CELLS = ("", "-")
_ITEM_SEPARATOR = "   "
_WORD = re.compile(r"\S+\s*|\s+")
_WORD_PART = re.compile(r"[^,/]*[,/]\s*|[^,/]+")

Row = Sequence[Text]


@dataclass(frozen=True, slots=True)
class _Placement:
    """Which columns stand where on a terminal of some width."""

    columns: Sequence[int]
    """In columns, from left to right."""
    starts: Sequence[int]
    """Where each of them begins, and then where the words do."""
    overflow: Sequence[int] = ()
    """Joined to the words."""
    message_column: int | None = None
    """None: all is in columns."""


class TableLayout:
    """How wide the cells of each column are, as far as they are known."""

    def __init__(self, headings: Row, optional: Collection[int] = ()) -> None:
        """``optional``: columns that repeat what the words say."""
        self.headings, self._optional = headings, optional
        self._widths = [Counter([cell.cell_len]) for cell in headings]
        self._text_widths = [0] * len(headings)
        """The widest cell with several words."""
        self._placements: dict[int, _Placement] = {}

    def add_row(self, row: Row) -> None:
        """A row that is, or will be, shown."""
        self._placements.clear()
        for index, cell in enumerate(row):
            self._widths[index][cell.cell_len] += 1 if cell.plain else 0
            if " " in cell.plain.strip():
                self._text_widths[index] = max(self._text_widths[index], cell.cell_len)

    def render_row(self, row: Row, width: int) -> list[Text]:
        """One row as lines for a terminal of this width."""
        if width not in self._placements:
            self._placements[width] = self._place_columns(width)
        placement = self._placements[width]
        lines = _place_cells([row[n] for n in placement.columns], placement.starts, width)
        overflow_cells = [
            self._labeled_cell(row, n) for n in placement.overflow if row[n].plain.strip() not in _EMPTY_CELLS
        ]
        message = Text("; ").join(
            [
                *(
                    [row[placement.message_column]]
                    if placement.message_column is not None and row[placement.message_column]
                    else []
                ),
                *overflow_cells,
            ]
        )
        if not message:
            return lines
        offset = max(placement.starts[-1], lines[-1].cell_len + COLUMN_GAP)
        available = width - offset
        if message.cell_len <= available or (available >= MIN_WRAP_WIDTH and not overflow_cells):
            first, *rest = wrap_text(message, max(available, 1))
            last_line = _join_cells((lines[-1], first), (0, offset))
            return [
                *lines[:-1],
                last_line,
                *(_join_cells((Text(), continuation), (0, offset)) for continuation in rest),
            ]
        return [
            *lines,
            *(
                _join_cells((Text(), continuation), (0, MESSAGE_INDENT))
                for continuation in wrap_text(message, width - MESSAGE_INDENT)
            ),
        ]

    def render_headings(self, width: int) -> Text:
        """The headings, as far as they stand above something."""
        self.render_row(self.headings, width)
        placement = self._placements[width]
        shown = [
            *placement.columns,
            *([] if placement.message_column is None or placement.overflow else [placement.message_column]),
        ]
        line = _join_cells([self.headings[n] for n in shown], placement.starts)
        return (
            line
            if line.cell_len <= width
            else _join_cells([self.headings[n] for n in placement.columns], placement.starts)
        )

    def _labeled_cell(self, row: Row, index: int) -> Text:
        return Text(f"{self.headings[index].plain.lower()} ") + row[index]

    def _place_columns(self, width: int) -> _Placement:
        all_columns = range(len(self.headings))
        widths = [max(width_counts) for width_counts in self._widths]
        if _total_width(widths) <= width:
            return _Placement(all_columns, _column_offsets(widths))
        message_column = self._find_message_column()
        candidates = [n for n in all_columns if n != message_column and n not in self._optional]
        for count in range(len(candidates), 0, -1):
            width_counts = [(self.headings[n].cell_len, self._widths[n]) for n in candidates[:count]]
            if (shrunk := _shrink_to_fit(width_counts, width)) or count == 1:
                return _Placement(
                    candidates[:count], _column_offsets([*(shrunk or [0]), 0]), candidates[count:], message_column
                )
        return _Placement(all_columns, _column_offsets(widths))

    def _find_message_column(self) -> int | None:
        """The column that has the words: the last one, or the one with the longest text; None: there is none."""
        last = len(self._text_widths) - 1
        longest = max(range(last + 1), key=lambda index: self._text_widths[index])
        if self._text_widths[last]:
            return last
        return longest if self._text_widths[longest] >= MIN_MESSAGE_WIDTH else None


class Table:
    """Rows in their columns, below the headings unless they continue a table."""

    def __init__(self, layout: TableLayout, rows: Sequence[Row], *, headings: bool = True) -> None:
        self._layout, self._rows, self._headings = layout, rows, headings
        for row in rows:
            layout.add_row(row)

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for line in self._render_lines(options.max_width):
            yield from line.render(console, end="\n")

    def _render_lines(self, width: int) -> Iterator[Text]:
        if self._headings:
            yield self._layout.render_headings(width)
        for row in self._rows:
            yield from self._layout.render_row(row, width)


@dataclass(frozen=True, slots=True)
class SummaryLine:
    """Short texts beside each other; on a narrow terminal in several lines, none of them broken."""

    items: Sequence[Text]

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        line = Text()
        for item in self.items:
            if line and line.cell_len + len(_ITEM_SEPARATOR) + item.cell_len > options.max_width:
                yield line
                line = Text()
            line = Text(_ITEM_SEPARATOR).join([line, item]) if line else item
        yield line


def wrap_text(text: Text, width: int) -> list[Text]:
    """The text as lines that fit: a new one begins at a space; what is longer than a line goes on after a comma or a
    slash, or where the line ends."""
    breaks, used = [], 0
    for offset, piece in _unbreakable_pieces(text.plain, width):
        if used and used + cell_len(piece.rstrip()) > width:
            breaks.append(offset)
            used = 0
        used += cell_len(piece)
    lines = list(text.divide(breaks))
    for line in lines:
        line.rstrip()
    return lines


def _unbreakable_pieces(text: str, width: int) -> Iterator[tuple[int, str]]:
    """What stays together, and where it begins."""
    for word in _WORD.finditer(text):
        if cell_len(word[0].rstrip()) <= width:
            yield word.start(), word[0]
            continue
        for part in _WORD_PART.finditer(word[0]):
            offset = word.start() + part.start()
            if cell_len(part[0].rstrip()) <= width:
                yield offset, part[0]
            else:
                yield from ((offset + index, letter) for index, letter in enumerate(part[0]))


def _place_cells(cells: Row, starts: Sequence[int], width: int) -> list[Text]:
    """The cells, each where its column begins or right after one that is too long. A row that gets longer than the
    terminal goes on in another line, in its columns."""
    single_line = _join_cells(cells, starts)
    if single_line.cell_len <= width:
        return [single_line]
    lines, line = [], Text()
    for cell, start in zip(cells, starts, strict=False):
        if cell.plain and line and (line.cell_len + COLUMN_GAP > start or start + cell.cell_len > width):
            lines.append(line)
            line = Text()
        start = min(start, max(0, width - cell.cell_len))
        line = _join_cells((line, cell), (0, start)) if cell.plain else line
    return [
        part
        for row_line in (*lines, line)
        for part in (wrap_text(row_line, width) if row_line.cell_len > width else [row_line])
    ]


def _join_cells(cells: Row, starts: Sequence[int]) -> Text:
    """The cells, each where its column begins, or right after one that is too long."""
    line = Text()
    for cell, start in zip(cells, starts, strict=False):
        if cell.plain:
            gap = max(start - line.cell_len, COLUMN_GAP if line.cell_len else 0)
            line.append(" " * gap)
            line.append_text(cell)
    line.rstrip()
    return line


def _column_offsets(widths: Iterable[int]) -> list[int]:
    return [0, *accumulate(width + COLUMN_GAP for width in widths)][:-1]


def _total_width(widths: Iterable[int]) -> int:
    values = list(widths)
    return sum(values) + COLUMN_GAP * (len(values) - 1)


def _shrink_to_fit(columns: Sequence[tuple[int, Counter[int]]], width: int) -> list[int]:
    """Widths with which the columns fit. One may get narrower for that, where few cells are much longer than all
    others; empty: they do not fit. Of each column: the width of its heading, and how many cells have which width."""
    widths = [max(width_counts) for _, width_counts in columns]
    excess = _total_width(widths) - width
    if excess <= 0:
        return widths
    candidates = [
        (too_long, -length, index)
        for index, (heading, width_counts) in enumerate(columns)
        for length in width_counts
        if heading <= length <= min(widths[index] * _MAX_SHRUNK_FRACTION, widths[index] - excess)
        and _is_few(too_long := _count_longer(width_counts, length), width_counts.total() - 1)
    ]
    if not candidates:
        return []
    _, length, index = min(candidates)
    widths[index] = -length
    return widths


def _count_longer(width_counts: Counter[int], length: int) -> int:
    return sum(count for width, count in width_counts.items() if width > length)


def _is_few(cells: int, rows: int) -> bool:
    return cells < rows and (cells == 1 or 4 * cells < rows)
