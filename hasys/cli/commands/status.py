"""The ``hasys status`` command."""

import asyncio
from contextlib import suppress
from typing import Any

import click
from rich.console import Group as Stack
from rich.console import RenderableType
from rich.live import Live
from rich.text import Text

from hasys.api.schema.internal_commands import is_internal
from hasys.api.schema.json_output import status_json
from hasys.api.schema.unfinished_commands import describe_record
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option, context_path
from hasys.cli.current_status import complete_status
from hasys.cli.name_completion import GROUP, group_option, name_from_argument_or_option
from hasys.cli.observed_events import in_time_order
from hasys.cli.output.cluster_status_tables import render_events, render_status
from hasys.cli.output.printing import make_time_formatter, output_option, print_json, print_renderables, stdout_console
from hasys.cli.output.status_overview import render_overview
from hasys.cli.output_translation import echo, translate, warn
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, HasysError, NotFound, Unavailable
from hasys.portable import IS_WINDOWS
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_EVENTS_READ = 100
"""More than are shown, because one command can leave dozens of internal events."""
_EVENTS_SHOWN = 8

_STALE_AFTER_SECONDS = 2.5
"""The live view shows a warning after this long without an update. Updates normally arrive every second."""


@click.command()
@click.argument("name", metavar="[GROUP]", type=GROUP, required=False, default="")
@group_option("Same as the GROUP argument.")
@click.option("-w", "--watch", is_flag=True, help="Keep showing changes until Ctrl-C.")
@click.option("--repeat", is_flag=True, help="With -w -o json, also print the status every second as a heartbeat.")
@output_option("table", "wide", "json")
@context_option
def status(name: str, group: str, watch: bool, repeat: bool, output: str) -> None:
    """Show where each service runs, and whether it would survive a failure.

    With GROUP, shows that group with all its resources and monitors. -o wide adds the internals of the cluster, such as
    its leader and the leases. With -o json -w, prints one JSON object per line at each change.
    """
    group = name_from_argument_or_option(name, group)
    if repeat and not (watch and output == "json"):
        raise click.UsageError(msg("cli_status.repeat_needs_watch", "--repeat requires -w -o json"))
    if not watch:
        try:
            run_with_client(lambda cluster: _print_once(cluster, group, output))
        except Unavailable:
            _report_unfinished_restore()
            _report_standalone_mode()
            raise
        _warn_about_client_certificate()
    elif output == "json" or not stdout_console().is_terminal:
        run_with_client(lambda cluster: _print_status_changes(cluster, group, output, repeat=repeat))
    else:
        run_with_client(lambda cluster: _run_live_view(cluster, group, output))


