"""Borderless tables in the style of kubectl that fit a terminal of any width without losing information.

If a table is too wide, the columns that only repeat a row's message are omitted. The message (a reason, a status
message or a command) is printed beside its row if it fits on one line, and otherwise below the row at full width.
Columns that do not fit are appended to the message, each after its heading. A row whose name is longer than its column
continues on a second line. Only a word that is longer than a whole line is broken, preferably after a comma or a slash.
A printed command is never broken: the terminal wraps it without a line break, so that it can be pasted.

Widths are measured in screen cells, so 서버 has a width of four.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.text import Text

from hasys.model.advised_commands import find_commands

COLUMN_GAP = 2
"""The number of spaces between two columns."""
MIN_WRAP_WIDTH = 50
"""The narrowest space in which a wrapped message is still readable beside its row."""
MESSAGE_INDENT = 4
"""The indentation of a message that is printed below its row."""
MIN_MESSAGE_WIDTH = 20
"""A column other than the last can be the message column only if it has a multi-word cell of at least this width."""
_MAX_SHRUNK_FRACTION = 2 / 3
"""A column is shrunk only if all but a few of its cells fit into this fraction of its width."""
_EMPTY_CELLS = ("", "-")
_ITEM_SEPARATOR = "   "
_COMMAND_MASK = "\0"
_WORD = re.compile(r"\S+\s*|\s+")
_WORD_PART = re.compile(r"[^,/]*[,/]\s*|[^,/]+")

Row = Sequence[Text]


@dataclass(frozen=True, slots=True)
class _ColumnPositions:
    """The position of each column on a terminal of a given width."""

    columns: Sequence[int]
    """The indexes of the columns that are printed side by side, from left to right."""
    starts: Sequence[int]
    """The offset at which each of these columns starts, followed by the offset of the message."""
    overflow: Sequence[int] = ()
    """The indexes of the columns that are appended to the message."""
    message_column: int | None = None
    """The index of the message column, or None if no column is treated as a message."""


class TableLayout:
    """Tracks the cell widths of the rows seen so far, and lays out rows for a given terminal width."""

    def __init__(self, headings: Row, optional: Collection[int] = ()) -> None:
        """Create a layout. ``optional`` holds the indexes of the columns that only repeat the message."""
        self.headings, self._optional = headings, optional
        self._widths = [Counter([cell.cell_len]) for cell in headings]
        self._text_widths = [0] * len(headings)
        """For each column, the width of its widest cell that has several words."""
        self._placements: dict[int, _ColumnPositions] = {}

    def record_cell_widths(self, row: Row) -> None:
        """Record the cell widths of a row that has been or will be printed."""
        self._placements.clear()
        for index, cell in enumerate(row):
            self._widths[index][cell.cell_len] += 1 if cell.plain else 0
            if " " in cell.plain.strip():
                self._text_widths[index] = max(self._text_widths[index], cell.cell_len)

    def render_row(self, row: Row, width: int, *, may_overflow: bool = False) -> list[Text]:
        """Return the lines of one row for a terminal of the given width."""
        if width not in self._placements:
            self._placements[width] = self._fit_columns_to_width(width)
        placement = self._placements[width]
        lines = _lay_out_row_lines([row[n] for n in placement.columns], placement.starts, width)
        overflow_cells = [
            self._cell_with_heading_prefix(row, n)
            for n in placement.overflow
            if row[n].plain.strip() not in _EMPTY_CELLS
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
            first, *rest = wrap_text(message, max(available, 1), may_overflow=may_overflow)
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
                for continuation in wrap_text(message, width - MESSAGE_INDENT, may_overflow=may_overflow)
            ),
        ]

    def render_headings(self, width: int) -> Text:
        """Return the heading line, which omits the headings of columns that are not printed beneath it."""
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

    def _cell_with_heading_prefix(self, row: Row, index: int) -> Text:
        return Text(f"{self.headings[index].plain.lower()} ") + row[index]

    def _fit_columns_to_width(self, width: int) -> _ColumnPositions:
        """Choose the columns that are printed side by side on a terminal of the given width."""
        all_columns = range(len(self.headings))
        widths = [max(width_counts) for width_counts in self._widths]
        if _total_width(widths) <= width:
            return _ColumnPositions(all_columns, _column_offsets(widths))
        message_column = self._find_message_column()
        candidates = [n for n in all_columns if n != message_column and n not in self._optional]
        for count in range(len(candidates), 0, -1):
            width_counts = [(self.headings[n].cell_len, self._widths[n]) for n in candidates[:count]]
            if (shrunk := _shrink_to_fit(width_counts, width)) or count == 1:
                return _ColumnPositions(
                    candidates[:count], _column_offsets([*(shrunk or [0]), 0]), candidates[count:], message_column
                )
        return _ColumnPositions(all_columns, _column_offsets(widths))

    def _find_message_column(self) -> int | None:
        """Return the index of the message column, or None if there is none.

        That is the last column if it has a multi-word cell, and otherwise the column with the longest text. The
        first column names the row, so it is the message only if it is the only column.
        """
        last = len(self._text_widths) - 1
        longest = max(range(1, last + 1), key=lambda index: self._text_widths[index], default=last)
        if self._text_widths[last]:
            return last
        if self._text_widths[longest] >= MIN_MESSAGE_WIDTH:
            return longest
        # The heading of an empty last column must not take space from the columns that have content.
        return last if last and self._widths[last].total() == 1 else None


class Table:
    """A renderable table. The headings can be omitted to continue a table that is already printed."""

    def __init__(self, layout: TableLayout, rows: Sequence[Row], *, headings: bool = True) -> None:
        self._layout, self._rows, self._headings = layout, rows, headings
        for row in rows:
            layout.record_cell_widths(row)

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for line in self.render_lines(options.max_width):
            yield from line.render(console, end="\n")

    def render_lines(self, width: int, *, may_overflow: bool = False) -> Iterator[Text]:
        if self._headings:
            yield self._layout.render_headings(width)
        for row in self._rows:
            yield from self._layout.render_row(row, width, may_overflow=may_overflow)


@dataclass(frozen=True, slots=True)
class SummaryLine:
    """Short texts that are printed side by side. On a narrow terminal, the line is wrapped only between two texts."""

    items: Sequence[Text]

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        return self.render_lines(options.max_width)

    def render_lines(self, width: int) -> Iterator[Text]:
        line = Text()
        for item in self.items:
            if line and line.cell_len + len(_ITEM_SEPARATOR) + item.cell_len > width:
                yield line
                line = Text()
            line = Text(_ITEM_SEPARATOR).join([line, item]) if line else item
        yield line


@dataclass(frozen=True, slots=True)
class Pasteable:
    """Renders a part with its commands unbroken, even those wider than the terminal. A live view would crop them."""

    part: RenderableType

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        part, width = self.part, options.max_width
        if isinstance(part, Group | SummaryLine):
            yield from map(Pasteable, part.renderables if isinstance(part, Group) else part.render_lines(width))
        elif isinstance(part, Table):
            for line in part.render_lines(width, may_overflow=True):
                yield from line.render(console, end="\n")
        elif isinstance(part, Text) and find_commands(part.plain):
            for paragraph in part.split(allow_blank=True):
                for line in wrap_text(paragraph, width, may_overflow=True):
                    yield from Text().append_text(line).render(console, end="\n")
        else:
            yield part


def wrap_text(text: Text, width: int, *, may_overflow: bool = False) -> list[Text]:
    """Wrap text at spaces to the given width.

    A word that is longer than a line is broken after a comma or a slash or, failing that, at the end of the line.
    With ``may_overflow``, a command stays whole even if it is longer than a line.
    """
    breaks, used = [], 0
    for offset, piece in _unbreakable_pieces(text.plain, width, may_overflow):
        if used and used + cell_len(piece.rstrip()) > width and text.plain[:offset].strip():
            breaks.append(offset)
            used = 0
        used += cell_len(piece)
    lines = list(text.divide(breaks))
    for line in lines:
        line.rstrip()
    return lines


def _unbreakable_pieces(text: str, width: int, may_overflow: bool) -> Iterator[tuple[int, str]]:
    """Yield the offset and text of each piece that must stay on one line."""
    masked = text
    for start, end in find_commands(text) if may_overflow and cell_len(text) > width else ():
        masked = masked[:start] + _COMMAND_MASK * (end - start) + masked[end:]
    for word in _WORD.finditer(masked):
        if _COMMAND_MASK in word[0] or cell_len(word[0].rstrip()) <= width:
            yield word.start(), text[word.start() : word.end()]
            continue
        for part in _WORD_PART.finditer(word[0]):
            offset = word.start() + part.start()
            if cell_len(part[0].rstrip()) <= width:
                yield offset, part[0]
            else:
                yield from ((offset + index, letter) for index, letter in enumerate(part[0]))


def _lay_out_row_lines(cells: Row, starts: Sequence[int], width: int) -> list[Text]:
    """Return the lines of a row, with each cell at its column's offset or directly after an overlong cell.

    A row that is wider than the terminal continues on another line, in the same columns.
    """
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
    """Return one line with each cell at its column's offset or directly after an overlong cell."""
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
    """Return column widths that fit into ``width``, or an empty list if there are none.

    One column may be narrowed if only a few of its cells are much longer than the rest. Each item of ``columns`` holds
    the width of the heading and the number of cells of each width.
    """
    widths = [max(width_counts) for _, width_counts in columns]
    excess = _total_width(widths) - width
    if excess <= 0:
        return widths
    candidates = [
        (too_long, -length, index)
        for index, (heading, width_counts) in enumerate(columns)
        for length in width_counts
        if heading <= length <= min(widths[index] * _MAX_SHRUNK_FRACTION, widths[index] - excess)
        and _is_small_share_of_rows(too_long := _count_cells_wider_than(width_counts, length), width_counts.total() - 1)
    ]
    if not candidates:
        return []
    _, length, index = min(candidates)
    widths[index] = -length
    return widths


def _count_cells_wider_than(width_counts: Counter[int], length: int) -> int:
    return sum(count for width, count in width_counts.items() if width > length)


def _is_small_share_of_rows(cells: int, rows: int) -> bool:
    return cells < rows and (cells == 1 or 4 * cells < rows)
