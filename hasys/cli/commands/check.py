"""The ``hasys check`` command, a monitoring plugin for Nagios, Icinga, Zabbix and compatible systems.

It follows the Monitoring Plugins guidelines: one line of the form ``SERVICE STATUS - summary | performance data``, and
an exit status from 0 to 3.
"""

import sys
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from enum import IntEnum
from typing import NoReturn

import click

from hasys.api.schema.adoption_view import is_with_other_manager
from hasys.api.schema.protobuf_time_conversion import format_time
from hasys.api.schema.service_state import (
    describe_service,
    has_blocked_writes,
    is_competing,
    is_lone_survivor,
    lacks_standby,
    list_lost_nodes,
)
from hasys.cli.cluster_connection import ClusterClient, DurationParam, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.current_status import complete_status
from hasys.cli.name_completion import group_option
from hasys.cli.output.drill_report import format_overdue_drill
from hasys.cli.output.proof_report import is_drill_refuted
from hasys.cli.output.status_headline import describe_divergence, is_starting_alone
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.message_codes import Code
from hasys.model.placement_records import Phase
from hasys.model.timing import format_seconds
from hasys.v1 import api_pb2 as api

CERTIFICATE_WARNING_PERIOD = timedelta(days=14)
"""A certificate that expires within this period causes a warning. hasys normally renews it much earlier."""
MAX_REPLICA_LAG_SECONDS = 600
"""The lag from which a remote replica is further behind than a slow WAN link explains."""
_WARNING_PHASES = (Phase.STARTING, Phase.STOPPING, Phase.DEGRADED)


