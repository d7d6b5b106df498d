"""Output helpers: tables for users and JSON for scripts. Colors are used only on a terminal that allows them."""

import json
import os
import re
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta

import click
from google.protobuf.timestamp_pb2 import Timestamp
from rich.cells import cell_len
from rich.console import Console, RenderableType
from rich.text import Text

from hasys.api.schema.displayed_status import effective_role
from hasys.api.schema.protobuf_time_conversion import format_time
from hasys.cli.output.tables import MESSAGE_INDENT, Pasteable, Table, TableLayout, wrap_text
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.model.terms import standard_term
from hasys.v1.api_pb2 import MemberView, NodeView

type TimeFormatter = Callable[[Timestamp], str]

_GOOD, _CHANGING, _BAD, _INACTIVE = "green", "yellow", "bold red", "dim"
_STYLES = {
    **dict.fromkeys(("Ready", "Running", "Active", "Succeeded", "armed", "valid", "created"), _GOOD),
    **dict.fromkeys(
        ("Starting", "Stopping", "FailingOver", "Degraded", "Pending", "Drained", "NotReady", "Unknown", "Warning",
         "configured", "paused", "maintenance"), _CHANGING
    ),
    **dict.fromkeys(("Failed", "Blocked", "Lost", "Critical", "expired"), _BAD),
    **dict.fromkeys(("Standby", "Stopped", "Normal", "unchanged", "-"), _INACTIVE),
}  # fmt: skip
"""The style of each state. Other words are printed without a style."""


_HALF_A_YEAR = timedelta(days=182)
_PATH_LINE = re.compile(r" */\S*")
"""A line that is only a path stays whole, so that it can be copied."""
_UNLIMITED_WIDTH = 100_000
"""The console width that is used when the output is not a terminal, so that no line is wrapped."""


def output_option[CommandFunction: Callable[..., object]](
    *formats: str,
) -> Callable[[CommandFunction], CommandFunction]:
    """Return the ``-o FORMAT`` option. The first format is the default."""
    return click.option(
        "-o", "--output", type=click.Choice(formats), default=formats[0], show_default=True, help="Output format."
    )


def styled_state(state: str, *, english: bool = False) -> Text:
    """Return a state in its color, translated unless ``english`` is set. A pipe then gets the name of the API."""
    text = (standard_term(state) if sys.stdout.isatty() else state) if english else translate(state)
    return Text(text, style=_STYLES.get(state, ""))


def format_role_and_site(member: MemberView | NodeView) -> str:
    """Return a member's current role, followed by its site if it has one."""
    role = effective_role(member) if isinstance(member, MemberView) else member.role
    return msg("status_view.role_at_site", t"{role} at {member.site}") if member.site else role


def make_time_formatter(*, exact: bool = False) -> TimeFormatter:
    """Return a formatter for short local times on a terminal, or for times as in JSON elsewhere or with ``exact``."""
    if exact or not stdout_console().is_terminal:
        return format_time
    now = datetime.now(UTC).astimezone()
    return lambda value: format_short_time(value, now)


def format_short_time(value: Timestamp, now: datetime) -> str:
    """Return a local time as ``14:02:31`` if it is today, as ``12-21 14:02`` within half a year, else as
    ``2024-12-21``.
    """
    local = datetime.fromtimestamp(value.seconds, UTC).astimezone()
    if local.date() == now.date():
        return f"{local:%H:%M:%S}"
    return f"{local:%m-%d %H:%M}" if abs(now - local) < _HALF_A_YEAR else f"{local:%Y-%m-%d}"


def exact_times_option[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    """Add the ``--exact`` option to a command."""
    help_text = "Show times in UTC with milliseconds, as in JSON. By default, a terminal shows local time."
    return click.option("--exact", is_flag=True, help=help_text)(command)


def make_table(
    columns: Sequence[str],
    rows: Iterable[Sequence[str | Text]],
    optional: Collection[str] = (),
    *,
    english: bool = False,
) -> Table:
    """Return a table with bold headings and with states in their colors.

    ``optional`` names the columns that only repeat information in a row's message. They are omitted if the terminal is
    too narrow.
    """
    return Table(_make_layout(columns, optional, english), [_make_cells(row, english) for row in rows])


def _make_layout(columns: Sequence[str], optional: Collection[str], english: bool) -> TableLayout:
    headings = [Text(column if english else translate(column), style="bold") for column in columns]
    return TableLayout(headings, [index for index, column in enumerate(columns) if column in optional])


def _make_cells(row: Sequence[str | Text], english: bool) -> list[Text]:
    return [cell if isinstance(cell, Text) else styled_state(cell, english=english) for cell in row]


class RowPrinter:
    """Prints rows one at a time, aligned with the columns of a table that may already be on the screen."""

    def __init__(
        self,
        columns: Sequence[str],
        rows: Iterable[Sequence[str | Text]] = (),
        optional: Collection[str] = (),
        *,
        english: bool = False,
    ) -> None:
        """Create a printer. ``rows`` have already been printed; if there are none, the first new row gets the
        headings.
        """
        self._layout, self._has_headings, self._english = _make_layout(columns, optional, english), False, english
        for row in rows:
            self._layout.record_cell_widths(_make_cells(row, english))
            self._has_headings = True

    def print(self, row: Sequence[str | Text]) -> None:
        """Print the next row."""
        print_renderables([Table(self._layout, [_make_cells(row, self._english)], headings=not self._has_headings)])
        self._has_headings = True


def stdout_console() -> Console:
    """Return a console for standard output. Outside a terminal it has no colors and never wraps lines."""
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
    """Print a table without trailing spaces."""
    print_renderables([make_table(columns, rows, optional, english=english)])


def print_renderables(parts: Iterable[RenderableType]) -> None:
    """Print renderable objects one below the other."""
    console = stdout_console()
    for part in parts:
        click.echo(render_to_text(console, part))


def print_message(text: str) -> None:
    """Translate a message and print it wrapped to the terminal's width. Commands stay whole."""
    print_wrapped(translate(text), 0)


def print_wrapped(text: str, indent: int = MESSAGE_INDENT) -> None:
    """Print text, wrapping the lines that are too long for the terminal.

    Continuation lines are indented, so that wrapped YAML keeps its meaning.
    """
    for line in wrap_lines(text, stdout_console().width, indent):
        click.echo(line)


def wrap_lines(text: str, width: int, indent: int = MESSAGE_INDENT) -> Iterator[str]:
    """Yield the lines of ``text`` wrapped to ``width``.

    Continuation lines are indented by a further ``indent`` columns.
    """
    for line in text.splitlines():
        margin = len(line) - len(line.lstrip()) + indent
        if cell_len(line) <= width or _PATH_LINE.fullmatch(line):
            yield line.rstrip()
            continue
        first, *more = wrap_text(Text(line), width - margin, may_overflow=True)
        yield first.plain
        yield from (" " * margin + rest.plain for rest in more)


def render_to_text(console: Console, part: RenderableType) -> str:
    """Return a renderable object as text for ``console``, without trailing spaces.

    Lines that are wider than the terminal are not cropped, because the terminal wraps them.
    """
    with console.capture() as captured:
        console.print(Pasteable(part), crop=False)
    return "\n".join(line.rstrip() for line in captured.get().splitlines())


def print_json(value: object, *, compact: bool = False) -> None:
    """Print a value as JSON, keeping the documented key order. ``compact`` prints one line, for use in a stream."""
    text = json.dumps(value, separators=(",", ":")) if compact else json.dumps(value, indent=2)
    click.echo(text)
