"""Restart the servers of a PostgreSQL database in the order that their pending settings require.

The standbys come first. A standby must have at least the limits of its primary, such as ``max_connections``, and a
value with which PostgreSQL cannot start then stops the procedure before it reaches the primary. A lowered limit takes
the opposite order, so the standbys that still wait for one are restarted after the primary.

Each step depends only on what is pending at that moment, so an interrupted run is completed by running it again.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import postgresql_steps
from hasys.model.coded_messages import msg
from hasys.model.errors import TimedOut
from hasys.workflows.node_calls import call_step
from hasys.workflows.postgresql.settings import Servers

if TYPE_CHECKING:
    from hasys.api.client import Client

DEFAULT_TIMEOUT_SECONDS = 600.0
"""The time that the restart of one server may take."""
POLL_SECONDS = 0.2


async def primary_to_restart(cluster: Client, name: str, node: str, *, force: bool) -> str:
    """Return the node of the primary if :func:`restart_pending` would restart that server, and otherwise ""."""
    servers = await Servers.find(cluster, name)
    if servers.primary not in servers.select(node):
        return ""
    is_reported = any(r.details.config.pending_restart for r in servers.view.replicas if r.node == servers.primary)
    # A file that was edited causes a pending restart only when the server reloads it.
    return servers.primary if force or is_reported or (await servers.reload(servers.primary)).names else ""


async def restart_pending(
    cluster: Client,
    name: str,
    report: Callable[[str], None],
    *,
    node: str = "",
    force: bool = False,
    timeout: float = DEFAULT_TIMEOUT_SECONDS,
) -> list[str]:
    """Restart each server that has a pending restart, and return their nodes. Raise ``Refused`` or ``TimedOut``.

    With ``node``, only that server is considered. With ``force``, a server is restarted even if nothing is pending.
    """
    servers = await Servers.find(cluster, name)
    pending = {each: await servers.reload(each) for each in servers.select(node)}
    standbys, restarted = [each for each in pending if each != servers.primary], []

    async def restart(each: str, *, wait_for_limits: bool = False) -> None:
        report(
            msg("postgresql_restart.primary", "restarting the primary on {node}", node=each)
            if each == servers.primary
            else msg("postgresql_restart.standby", "restarting the standby on {node}", node=each)
        )
        await call_step(
            cluster, each, postgresql_steps.restart(*servers.database.key, wait_for_limits), timeout=timeout
        )
        restarted.append(each)
        if not node:
            await _wait_until_recovered(cluster, name, servers, timeout)

    for each in standbys:
        if set(pending[each].names) - set(pending[each].lowered) or (force and not pending[each].lowered):
            await restart(each)
    if servers.primary in pending and (force or pending[servers.primary].names):
        await restart(servers.primary)
    for each in standbys:
        if pending[each].lowered:
            await restart(each, wait_for_limits=True)
    if not node:
        servers.report_skipped(report)
    return restarted


async def _wait_until_recovered(cluster: Client, name: str, before: Servers, timeout: float) -> None:
    """Wait until the same servers run as ``before``, and a standby can take over again if one could."""
    try:
        async with asyncio.timeout(timeout):
            while True:
                now = await Servers.find(cluster, name)
                is_redundant = any(replica.can_take_over for replica in now.view.replicas)
                if (
                    now.primary == before.primary
                    and set(now.standbys) >= set(before.standbys)
                    and is_redundant >= any(replica.can_take_over for replica in before.view.replicas)
                ):
                    return
                if now.primary not in ("", before.primary):
                    break
                await asyncio.sleep(POLL_SECONDS)
    except TimeoutError:
        raise TimedOut(_incomplete_message(before.group)) from None
    raise TimedOut(_incomplete_message(before.group))


def _incomplete_message(group: str) -> str:
    return msg(
        "postgresql_restart.incomplete",
        "the servers have not returned to their previous roles; check 'hasys postgresql status {group}', and run this "
        "command again to continue",
        group=group,
    )