class MonitoringPluginStatus(IntEnum):
    """The status of a monitoring plugin. The value is the exit status, and the name is printed."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


def find_problems(status: api.StatusResponse, now: datetime) -> Iterator[tuple[MonitoringPluginStatus, str]]:
    """Yield the severity and description of each problem in the cluster.

    A problem is critical if a group does not serve its clients, or lacks writes that it has acknowledged to them.
    """
    if not status.cluster.quorum and not (status.groups and is_lone_survivor(status)):
        # A store that has restarted without a majority may not know the groups that are down.
        level = MonitoringPluginStatus.WARNING if status.groups else MonitoringPluginStatus.CRITICAL
        yield level, "no majority: failover is not possible"
    for group in status.groups:
        if group.diverged_writes:
            yield MonitoringPluginStatus.CRITICAL, describe_divergence(group, format_time).removesuffix(".")
        if group.stopped:
            continue
        if is_with_other_manager(group):
            yield MonitoringPluginStatus.WARNING, f"{group.name} is not managed by hasys: {group.reason}"
            continue
        detail = f": {group.reason}" if group.reason else ""
        if group.phase not in (Phase.RUNNING, *_WARNING_PHASES) or has_blocked_writes(group):
            yield MonitoringPluginStatus.CRITICAL, f"{group.name} is {group.phase}{detail}"
        elif group.phase != Phase.RUNNING:
            yield MonitoringPluginStatus.WARNING, f"{group.name} is {group.phase}{detail}"
        elif not group.redundant and lacks_standby(group) and list_lost_nodes(status):
            yield MonitoringPluginStatus.WARNING, describe_service([group]).removesuffix(".")
        elif not group.redundant and not (group.diverged_writes and group.only_differences):
            yield (
                MonitoringPluginStatus.WARNING,
                f"{group.name} would not survive the loss of its node: {group.alone or 'no other node'}",
            )
        if group.in_maintenance:
            yield MonitoringPluginStatus.WARNING, f"{group.name} is in maintenance mode"
        if group.paused:
            yield MonitoringPluginStatus.WARNING, f"{group.name}: automatic failover is paused"
        if group.drill.trouble and not is_drill_refuted(group):
            yield (
                MonitoringPluginStatus.WARNING,
                f"{group.name} failed its drill on {group.drill.node}: {group.drill.trouble}",
            )
        if group.drill_overdue:
            yield MonitoringPluginStatus.WARNING, f"{group.name}: {format_overdue_drill(group.name)}"
        for resource_view in group.resources:
            for replica in resource_view.copies:
                if problem := _replica_problem(replica):
                    detail = f": {replica.why}" if replica.why else ""
                    yield (
                        MonitoringPluginStatus.WARNING,
                        f"the replica of {group.name} on {replica.node} is {problem}{detail}",
                    )
        for monitor in group.monitors:
            if monitor.state == "Failed":
                yield (
                    MonitoringPluginStatus.WARNING,
                    f"{group.name}: {monitor.name} on {monitor.node}: {monitor.message or 'failed'}",
                )
    is_waiting = is_starting_alone(status)  # The messages would advise commands.
    for node in status.nodes:
        if is_competing(node, status):
            yield MonitoringPluginStatus.WARNING, f"{node.name} is on another side of the cluster that also serves"
        elif node.state not in ("Ready", "Drained"):
            detail = f": {node.message}" if node.message and not is_waiting else ""
            yield MonitoringPluginStatus.WARNING, f"{node.name} is {node.state}{detail}"
        elif node.state == "Ready" and node.message and node.message_code != Code.CERTIFICATE_EXPIRING:
            yield MonitoringPluginStatus.WARNING, f"{node.name}: {node.message}"
        expires_at = node.certificate_ends.ToDatetime(UTC) if node.HasField("certificate_ends") else None
        if expires_at is not None and expires_at - now < CERTIFICATE_WARNING_PERIOD:
            yield MonitoringPluginStatus.WARNING, f"the certificate of {node.name} expires on {expires_at:%Y-%m-%d}"


def _replica_problem(replica: api.CopyView) -> str:
    """Describe a replica that is stale or broken, or return "" if it is neither.

    Without this check, such a replica would be noticed only after the loss of a whole site.
    """
    if replica.state == "Following" and replica.age.seconds >= MAX_REPLICA_LAG_SECONDS:
        return f"{format_seconds(replica.age.seconds)} old"
    return "unusable" if replica.state == "Broken" else ""


def format_result(status: api.StatusResponse, now: datetime) -> tuple[MonitoringPluginStatus, str]:
    """Return the overall status and the output line, which lists the worst problem first.

    A ``|`` in a message is replaced, because that character starts the performance data.
    """
    problems = sorted(find_problems(status, now), key=lambda problem: -problem[0])
    level = problems[0][0] if problems else MonitoringPluginStatus.OK
    groups, nodes = status.groups, status.nodes
    running = sum(group.phase == Phase.RUNNING for group in groups)
    ready = sum(node.state == "Ready" for node in nodes)
    healthy = f"{running} group{'' if running == 1 else 's'} running on {ready} node{'' if ready == 1 else 's'}"
    summary = "; ".join(text for _, text in problems) or healthy
    performance_data = f"groups={running};;;0;{len(groups)} nodes={ready};;;0;{len(nodes)}"
    return level, f"HASYS {level.name} - {' '.join(summary.replace('|', '/').split())} | {performance_data}"


class MonitoringPluginCommand(click.Command):
    """A command that reports usage errors as UNKNOWN, because click's exit status 2 would mean CRITICAL."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.UsageError as e:
            _print_and_exit(*_format_error(MonitoringPluginStatus.UNKNOWN, e.format_message()))


@click.command(cls=MonitoringPluginCommand)
@group_option("Check only this group.")
@click.option(
    "--timeout",
    type=DurationParam(),
    default="10s",
    show_default=True,
    help="How long to wait for the cluster to respond.",
)
@context_option
def check(group: str, timeout: float) -> None:
    """Check the cluster as a monitoring plugin.

    Prints one line for Nagios, Icinga or Zabbix. Exit status: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN.
    """

    async def fetch(cluster: ClusterClient) -> api.StatusResponse:
        return await complete_status(await cluster.status(group, timeout=timeout), group)

    try:
        status = run_with_client(fetch)
        if group and not any(view.name == group for view in status.groups):
            raise NotFound(f"group {group!r} not found")
        level, text = format_result(status, datetime.now(UTC))
    except Refused as e:
        level, text = _format_error(MonitoringPluginStatus.UNKNOWN, str(e))
    except HasysError as e:  # All servers may be down; UNKNOWN is only for faults of the plugin.
        level, text = _format_error(MonitoringPluginStatus.CRITICAL, str(e))
    _print_and_exit(level, text)


def _format_error(level: MonitoringPluginStatus, message: str) -> tuple[MonitoringPluginStatus, str]:
    return level, f"HASYS {level.name} - {' '.join(message.replace('|', '/').split())}"


def _print_and_exit(level: MonitoringPluginStatus, text: str) -> NoReturn:
    click.echo(text)
    sys.exit(level)
