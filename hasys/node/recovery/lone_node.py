"""Stop the groups of a node that systemd runs, while there is no majority to do so."""

import asyncio
from contextlib import suppress

from hasys.config import NodeConfig
from hasys.guard import agent_restart
from hasys.guard.client import GuardUnavailable, connect
from hasys.model.coded_messages import msg
from hasys.node.installation.systemd_unit_installer import role_unit_name
from hasys.node.recovery.quorum_override import POLL_SECONDS
from hasys.util import systemd
from hasys.workflows.progress import with_timeout

_FENCE_TIMEOUT_SECONDS = 120.0


def fence_groups(config: NodeConfig) -> None:
    """Stop the agent, and wait until the guard has fenced every group for that reason. Raises ``TimedOut``.

    Unlike a stop of the node's service, this needs neither a majority nor a working agent.
    """
    unit = role_unit_name(config, "agent")
    systemd.stop(unit, [unit], systemd.TIMEOUT_SECONDS)
    with suppress(OSError):  # Without a run directory there is no guard. Otherwise the wait below fails.
        agent_restart.announce_stop(config.run_dir)
    timeout = config.initial_cluster_timing().agent_grace + _FENCE_TIMEOUT_SECONDS
    pending = msg(
        "lone_node.not_fenced_yet", "the groups are not fenced yet; see 'hasys node logs {node}'", node=config.name
    )
    asyncio.run(with_timeout(timeout, _wait_until_fenced(config), lambda: pending))


async def _wait_until_fenced(config: NodeConfig) -> None:
    try:
        async with connect(config.guard_socket) as guard:
            while any(group["planned"] for group in (await guard.status())["groups"]):  # noqa: ASYNC110
                await asyncio.sleep(POLL_SECONDS)
    except GuardUnavailable:
        return  # The guard fences what is left when it starts again.
