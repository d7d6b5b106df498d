"""What ``hasys config set`` and ``unset`` print and ask, whatever their target is."""

import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field

import click

from hasys.cli.output.printing import print_json, print_message
from hasys.cli.output_translation import translate, warn
from hasys.model.coded_messages import msg
from hasys.model.setting_changes import SettingChange

MAX_SHOWN_CHARS = 100


def abridge(value: str) -> str:
    """Fit a value, which can be a whole script or file, on one line. The end of a command holds its arguments."""
    line, half = " ".join(value.split()), MAX_SHOWN_CHARS // 2
    return line if len(line) <= MAX_SHOWN_CHARS else f"{line[:half]} ... {line[-half:]}"


@dataclass(slots=True)
class ChangeOptions:
    """The options of one invocation. Call :meth:`confirm`, and if it returns True, make the change and :meth:`done`."""

    dry_run: bool = False
    yes: bool = False
    timeout: float = 300.0
    output: str = "text"
    _plan: dict[str, object] = field(default_factory=dict, init=False)

    def confirm(
        self, target: str, changes: Sequence[SettingChange], effects: Sequence[str] = (), *, disruptive: bool = False
    ) -> bool:
        """Show the changes and their effects, and return whether to make them.

        On a terminal, a ``disruptive`` change needs a confirmation. Raises ``click.Abort`` if the user declines.
        """
        self._plan = {
            "target": target,
            "changes": [asdict(change) for change in changes],
            "effects": list(effects) if changes else [],
            "disruptive": disruptive and bool(changes),
        }
        if not changes:
            self._finish(msg("config.unchanged", t"{target} already has these settings"))
            return False
        if self.output == "text":
            absent = translate(msg("config.not_set", "(not set)"))
            for change in changes:
                click.echo(f"{change.key}: {abridge(change.old) or absent} -> {abridge(change.new) or absent}")
            for effect in effects:
                print_message(effect)
        if self.dry_run:
            self._finish(msg("config.dry_run", "dry run: nothing was changed"))
            return False
        if disruptive and not self.yes and sys.stdin.isatty():
            question = msg("config.confirm", t"Change {target} now?")
            click.confirm(translate(question, err=True), abort=True, err=True)
        return True

    def progress(self, message: str) -> None:
        (print_message if self.output == "text" else warn)(message)

    def done(self, target: str, notes: Sequence[str] = ()) -> None:
        """Report success. ``notes`` say what the user still has to do."""
        self._finish(msg("config.changed", t"changed the settings of {target}"), notes, is_applied=True)

    def _finish(self, result: str, notes: Sequence[str] = (), *, is_applied: bool = False) -> None:
        if self.output == "json":
            print_json({**self._plan, "applied": is_applied, "notes": list(notes)})
            return
        for line in (result, *notes):
            print_message(line)
