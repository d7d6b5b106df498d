"""Connect the procedures of ``hasys protect`` and ``hasys unprotect`` to the terminal."""

from __future__ import annotations

from contextlib import suppress

import click

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.confirmation import confirm
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate, warn
from hasys.features.protect.commands import proposal
from hasys.features.protect.workflow.procedures.session import Session


def create_session(timeout: float, *, dry_run: bool, yes: bool) -> Session:
    return Session(run_with_client, print_message, warn, confirm, _ask, timeout, dry_run, yes)


def _ask(question: str) -> bool:
    with suppress(click.Abort):
        return proposal.can_prompt() and click.confirm(translate(question), default=False)
    return False
