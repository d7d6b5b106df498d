"""Fail over and rejoin, so that the former primary has diverged."""

from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.environment import Environment, Node

STREAMING = (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC)
ROWS_QUERY = "select string_agg(n::text, ',' order by n) from r"


async def rejoin(node: Node) -> None:
    await node.start_standby()
    await node.env.wait_until(lambda: node.state in STREAMING)


async def fail_over_after(env: Environment, *statements: str) -> Node:
    """Let the primary acknowledge statements that no standby receives, then fail over. Return the former primary."""
    primary, sync_standby = env.primary, env.sync_standby
    with primary.paused("walsender"):
        primary.partitioned = True  # The primary cannot drop its synchronous standby.
        async with primary.connect() as client:
            for statement in statements:
                await client.execute(statement)
        await primary.power_off()
    primary.partitioned = False
    await env.promote(sync_standby)
    return primary