def _warn_about_client_certificate() -> None:
    """Warn if this client's certificate ends soon. The cluster cannot, because it keeps no list of clients."""
    from hasys.api.client import load_context
    from hasys.api.client.certificate_renewal import credentials_of
    from hasys.util.certificate_validity import EXPIRY_WARNING_SECONDS

    with suppress(ConfigRefused):
        files = credentials_of(load_context(context_path()))
        if (seconds := files.seconds_left()) < EXPIRY_WARNING_SECONDS and not files.is_temporary():
            warn(
                msg(
                    "cli_status.client_certificate_expiring",
                    "hasys: warning: {certificate} expires in {days} days and has not renewed itself; if this "
                    "machine's clock is right, run 'hasys cluster cert renew DIRECTORY' for it on a server that has "
                    "the CA key",
                    certificate=files.certificate,
                    days=int(seconds // 86_400),
                )
            )


async def _complete(status: api.StatusResponse, group: str) -> api.StatusResponse:
    """Return ``status`` with what this machine observes. Raise ``NotFound`` if ``group`` is given and unknown."""
    await complete_status(status, group)
    if group and not any(g.name == group for g in status.groups):
        raise NotFound(msg("cli_status.group_not_found", t"Group/{group}: no such group"))
    return status


def _render(status: api.StatusResponse, group: str, output: str) -> RenderableType:
    if output == "wide":
        return render_status(status, make_time_formatter())
    return render_overview(status, make_time_formatter(), lists_parts=bool(group))


async def _print_once(cluster: ClusterClient, group: str, output: str) -> None:
    current = await _complete(await cluster.status(group), group)
    if not current.cluster.quorum:
        _report_standalone_mode()
        if (restore := _report_unfinished_restore()) and output == "json":
            current.cluster.unfinished_commands.append(restore)
    if output == "json":
        print_json(status_json(current))
        if not current.cluster.quorum:
            warn(
                msg(
                    "cli_status.no_majority",
                    "hasys: warning: no majority: showing the state that one server has stored",
                )
            )
    else:
        print_renderables([_render(current, group, output)])
        for text in _describe_unfinished_commands(current, group):
            echo("\n" + text)  # A remedy that was wrapped like the tables could not be pasted.


def _report_unfinished_restore() -> pb.UnfinishedCommand | None:
    if IS_WINDOWS:
        return None
    from hasys.node.recovery.unfinished_restore import describe_restore, find_restore

    if record := find_restore(context_path()):
        warn(describe_restore(record))
    return record


def _report_standalone_mode() -> None:
    if IS_WINDOWS:
        return
    from hasys.node.config_discovery import find_own_member
    from hasys.node.standalone.notice import describe_standalone

    with suppress(HasysError):
        if (config := find_own_member(context_path())) is not None and config.standalone_marker.exists():
            warn(describe_standalone(config))


def _describe_unfinished_commands(status: api.StatusResponse, group: str) -> list[str]:
    records = (record for record in status.cluster.unfinished_commands if not group or record.group in (group, ""))
    return [describe_record(record, has_quorum=status.cluster.quorum) for record in records]


async def _print_status_changes(cluster: ClusterClient, group: str, output: str, *, repeat: bool) -> None:
    previous = ""
    async for update in cluster.watch_status(group):
        current = await _complete(update, group)
        summary = _summary_line(current) if output != "json" else str(_without_volatile_fields(status_json(current)))
        if summary == previous and not repeat:
            continue  # Servers repeat the status every second as a keep-alive.
        previous = summary
        if output == "json":
            print_json(status_json(current), compact=True)
        else:
            click.echo(summary)


def _without_volatile_fields(status: dict[str, Any]) -> dict[str, Any]:
    """Return the status without its timestamp, countdowns and live metrics, which do not count as a change."""
    nodes = [{key: value for key, value in node.items() if key != "figures"} for node in status["nodes"]]
    cluster = {key: value for key, value in status["cluster"].items() if key != "time"}
    groups = [{key: value for key, value in group.items() if key != "startsIn"} for group in status["groups"]]
    return {"cluster": cluster, "nodes": nodes, "groups": groups}


def _summary_line(status: api.StatusResponse) -> str:
    """Return the one-line summary that is printed for each change when the output is not a terminal."""
    nodes = " ".join(f"{n.name}={n.state}" for n in status.nodes)
    groups = " ".join(f"{g.name}={g.phase}@{g.active or '-'}" for g in status.groups)
    return f"leader={status.cluster.leader or '-'} {nodes} {groups}".rstrip()


class _LiveView:
    """The live status display, which shows the latest page and a warning when updates are overdue."""

    def __init__(self, live: Live) -> None:
        self._live = live
        self._clock = asyncio.get_running_loop().time
        self._page: RenderableType = ""
        self._updated_at = self._clock()

    def show(self, page: RenderableType) -> None:
        """Display a new page."""
        self._page, self._updated_at = page, self._clock()
        self._live.update(page, refresh=True)

    def warn_if_stale(self) -> None:
        """Add a warning to the display if the next update is overdue."""
        elapsed = self._clock() - self._updated_at
        if elapsed > _STALE_AFTER_SECONDS:
            note = Text(
                "\n"
                + translate(
                    msg(
                        "cli_status.no_response",
                        "no server has responded for {seconds:.0f} s; retrying",
                        seconds=elapsed,
                    )
                ),
                style="bold red",
            )
            self._live.update(Stack(self._page, note), refresh=True)


async def _run_live_view(cluster: ClusterClient, group: str, output: str) -> None:
    """Redraw the status at each change. While no server answers, the last page stays visible with a warning."""
    first = await _complete(await cluster.status(group), group)
    with Live(console=stdout_console(), auto_refresh=False) as live:
        view = _LiveView(live)

        def show(current: api.StatusResponse, events: list[pb.Event]) -> None:
            notices = (Text(translate(text), style="bold") for text in _describe_unfinished_commands(current, group))
            history = (Text(), render_events(events, make_time_formatter())) if events else ()
            view.show(Stack(*notices, _render(current, group, output), *history))

        async def follow() -> None:
            events, listed = list[pb.Event](), None
            async for update in cluster.watch_status(group):
                show(await _complete(update, group), events)
                # Without a leader, a listing takes a second, in which the client looks for one.
                if (version := (update.resource_version, update.cluster.uncommitted_event)) != listed:
                    events = await _latest_events(cluster, group) or events
                    listed = version
                    show(update, events)

        show(first, [])
        follow_task = asyncio.ensure_future(follow())
        while not (await asyncio.wait((follow_task,), timeout=1.0))[0]:
            view.warn_if_stale()
        await follow_task


async def _latest_events(cluster: ClusterClient, group: str) -> list[pb.Event]:
    with suppress(HasysError):
        response = await cluster.list("Event", group, limit=_EVENTS_READ, observed=True)
        return in_time_order(o.event for o in response.objects if not is_internal(o.event))[-_EVENTS_SHOWN:]
    return []
