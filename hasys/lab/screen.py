"""The output of the demo: a live display on a terminal, and plain timestamped lines elsewhere."""

import sys
import time
from collections.abc import Sequence
from types import TracebackType

import click
lazy from rich.console import Group, RenderableType
lazy from rich.live import Live
lazy from rich.table import Table
lazy from rich.text import Text

from hasys.lab.feed import Status, StatusFeed, brief
from hasys.lab.instruments import Instrument
from hasys.lab.records import Question

_CELL_SECONDS = 0.2
"""The time that one cell of the client's timeline covers."""
_CELL_COUNT = 72


class Screen:
    """Prints the demo's narration and status as plain lines, for logs and pipes.

    The status is printed whenever its summary changes.
    """

    def __init__(self) -> None:
        self._started_at = time.monotonic()
        self._last_status_line = ""

    def __enter__(self) -> Screen:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Release the terminal."""

    def say(self, text: str) -> None:
        """Show one line of narration."""
        click.echo(f"{self._timestamp()}  {text}")

    def follow(self, feed: StatusFeed) -> None:
        """Start showing the cluster's status."""
        feed.on_change(self._print_status)

    def listen(self, probe: Instrument) -> None:
        """Start showing the client's measurements, if this screen can draw them."""

    def _timestamp(self) -> str:
        return f"{time.monotonic() - self._started_at:5.1f} s"

    def _print_status(self, status: Status) -> None:
        line = brief(status)
        if line != self._last_status_line:
            self._last_status_line = line
            click.echo(f"{self._timestamp()}    status: {line}")


class Terminal(Screen):
    """A live display, drawn by rich, of the status, the client's timeline and the narration so far."""

    def __init__(self) -> None:
        super().__init__()
        self._narration: list[str] = []
        self._feed: StatusFeed | None = None
        self._probe: Instrument | None = None
        self._live = self._start_live()

    def _start_live(self) -> Live:
        live = Live(get_renderable=self._render, refresh_per_second=8)
        live.start()
        return live

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._live.stop()

    def say(self, text: str) -> None:
        self._narration.append(f"{self._timestamp()}  {text}")
        self._live.refresh()

    def follow(self, feed: StatusFeed) -> None:
        self._feed = feed

    def listen(self, probe: Instrument) -> None:
        self._probe = probe

    def _render(self) -> RenderableType:
        parts: list[RenderableType] = []
        status = self._feed.latest if self._feed else None
        if status is not None:
            parts += [_status_table(status), Text()]
        if self._probe is not None:
            parts += [_timeline(self._probe), Text()]
        return Group(*parts, *(Text(line) for line in self._narration))


_STYLES = {
    "Ready": "green", "Running": "green", "Active": "bold green", "Standby": "cyan", "Lost": "bold red",
    "Failed": "bold red", "FailingOver": "yellow", "Starting": "yellow", "Stopping": "yellow", "NotReady": "yellow",
}  # fmt: skip


def _status_table(status: Status) -> RenderableType:
    table = Table(title=f"cluster {status['cluster']['name']}, leader {status['cluster'].get('leader') or '-'}")
    groups: Sequence[Status] = status["groups"]
    for column in ("node", "state", *(f"group {g['name']}" for g in groups), "resources"):
        table.add_column(column)
    for node in status["nodes"]:
        name = node["name"]
        roles = [_styled(g.get("nodes", {}).get(name, "")) for g in groups]
        resources = [
            f"{r['name']} {_styled(r['state'])}" for g in groups for r in g["resources"] if r.get("node") == name
        ]
        table.add_row(name, _styled(node["state"]), *roles, ", ".join(resources))
    return table


def _styled(state: str) -> str:
    style = _STYLES.get(state)
    return f"[{style}]{state}[/{style}]" if style else state


def _timeline(probe: Instrument) -> RenderableType:
    """Draw the client's last seconds. A cell is green if all its requests were answered, and red if none was."""
    end = time.monotonic() - _CELL_SECONDS
    text = Text("client  ")
    for share in answered_share(
        probe.questions(end - _CELL_COUNT * _CELL_SECONDS),
        end - _CELL_COUNT * _CELL_SECONDS,
        _CELL_SECONDS,
        _CELL_COUNT,
    ):
        text.append("█", style="dim" if share is None else "green" if share == 1 else "red" if share == 0 else "yellow")
    text.append(f"  the last {_CELL_COUNT * _CELL_SECONDS:.0f} s")
    return text


def answered_share(questions: Sequence[Question], start: float, cell: float, cells: int) -> list[float | None]:
    """Return the fraction of answered requests in each of ``cells`` time slices, or None for a slice without
    requests.
    """
    sent, answered = [0] * cells, [0] * cells
    for q in questions:
        i = int((q.sent - start) / cell)
        if q.sent >= start and i < cells:
            sent[i] += 1
            answered[i] += q.received is not None
    return [a / n if n else None for a, n in zip(answered, sent, strict=True)]


def open_screen() -> Screen:
    """Return a live display if standard output is a terminal, otherwise a screen that prints lines."""
    return Terminal() if sys.stdout.isatty() else Screen()
