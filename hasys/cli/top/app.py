"""The Textual application of ``hasys top``: its tables, key bindings and dialogs. Other modules supply the content."""

import asyncio

from rich.cells import cell_len
from rich.text import Text
from textual.app import App, ComposeResult
from textual.binding import Binding
from textual.coordinate import Coordinate
from textual.widgets import DataTable, Footer, Input, Static

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import ClusterClient
from hasys.cli.commands.operations import format_outcome, reword_operation_errors
from hasys.cli.output.printing import styled_state
from hasys.cli.output_translation import translate
from hasys.cli.top.actions import KEY_ACTIONS, ActionPrompt, prompt_for_key
from hasys.cli.top.cluster_state import COLUMNS, Row, Subject, build_rows, format_assumption, format_headline
from hasys.cli.top.details import render_details
from hasys.cli.top.screens import ConfirmationScreen, DetailScreen
from hasys.cli.top.status_feed import SnapshotFeed
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.util.commands import IdleTimeout
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import describe_operation, run_operation, with_job_wait

_OPERATION_TIMEOUT_SECONDS = IdleTimeout(90.0)
"""How long to wait for an operation. After that it continues and is reported as in progress."""
_COLORED_COLUMNS = ("PHASE", "STATE", "FAILOVER")
"""The columns whose values are colored according to their meaning."""
_HINT = msg("top.hint", "Tab: next table   Enter: details   Escape: back")

_CSS = """
#headline { height: auto; max-height: 4; text-style: bold; }
#note { height: auto; max-height: 8; }
Input { height: 1; border: none; padding: 0; display: none; }
Input:focus { border: none; }
Input.shown { display: block; }
DataTable { height: auto; background: ansi_default; scrollbar-size-horizontal: 0; }
DataTable > .datatable--header { text-style: bold underline; background: ansi_default; }
DataTable > .datatable--cursor { text-style: none; background: ansi_default; }
DataTable:focus > .datatable--cursor { text-style: reverse; }
#groups { min-height: 3; max-height: 35%; }
#nodes { min-height: 3; max-height: 25%; }
#monitors { max-height: 25%; }
#events { height: 1fr; min-height: 3; }
ConfirmationScreen { align: center middle; }
#ask { width: 76; max-width: 100%; height: auto; max-height: 100%; border: ascii; padding: 0 1; }
#ask OptionList { height: auto; max-height: 8; border: none; }
#ask .warning { text-style: bold; margin: 1 0; }
OptionList > .option-list--option-highlighted { text-style: reverse; }
"""


class PanelTable(DataTable[Text]):
    """The table of one panel. The selected row stays selected while the other rows change."""

    BINDINGS = [Binding("enter", "select_cursor", translate("Details"))]  # noqa: RUF012

    def __init__(self, panel: str) -> None:
        super().__init__(id=panel, cursor_type="row", zebra_stripes=False)
        self.panel = panel
        self._displayed_rows: list[Row] = []

    def on_mount(self) -> None:
        self.add_columns(*map(translate, COLUMNS[self.panel]))

    @property
    def selected_key(self) -> str | None:
        """The key of the selected row."""
        index = self.cursor_row
        return self._displayed_rows[index].key if 0 <= index < len(self._displayed_rows) else None

    @property
    def selected_overflow_text(self) -> str:
        """The text of the selected row's last cell if it does not fit on the screen, otherwise ""."""
        index = self.cursor_row
        if not 0 <= index < len(self._displayed_rows) or self.virtual_size.width <= self.size.width:
            return ""
        widths = [column.get_render_width(self) for column in self.ordered_columns[:-1]]
        text = translate(self._displayed_rows[index].cells[-1])
        return text if sum(widths) + cell_len(text) > self.size.width else ""

    def set_rows(self, new_rows: list[Row]) -> None:
        """Display ``new_rows``, updating the cells in place if the row keys are unchanged."""
        if [row.key for row in new_rows] != [row.key for row in self._displayed_rows]:
            self._rebuild_rows(new_rows)
        else:
            for row_index, (new, old) in enumerate(zip(new_rows, self._displayed_rows, strict=True)):
                for column, cell in enumerate(new.cells):
                    if cell != old.cells[column]:
                        self.update_cell_at(
                            Coordinate(row_index, column), self._format_cell(column, cell), update_width=True
                        )
        self._displayed_rows = new_rows

    def _rebuild_rows(self, new_rows: list[Row]) -> None:
        selected = self.selected_key
        self.clear()
        for row in new_rows:
            self.add_row(*(self._format_cell(column, cell) for column, cell in enumerate(row.cells)), key=row.key)
        self.move_cursor(row=next((n for n, row in enumerate(new_rows) if row.key == selected), 0), animate=False)

    def _format_cell(self, column: int, cell: str) -> Text:
        return styled_state(cell) if COLUMNS[self.panel][column] in _COLORED_COLUMNS else Text(translate(cell))


