"""Connect the procedures of ``hasys protect`` and ``hasys unprotect`` to the terminal."""

from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

import click

from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.confirmation import confirm
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate, warn
from hasys.features.protect.commands import proposal
from hasys.features.protect.workflow.procedures.session import Session
from hasys.workflows.progress import Heartbeat


def create_session(timeout: float, *, dry_run: bool, yes: bool) -> Session:
    heartbeat = Heartbeat(print_message, warn)

    def run[Result](task: Callable[[ClusterClient], Coroutine[Any, Any, Result]]) -> Result:
        return run_with_client(lambda cluster: heartbeat.during(task(cluster)))

    return Session(run, heartbeat, warn, confirm, _ask, timeout, dry_run, yes)


def _ask(question: str) -> bool:
    with suppress(click.Abort):
        return proposal.can_prompt() and click.confirm(translate(question), default=False)
    return False
