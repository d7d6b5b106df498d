"""Bring the comparison of nodes up to date for a command that acts on it. Otherwise it lags behind an upgrade."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import group_steps
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, TimedOut
from hasys.v1 import api_pb2 as api
from hasys.workflows.node_calls import call_step, list_reachable_servers
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client

TIMEOUT_SECONDS = 30.0
SILENCE_SECONDS = 3.0
"""The time after which the user is told what the command is waiting for."""


async def refresh_comparison(
    cluster: Client, is_affected: Callable[[api.GroupView], bool], on_message: ProgressCallback
) -> None:
    """Have the nodes of some groups report their facts now, and warn of those that have not finished in time.

    This never fails. Without the permission, a leader or a recent agent, the periodic comparison is all there is.
    """
    pending: set[str] = set()

    async def ask(node: str, rereads: bool) -> bool:
        pending.add(node)
        try:
            is_complete = await call_step(cluster, node, group_steps.report_facts(rereads))
        except TimedOut:
            return False
        except HasysError:
            pending.discard(node)
            return False
        if is_complete:
            pending.discard(node)
        return is_complete

    notice = msg("comparison.running", "comparing the nodes ...")
    timer = asyncio.get_running_loop().call_later(SILENCE_SECONDS, on_message, notice)
    try:
        with suppress(HasysError, TimeoutError):
            async with asyncio.timeout(TIMEOUT_SECONDS):
                nodes = await _list_compared_nodes(cluster, is_affected)
                # In the second round, each node examines the keys that the others have discovered in the first.
                for rereads in (True, False):
                    results = await asyncio.gather(*(ask(node, rereads) for node in nodes))
                    nodes = [node for node, is_complete in zip(nodes, results, strict=True) if is_complete]
    finally:
        timer.cancel()
    if pending:
        on_message(
            msg(
                "comparison.unfinished",
                "warning: the comparison has not finished on {names}, so a recent change may go unnoticed",
                names=", ".join(sorted(pending)),
            )
        )


async def _list_compared_nodes(cluster: Client, is_affected: Callable[[api.GroupView], bool]) -> list[str]:
    """Return the reachable nodes of the affected groups that run programs."""
    status, found = await cluster.status(), set[str]()
    reachable = set(list_reachable_servers(status)) if status.cluster.quorum else set()
    for group in filter(is_affected, status.groups):
        nodes = reachable.intersection(group.nodes)
        if len(nodes) < 2 or nodes <= found:
            continue
        if group.uncompared or group.differences or (await cluster.differences(group.name)).compared:
            found |= nodes
    return sorted(found)
