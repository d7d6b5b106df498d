"""The ``hasys top`` command."""

import asyncio
import contextlib
import os
import signal
import sys

import click

from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.current_status import fetch_status
from hasys.cli.optional_dependencies import requires_extra
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused


@click.command()
@context_option
def top() -> None:
    """Show a live full-screen view of the cluster, with operator actions.

    Tab switches between tables, Enter shows the details of a row, and / filters the rows. The keys for actions are
    listed at the bottom of the screen, and every action asks for confirmation. If no server responds, top reports that
    and keeps retrying.
    """
    if not (sys.stdin.isatty() and sys.stdout.isatty()) or os.environ.get("TERM", "dumb") == "dumb":
        raise Refused(msg("top.needs_terminal", "top needs a terminal; in a script or a pipe, use 'hasys status -w'"))
    with requires_extra("top"):
        import textual  # noqa: F401  # fail before contacting the cluster
    run_with_client(_run)


async def _run(cluster: ClusterClient) -> None:
    """Run the application. The first request precedes taking over the terminal, so that its error stays readable."""
    status = await fetch_status(cluster)
    from hasys.cli.top.app import TopApp  # imported lazily because Textual is large

    app = TopApp(cluster)
    app.feed.snapshot = app.feed.snapshot.with_status(status)
    loop = asyncio.get_running_loop()
    for signal_number in (signal.SIGTERM, signal.SIGHUP):
        with contextlib.suppress(NotImplementedError):
            loop.add_signal_handler(signal_number, app.exit)
    await app.run_async()
    if app.failure is not None:
        raise app.failure
