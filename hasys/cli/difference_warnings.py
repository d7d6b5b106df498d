"""Warn before a planned move to a node that differs from the Active in a way that would break the service."""

from __future__ import annotations

from collections.abc import Callable

import click

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.output_translation import echo
from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

differences_yes_option = click.option(
    "--yes", is_flag=True, help="Do not ask for confirmation, even if the other node differs from the Active."
)


def format_warning(group: str, node: str, summary: str) -> str:
    """Return the warning about moving a group to a node that differs."""
    return msg(
        "cli_move.differences",
        "warning: {group} may not work on {node}: {summary}; see 'hasys diff {group}'",
        group=group,
        node=node,
        summary=summary,
    )


def confirm_planned_move(spec: pb.OperationSpec, ask: Callable[[str], None] | None) -> None:
    """Print a warning for each group that the operation would move to a node that differs, and then call ``ask``.

    Scripts pass no ``ask``, so that a difference never stops an unattended move.
    """
    warnings = run_with_client(lambda cluster: _fetch_warnings(cluster, spec))
    for warning in warnings:
        echo(warning, err=True)
    if warnings and ask is not None:
        ask(msg("cli_move.confirm_differences", "Move anyway"))


async def _fetch_warnings(cluster: ClusterClient, spec: pb.OperationSpec) -> list[str]:
    groups = (await cluster.status()).groups
    if not any(group.differences for group in groups if spec.group in ("", group.name)):
        return []  # A forecast can take a new leader several seconds.
    forecast = await cluster.what_if(api.WhatIfRequest(operation=spec))
    return [
        format_warning(group.name, group.target, get_prose(group, "differences"))
        for group in forecast.groups
        if group.differences
    ]
