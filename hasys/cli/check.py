"""``hasys check``: one line and an exit status for Nagios, Icinga, Zabbix and whatever else runs such plugins.

The form is that of the Monitoring Plugins guidelines: ``SERVICE STATUS - what | figures``, 0 to 3.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from enum import IntEnum
from typing import NoReturn

import click

from hasys.cli.context import context_option
from hasys.cli.drillview import DRILL_OVERDUE_MESSAGE
from hasys.cli.names import group_option
from hasys.cli.session import DurationParam, run_with_client
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.records import Phase
from hasys.model.timing import format_seconds
from hasys.v1 import api_pb2 as api

CERTIFICATE_WARNING_PERIOD = timedelta(days=14)
"""Of a certificate: hasys renews it well before, unless something is wrong."""
MAX_REPLICA_LAG_SECONDS = 600
"""Seconds after which a copy at another site is behind more than a slow line explains."""
_WARNING_PHASES = (Phase.STARTING, Phase.STOPPING, Phase.DEGRADED)


class PluginStatus(IntEnum):
    """The exit status."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


def find_problems(status: api.StatusResponse, now: datetime) -> Iterator[tuple[PluginStatus, str]]:
    """What is not as it should be. Critical: people are served nobody, or nobody would take over."""
    if not status.cluster.quorum:
        yield PluginStatus.CRITICAL, "no majority: nothing would fail over"
    for group in status.groups:
        if group.stopped:
            continue
        detail = f": {group.reason}" if group.reason else ""
        if group.phase not in (Phase.RUNNING, *_WARNING_PHASES):
            yield PluginStatus.CRITICAL, f"{group.name} is {group.phase}{detail}"
        elif group.phase != Phase.RUNNING:
            yield PluginStatus.WARNING, f"{group.name} is {group.phase}{detail}"
        elif not group.redundant:
            yield (
                PluginStatus.WARNING,
                f"{group.name} would not survive the loss of its node: {group.alone or 'no other node'}",
            )
        if group.paused:
            yield PluginStatus.WARNING, f"{group.name}: automatic failover is off"
        if group.drill.trouble:
            yield PluginStatus.WARNING, f"{group.name} would not come up on {group.drill.node}: {group.drill.trouble}"
        if group.drill_overdue:
            yield PluginStatus.WARNING, f"{group.name}: {DRILL_OVERDUE_MESSAGE}"
        for resource_view in group.resources:
            for replica in resource_view.copies:
                if problem := _replica_problem(replica):
                    detail = f": {replica.why}" if replica.why else ""
                    yield PluginStatus.WARNING, f"the copy of {group.name} on {replica.node} is {problem}{detail}"
        for monitor in group.monitors:
            if monitor.state == "Failed":
                yield (
                    PluginStatus.WARNING,
                    f"{group.name}: {monitor.name} on {monitor.node}: {monitor.message or 'failed'}",
                )
    for node in status.nodes:
        if node.state not in ("Ready", "Drained"):
            yield PluginStatus.WARNING, f"{node.name} is {node.state}{f': {node.message}' if node.message else ''}"
        elif node.state == "Ready" and node.message and not node.message.startswith("its certificate"):
            yield PluginStatus.WARNING, f"{node.name}: {node.message}"
        expires_at = node.certificate_ends.ToDatetime(UTC) if node.HasField("certificate_ends") else None
        if expires_at is not None and expires_at - now < CERTIFICATE_WARNING_PERIOD:
            yield PluginStatus.WARNING, f"the certificate of {node.name} ends on {expires_at:%Y-%m-%d}"


def _replica_problem(replica: api.CopyView) -> str:
    """What only the loss of a whole site would show: a copy there that is old, or none."""
    if replica.state == "Following" and replica.age.seconds >= MAX_REPLICA_LAG_SECONDS:
        return f"{format_seconds(replica.age.seconds)} old"
    return "of no use" if replica.state == "Broken" else ""


def format_result(status: api.StatusResponse, now: datetime) -> tuple[PluginStatus, str]:
    """The worst first, all on one line: ``|`` begins the figures."""
    problems = sorted(find_problems(status, now), key=lambda problem: -problem[0])
    level = problems[0][0] if problems else PluginStatus.OK
    groups, nodes = status.groups, status.nodes
    running = sum(group.phase == Phase.RUNNING for group in groups)
    ready = sum(node.state == "Ready" for node in nodes)
    summary = "; ".join(text for _, text in problems) or f"{running} groups run on {ready} nodes"
    performance_data = f"groups={running};;;0;{len(groups)} nodes={ready};;;0;{len(nodes)}"
    return level, f"HASYS {level.name} - {' '.join(summary.replace('|', '/').split())} | {performance_data}"


class PluginCommand(click.Command):
    """The status of wrong usage, 2, would wake somebody up."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.UsageError as e:
            _print_and_exit(*_format_error(PluginStatus.UNKNOWN, e.format_message()))


@click.command(cls=PluginCommand)
@group_option("This group alone.")
@click.option("--timeout", type=DurationParam(), default="10s", show_default=True, help="For the cluster's answer.")
@context_option
def check(group: str, timeout: float) -> None:
    """One line for Nagios, Icinga, Zabbix: exit status 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN."""
    try:
        status = run_with_client(lambda cluster: cluster.status(group, timeout=timeout))
        if group and not any(view.name == group for view in status.groups):
            raise NotFound(f"there is no group {group!r}")
        level, text = format_result(status, datetime.now(UTC))
    except Refused as e:
        level, text = _format_error(PluginStatus.UNKNOWN, str(e))
    except HasysError as e:  # the guidelines keep UNKNOWN for the plugin's own faults: all servers may be dead
        level, text = _format_error(PluginStatus.CRITICAL, str(e))
    _print_and_exit(level, text)


def _format_error(level: PluginStatus, message: str) -> tuple[PluginStatus, str]:
    return level, f"HASYS {level.name} - {' '.join(message.replace('|', '/').split())}"


def _print_and_exit(level: PluginStatus, text: str) -> NoReturn:
    click.echo(text)
    sys.exit(level)
