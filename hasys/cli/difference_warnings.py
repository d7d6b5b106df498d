"""Warn before a planned move to a node that has a breaking difference or a failed proof."""

from collections.abc import Callable

import click

from hasys.api.schema.proofs import ProofOutcome
from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.output_translation import echo, warn
from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.comparison import refresh_comparison

differences_yes_option = click.option(
    "-y", "--yes", is_flag=True, help="Do not ask for confirmation, even if the other node differs from the Active."
)


def format_warning(group: str, node: str, summary: str) -> str:
    """Return the warning about moving a group to a node that differs."""
    return msg(
        "cli_move.differences", t"warning: {group} may not work on {node}: {summary}; see 'hasys doctor diff {group}'"
    )


def confirm_planned_move(spec: pb.OperationSpec, ask: Callable[[str], None] | None) -> None:
    """Print a warning for each group that the operation would move to a node that differs, and then call ``ask``.

    Scripts pass no ``ask``, so that a difference never stops an unattended move, and no comparison delays it.
    """

    def is_moved(group: api.GroupView) -> bool:
        return group.name == spec.group if spec.group else group.active == spec.node

    async def fetch(cluster: ClusterClient) -> list[str]:
        if ask is not None:
            await refresh_comparison(cluster, is_moved, warn)
        return await _fetch_warnings(cluster, spec)

    warnings = run_with_client(fetch)
    for warning in warnings:
        echo(warning, err=True)
    if warnings and ask is not None:
        ask(msg("cli_move.confirm_differences", "Move anyway"))


async def _fetch_warnings(cluster: ClusterClient, spec: pb.OperationSpec) -> list[str]:
    groups = [group for group in (await cluster.status()).groups if spec.group in ("", group.name)]
    failures = {
        (group.name, result.node): get_prose(result, "trouble")
        for group in groups
        for result in group.proof.results
        if result.outcome == ProofOutcome.FAILED
    }
    if not (failures or any(group.differences for group in groups)):
        return []  # A forecast can take a new leader several seconds.
    forecast = await cluster.what_if(api.WhatIfRequest(operation=spec))
    warnings = [
        format_warning(group.name, group.target, get_prose(group, "differences"))
        for group in forecast.groups
        if group.differences
    ]
    return warnings + [
        msg(
            "cli_move.failed_proof",
            "warning: {group} may not work on {node}, where its last proof failed: {cause}",
            group=group.name,
            node=group.target,
            cause=cause,
        )
        for group in forecast.groups
        if group.target != group.node and (cause := failures.get((group.name, group.target)))
    ]
