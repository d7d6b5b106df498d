"""Ask for consent to a plan that a command has printed."""

import sys

import click

from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused


def confirm_plan(*, yes: bool) -> bool:
    """Return whether the plan that was just printed may be carried out."""
    question = translate(msg("cli_module.confirm_apply", "Apply this?"))
    return yes or (sys.stdin.isatty() and click.confirm(question, default=True))


def confirm(*, default: bool) -> None:
    """Ask whether to continue. Raises :class:`Refused` if there is no terminal."""
    if not sys.stdin.isatty():
        raise Refused(msg("cli_module.not_confirmed", "nothing was changed; add --yes to apply it"))
    click.confirm(translate(msg("cli_module.confirm_apply", "Apply this?")), default=default, abort=True)
