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
from hasys.cli.drillview import OVERDUE
from hasys.cli.names import group_option
from hasys.cli.session import Seconds, talk
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.records import Phase
from hasys.model.timing import show
from hasys.v1 import api_pb2 as api

ENDS_SOON = timedelta(days=14)
"""Of a certificate: hasys renews it well before, unless something is wrong."""
OLD = 600
"""Seconds after which a copy at another site is behind more than a slow line explains."""
_LATER = (Phase.STARTING, Phase.STOPPING, Phase.DEGRADED)


class Level(IntEnum):
    """The exit status."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


def judge(status: api.StatusResponse, now: datetime) -> Iterator[tuple[Level, str]]:
    """What is not as it should be. Critical: people are served nobody, or nobody would take over."""
    if not status.cluster.quorum:
        yield Level.CRITICAL, "no majority: nothing would fail over"
    for group in status.groups:
        if group.stopped:
            continue
        why = f": {group.reason}" if group.reason else ""
        if group.phase not in (Phase.RUNNING, *_LATER):
            yield Level.CRITICAL, f"{group.name} is {group.phase}{why}"
        elif group.phase != Phase.RUNNING:
            yield Level.WARNING, f"{group.name} is {group.phase}{why}"
        elif not group.redundant:
            yield (
                Level.WARNING,
                f"{group.name} would not survive the loss of its node: {group.alone or 'no other node'}",
            )
        if group.paused:
            yield Level.WARNING, f"{group.name}: automatic failover is off"
        if group.drill.trouble:
            yield Level.WARNING, f"{group.name} would not come up on {group.drill.node}: {group.drill.trouble}"
        if group.drill_overdue:
            yield Level.WARNING, f"{group.name}: {OVERDUE}"
        for files in group.resources:
            for copy in files.copies:
                if how := _useless(copy):
                    why = f": {copy.why}" if copy.why else ""
                    yield Level.WARNING, f"the copy of {group.name} on {copy.node} is {how}{why}"
        for one in group.monitors:
            if one.state == "Failed":
                yield Level.WARNING, f"{group.name}: {one.name} on {one.node}: {one.message or 'failed'}"
    for node in status.nodes:
        if node.state not in ("Ready", "Drained"):
            yield Level.WARNING, f"{node.name} is {node.state}{f': {node.message}' if node.message else ''}"
        elif node.state == "Ready" and node.message and not node.message.startswith("its certificate"):
            yield Level.WARNING, f"{node.name}: {node.message}"
        ends = node.certificate_ends.ToDatetime(UTC) if node.HasField("certificate_ends") else None
        if ends is not None and ends - now < ENDS_SOON:
            yield Level.WARNING, f"the certificate of {node.name} ends on {ends:%Y-%m-%d}"


def _useless(copy: api.CopyView) -> str:
    """What only the loss of a whole site would show: a copy there that is old, or none."""
    if copy.state == "Following" and copy.age.seconds >= OLD:
        return f"{show(copy.age.seconds)} old"
    return "of no use" if copy.state == "Broken" else ""


def line(status: api.StatusResponse, now: datetime) -> tuple[Level, str]:
    """The worst first, all on one line: ``|`` begins the figures."""
    found = sorted(judge(status, now), key=lambda one: -one[0])
    level = found[0][0] if found else Level.OK
    groups, nodes = status.groups, status.nodes
    running = sum(group.phase == Phase.RUNNING for group in groups)
    ready = sum(node.state == "Ready" for node in nodes)
    what = "; ".join(text for _, text in found) or f"{running} groups run on {ready} nodes"
    figures = f"groups={running};;;0;{len(groups)} nodes={ready};;;0;{len(nodes)}"
    return level, f"HASYS {level.name} - {' '.join(what.replace('|', '/').split())} | {figures}"


class Plugin(click.Command):
    """The status of wrong usage, 2, would wake somebody up."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.UsageError as e:
            _end(*_trouble(Level.UNKNOWN, e.format_message()))


@click.command(cls=Plugin)
@group_option("This group alone.")
@click.option("--timeout", type=Seconds(), default="10s", show_default=True, help="For the cluster's answer.")
@context_option
def check(group: str, timeout: float) -> None:
    """One line for Nagios, Icinga, Zabbix: exit status 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN."""
    try:
        status = talk(lambda cluster: cluster.status(group, timeout=timeout))
        if group and not any(one.name == group for one in status.groups):
            raise NotFound(f"there is no group {group!r}")
        level, text = line(status, datetime.now(UTC))
    except Refused as e:
        level, text = _trouble(Level.UNKNOWN, str(e))
    except HasysError as e:  # the guidelines keep UNKNOWN for the plugin's own faults: all servers may be dead
        level, text = _trouble(Level.CRITICAL, str(e))
    _end(level, text)


def _trouble(level: Level, why: str) -> tuple[Level, str]:
    return level, f"HASYS {level.name} - {' '.join(why.replace('|', '/').split())}"


def _end(level: Level, text: str) -> NoReturn:
    click.echo(text)
    sys.exit(level)
