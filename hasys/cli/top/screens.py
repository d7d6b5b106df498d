"""The screens that open over the tables: the detail page and the confirmation dialog."""

from collections.abc import Callable

from textual.app import ComposeResult
from textual.binding import Binding
from textual.containers import Vertical, VerticalScroll
from textual.screen import ModalScreen, Screen
from textual.widgets import Footer, Input, OptionList, Static

from hasys.cli.output.printing import wrap_lines
from hasys.cli.output_translation import translate
from hasys.cli.top.actions import ActionPrompt
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb


class DetailScreen(Screen[None]):
    """Shows continuously updated details of one row. Escape returns to the tables."""

    BINDINGS = [  # noqa: RUF012
        Binding("escape,enter", "app.pop_screen", translate("Back")),
        Binding("q", "app.quit", translate("Quit")),
    ]

    def __init__(self, get_heading: Callable[[], str], get_text: Callable[[], str]) -> None:
        super().__init__()
        self._get_heading, self._get_text = get_heading, get_text

    def compose(self) -> ComposeResult:
        yield Static(id="headline", markup=False)
        with VerticalScroll(can_focus=True):
            yield Static(id="details", markup=False)
        yield Footer()

    def on_mount(self) -> None:
        self.redraw()
        self.set_focus(self.query_one(VerticalScroll))

    def redraw(self) -> None:
        """Update the page from the current state."""
        self.query_one("#headline", Static).update(self._get_heading())
        self.query_one("#details", Static).update(
            "\n".join(wrap_lines(translate(self._get_text()), self.size.width - 2))
        )


class ConfirmationScreen(ModalScreen[pb.OperationSpec | None]):
    """The confirmation dialog for an action. Its result is the chosen operation, or None if the user declines."""

    BINDINGS = [Binding("escape", "no", translate(msg("top.choice_cancel", "No, cancel")), priority=True)]  # noqa: RUF012

    def __init__(self, prompt: ActionPrompt) -> None:
        super().__init__()
        self._prompt = prompt
        self._chosen_spec: pb.OperationSpec | None = None

    def compose(self) -> ComposeResult:
        with Vertical(id="ask"):
            yield Static(translate(self._prompt.question), markup=False, classes="question")
            if self._prompt.warning:
                yield Static(translate(self._prompt.warning), markup=False, classes="warning")
            options = (
                translate(msg("top.choice_yes", "Yes: {message}", message=choice.label))
                for choice in self._prompt.choices
            )
            yield OptionList(translate(msg("top.choice_cancel", "No, cancel")), *options, markup=False)
            if self._prompt.confirmation_text:
                yield Input(
                    placeholder=translate(
                        msg(
                            "top.type_to_confirm",
                            "type {name} and press Enter to confirm",
                            name=self._prompt.confirmation_text,
                        )
                    ),
                    id="typed",
                )
            yield Static(translate(msg("top.dialog_hint", "Up/Down, Enter: select    Escape: cancel")), markup=False)

    def on_mount(self) -> None:
        choices = self.query_one(OptionList)
        choices.highlighted = 0
        self.set_focus(choices)

    def action_no(self) -> None:
        self.dismiss(None)

    def on_option_list_option_selected(self, event: OptionList.OptionSelected) -> None:
        if event.option_index == 0:
            self.dismiss(None)
            return
        self._chosen_spec = self._prompt.choices[event.option_index - 1].spec
        if not self._prompt.confirmation_text:
            self.dismiss(self._chosen_spec)
            return
        text_input = self.query_one(Input)
        text_input.add_class("shown")
        self.set_focus(text_input)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        """Confirm only if the user typed exactly the required text."""
        event.stop()
        self.dismiss(self._chosen_spec if event.value.strip() == self._prompt.confirmation_text else None)
