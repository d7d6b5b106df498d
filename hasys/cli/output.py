"""Printing: tables for people, JSON for scripts. Colours only on a terminal that wants them."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, TypeAlias, TypeVar

import click
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp
from rich.cells import cell_len
from rich.console import Console, RenderableType
from rich.text import Text

from hasys.api.schema.convert import format_duration, format_time, nanoseconds
from hasys.cli.language import translate
from hasys.cli.tables import MESSAGE_INDENT, Table, TableLayout, wrap_text
from hasys.v1.api_pb2 import MemberView, NodeView

_Command = TypeVar("_Command", bound=Callable[..., Any])
TimeFormatter: TypeAlias = Callable[[Timestamp], str]

_GOOD, _CHANGING, _BAD, _INACTIVE = "green", "yellow", "bold red", "dim"
_STYLES = {
    **dict.fromkeys(("Ready", "Running", "Active", "Succeeded", "armed", "valid", "created"), _GOOD),
    **dict.fromkeys(
        ("Starting", "Stopping", "FailingOver", "Degraded", "Pending", "Drained", "NotReady", "Unknown", "Warning",
         "configured", "paused", "not redundant"), _CHANGING
    ),
    **dict.fromkeys(("Failed", "Blocked", "Lost", "Critical", "no quorum", "expired", "guard must run"), _BAD),
    **dict.fromkeys(("Standby", "Stopped", "Normal", "unchanged", "-"), _INACTIVE),
}  # fmt: skip
"""How a state looks; a word that is not here is printed plainly."""


_HALF_A_YEAR = timedelta(days=182)
_UNLIMITED_WIDTH = 100_000
"""Columns of a terminal without an edge."""


def output_option(*formats: str) -> Callable[[_Command], _Command]:
    """``-o FORMAT``; the first format is the default."""
    return click.option(
        "-o", "--output", type=click.Choice(formats), default=formats[0], show_default=True, help="Form of the output."
    )


def styled_state(state: str, *, english: bool = False) -> Text:
    """A word in the colour of its meaning."""
    return Text(state if english else translate(state), style=_STYLES.get(state, ""))


def format_role(member: MemberView | NodeView) -> str:
    """With its site, if that is another one."""
    return f"{member.role} at {member.site}" if member.site else member.role


def format_elapsed(span: Duration) -> str:
    """How long something took, to the millisecond (below one: to the microsecond); empty when that is not known."""
    total = nanoseconds(span)
    step = 1_000_000 if total >= 1_000_000 else 1_000
    rounded = Duration()
    rounded.FromNanoseconds(round(total / step) * step)
    return format_duration(rounded) if total else ""


def make_time_formatter(*, exact: bool = False) -> TimeFormatter:
    """How times are written: briefly for people before a terminal, who do not want them exactly; else as in JSON."""
    if exact or not stdout_console().is_terminal:
        return format_time
    now = datetime.now(UTC).astimezone()
    return lambda value: format_short_time(value, now)


def format_short_time(value: Timestamp, now: datetime) -> str:
    """``14:02:31`` today, ``12-21 14:02`` within half a year, else ``2024-12-21``; in the zone of this machine."""
    local = datetime.fromtimestamp(value.seconds, UTC).astimezone()
    if local.date() == now.date():
        return f"{local:%H:%M:%S}"
    return f"{local:%m-%d %H:%M}" if abs(now - local) < _HALF_A_YEAR else f"{local:%Y-%m-%d}"


def exact_option(command: _Command) -> _Command:
    """``--exact``."""
    help_text = "Times as in JSON: UTC, to the millisecond. Else a terminal shows those of this machine's clock."
    return click.option("--exact", is_flag=True, help=help_text)(command)


def make_table(
    columns: Sequence[str],
    rows: Iterable[Sequence[str | Text]],
    optional: Collection[str] = (),
    *,
    english: bool = False,
) -> Table:
    """Headings in bold, and cells in the colour of their meaning. ``optional``: columns that repeat what the words of a
    row say: a terminal that is too narrow does without."""
    return Table(_make_layout(columns, optional, english), [_make_cells(row, english) for row in rows])


def _make_layout(columns: Sequence[str], optional: Collection[str], english: bool) -> TableLayout:
    headings = [Text(column if english else translate(column), style="bold") for column in columns]
    return TableLayout(headings, [index for index, column in enumerate(columns) if column in optional])


def _make_cells(row: Sequence[str | Text], english: bool) -> list[Text]:
    return [cell if isinstance(cell, Text) else styled_state(cell, english=english) for cell in row]


class RowPrinter:
    """Rows that come one by one below a table, in its columns."""

    def __init__(
        self,
        columns: Sequence[str],
        rows: Iterable[Sequence[str | Text]] = (),
        optional: Collection[str] = (),
        *,
        english: bool = False,
    ) -> None:
        """``rows`` are in the table already; without any the first one gets the headings."""
        self._layout, self._has_headings, self._english = _make_layout(columns, optional, english), False, english
        for row in rows:
            self._layout.add_row(_make_cells(row, english))
            self._has_headings = True

    def print(self, row: Sequence[str | Text]) -> None:
        """The next row."""
        print_all([Table(self._layout, [_make_cells(row, self._english)], headings=not self._has_headings)])
        self._has_headings = True


def stdout_console() -> Console:
    """Standard output: as wide as it likes when it is no terminal, because nothing may be wrapped in a pipe."""
    if sys.stdout.isatty():
        return Console(no_color=bool(os.environ.get("NO_COLOR")), highlight=False)
    return Console(file=sys.stdout, width=_UNLIMITED_WIDTH, no_color=True, highlight=False, color_system=None)


def print_table(
    columns: Sequence[str],
    rows: Iterable[Sequence[str | Text]],
    optional: Collection[str] = (),
    *,
    english: bool = False,
) -> None:
    """Print a table; in a pipe no line ends in spaces."""
    print_all([make_table(columns, rows, optional, english=english)])


def print_all(parts: Iterable[RenderableType]) -> None:
    """Print renderable parts, one below the other."""
    console = stdout_console()
    for part in parts:
        click.echo(render_to_text(console, part))


def print_message(text: str) -> None:
    """Print what is to be read and not to be copied."""
    print_wrapped(translate(text), 0)


def print_wrapped(text: str, indent: int = MESSAGE_INDENT) -> None:
    """Print what is too long in several lines on a terminal. YAML goes on further to the right, where it still means
    the same."""
    for line in wrap_lines(text, stdout_console().width, indent):
        click.echo(line)


def wrap_lines(text: str, width: int, indent: int = MESSAGE_INDENT) -> Iterator[str]:
    """Lines that fit; what does not goes on below, further to the right."""
    for line in text.splitlines():
        margin = len(line) - len(line.lstrip()) + indent
        if cell_len(line) <= width:
            yield line.rstrip()
            continue
        first, *more = wrap_text(Text(line), width - margin)
        yield first.plain
        yield from (" " * margin + rest.plain for rest in more)


def render_to_text(console: Console, part: RenderableType) -> str:
    """The part as text for this terminal, no line ending in spaces. What is wider than the terminal is not cut: the
    terminal wraps it by itself."""
    with console.capture() as captured:
        console.print(part, crop=False)
    return "\n".join(line.rstrip() for line in captured.get().splitlines())


def pick_fields(message: Message, *fields: str) -> dict[str, Any]:
    """These fields of a message, by the names that scripts know."""
    descriptors = message.DESCRIPTOR.fields_by_name
    return {descriptors[field].json_name: getattr(message, field) for field in fields}


def print_json(value: object, *, compact: bool = False) -> None:
    """JSON for scripts: keys in the order that the contract shows; one line when it is one of a stream."""
    text = json.dumps(value, separators=(",", ":")) if compact else json.dumps(value, indent=2)
    click.echo(text)
