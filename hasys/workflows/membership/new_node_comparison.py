"""Find out whether a node that has just joined groups differs from their Active in a way that would break them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hasys.model.coded_messages import msg, restore_codes
from hasys.util.waiting import Attempts
from hasys.workflows.installation.preflight import supports_new_features

if TYPE_CHECKING:
    from hasys.api.client import Client

REPORT_TIMEOUT_SECONDS = 30.0
"""The time to wait for the node's first report. The status shows the result of a later one."""
_POLL_SECONDS = 1.0


async def describe_breaking_differences(client: Client, node: str, groups: Sequence[str]) -> list[str]:
    """Return a message for each group in which the node has breaking differences that are not accepted."""
    if not groups or not await supports_new_features(client):
        return []
    pending = groups
    async for _ in Attempts(REPORT_TIMEOUT_SECONDS, _POLL_SECONDS):
        while pending and not await _is_report_pending(client, pending[0], node):
            pending = pending[1:]
        if not pending:
            break
    return [
        msg(
            "member_workflow.node_differs",
            "{group} may not work on {node}: {summary}; see 'hasys diff {group}'",
            group=view.name,
            node=node,
            summary=restore_codes(view.differences[node], view.codes),
        )
        for view in (await client.status()).groups
        if view.name in groups and node in view.differences
    ]


async def _is_report_pending(client: Client, group: str, node: str) -> bool:
    response = await client.differences(group)
    # No node reports on a group that runs no program.
    return node in response.unreported and response.compared > 0