class TopApp(App[None]):
    """The full-screen terminal application of ``hasys top``.

    ``run_async`` returns when the user quits or an error, kept in ``failure``, occurs.
    """

    CSS = _CSS
    ENABLE_COMMAND_PALETTE = False
    BINDINGS = [  # noqa: RUF012
        *(Binding(c.key, f"offer('{c.key}')", translate(c.label)) for c in KEY_ACTIONS),
        Binding("slash", "filter", translate("Filter"), key_display="/"),
        Binding("q,ctrl+c", "quit", translate("Quit"), key_display="q"),
    ]

    def __init__(self, cluster: ClusterClient) -> None:
        super().__init__(ansi_color=True)  # the terminal's colors; none with NO_COLOR
        self.theme = "ansi-dark"
        self.feed = SnapshotFeed(cluster, self._schedule_redraw)
        self._redraw_pending = False
        self.failure: Exception | None = None
        self._cluster = cluster
        self._filter_text = ""
        self._highlighted_subject: Subject | None = None

    def compose(self) -> ComposeResult:
        yield Static(id="headline", markup=False)
        for panel in COLUMNS:
            yield PanelTable(panel)
        yield Static(translate(_HINT), id="note", markup=False)
        yield Input(
            id="filter",
            placeholder=translate(msg("top.filter_placeholder", "filter text; Enter applies it, Escape clears it")),
        )
        yield Footer()

    def on_mount(self) -> None:
        self.screen.set_focus(self.query_one("#groups"))
        self.run_worker(self._watch_cluster_until_error(), exit_on_error=False)
        self.set_interval(1.0, self.redraw)
        self.redraw()

    async def _watch_cluster_until_error(self) -> None:
        try:
            await self.feed.follow()
        except* HasysError as errors:
            self.failure = errors.exceptions[0]
            self.exit()

    # -- display

    def _schedule_redraw(self) -> None:
        """Schedule a single redraw for all changes that arrive before it runs."""
        if not self._redraw_pending:
            self._redraw_pending = True
            self.call_later(self.redraw)

    def redraw(self) -> None:
        """Update the screen from the current snapshot."""
        self._redraw_pending = False
        if not self.is_running or not self._screen_stack:
            return
        main_screen = self.screen_stack[0]
        for panel in COLUMNS:
            for table in main_screen.query(f"#{panel}").results(PanelTable):
                panel_rows = build_rows(self.feed.snapshot, panel, self._filter_text)
                table.display = panel != "monitors" or bool(panel_rows)
                table.set_rows(panel_rows)
        for line in main_screen.query("#headline").results(Static):
            line.update(self._headline())
        if isinstance(self.screen, DetailScreen) and self.screen.is_mounted:
            self.screen.redraw()

    def _headline(self) -> str:
        filtered = (
            "  " + translate(msg("top.filter_active", t"[filter: {self._filter_text}]")) if self._filter_text else ""
        )
        response_age = asyncio.get_running_loop().time() - self.feed.last_response_at
        headline = translate(format_headline(self.feed.snapshot, response_age)) + filtered
        assumption = format_assumption(self.feed.snapshot)
        return f"{headline}\n{translate(assumption)}" if assumption else headline

    def _show_status_message(self, text: str) -> None:
        self.screen_stack[0].query_one("#note", Static).update(translate(text))

    # -- key bindings

    @property
    def subject(self) -> Subject | None:
        """The object in the selected row."""
        table = self.focused
        if not isinstance(table, PanelTable) or table.selected_key is None:
            return None
        return Subject(table.panel, table.selected_key)

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Offer only the keys that apply to the focused table, and only on the main screen."""
        if action not in ("offer", "filter"):
            return True
        if len(self._screen_stack) != 1:
            return False
        if action == "filter":
            return not isinstance(self.focused, Input)
        panels = {c.key: c.panel for c in KEY_ACTIONS}
        return isinstance(self.focused, PanelTable) and self.focused.panel == panels[str(parameters[0])]

    def on_descendant_focus(self) -> None:
        self.refresh_bindings()

    def on_data_table_row_highlighted(self, event: DataTable.RowHighlighted) -> None:
        """Show the full text of a truncated row at the bottom of the screen."""
        table, subject = event.data_table, self.subject
        if isinstance(table, PanelTable) and table is self.focused and subject != self._highlighted_subject:
            self._highlighted_subject = subject
            self._show_status_message(table.selected_overflow_text or _HINT)

    def on_data_table_row_selected(self) -> None:
        """Open the details of the selected row when the user presses Enter."""
        subject = self.subject
        if subject is not None:
            self.push_screen(DetailScreen(self._headline, lambda: render_details(self.feed.snapshot, subject)))

    def action_offer(self, key: str) -> None:
        result = prompt_for_key(self.feed.snapshot, key, self.subject)
        if isinstance(result, ActionPrompt):
            self.push_screen(ConfirmationScreen(result), self._handle_choice)
        else:
            self._show_status_message(result)

    def _handle_choice(self, spec: pb.OperationSpec | None) -> None:
        if spec is None:
            self._show_status_message(msg("cli.not_confirmed", "not confirmed; nothing was done"))
        else:
            self.run_worker(self._execute_operation(spec), exit_on_error=False)

    async def _execute_operation(self, spec: pb.OperationSpec) -> None:
        self._show_status_message(describe_operation(spec) + " ...")
        try:
            with reword_operation_errors(spec):
                operation = await run_operation(
                    self._cluster,
                    with_job_wait(spec),
                    _OPERATION_TIMEOUT_SECONDS,
                    lambda update: self._show_status_message(get_prose(update.status, "message")),
                )
                self._show_status_message(format_outcome(spec, operation))
        except HasysError as error:
            self._show_status_message(str(error))

    def action_filter(self) -> None:
        filter_input = self.query_one("#filter", Input)
        filter_input.add_class("shown")
        self.screen.set_focus(filter_input)  # immediately, so that it receives the next key

    def on_input_changed(self, event: Input.Changed) -> None:
        if event.input.id == "filter":
            self._filter_text = event.value
            self.redraw()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        if event.input.id == "filter":
            self._close_filter_input()

    def on_key(self, event: object) -> None:
        if getattr(event, "key", "") == "escape" and len(self.screen_stack) == 1:
            self.query_one("#filter", Input).value = ""
            self._close_filter_input()

    def _close_filter_input(self) -> None:
        self.query_one("#filter").remove_class("shown")
        self.screen.set_focus(self.query_one("#groups"))
