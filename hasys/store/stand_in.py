"""Start the process that hands over replica records for an agent that cannot run.

See docs/development/architecture/pairs.md.
"""

import asyncio
import logging
import sys
from collections.abc import Callable

from hasys.config import NodeConfig
from hasys.model.placement_records import NodeState
from hasys.store.state_machine import ClusterStateMachine
from hasys.util import commands
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

COMMAND = (sys.executable, "-P", "-m", "hasys.reconciler.replicas.stand_in")
CHECK_SECONDS, MAX_RETRY_SECONDS, TIMEOUT_SECONDS = 1.0, 30.0, 60.0
AGENT_START_SECONDS = 10.0
"""The time for which the node is left to its agent, whose start the stand-in would delay."""


def is_awaited(node: str, status: pb.GroupStatus) -> bool:
    """Return whether another node may need a word from this node's agent before it can start the group."""
    assignment, directories = status.assignment, status.directories
    if assignment.node in ("", node):
        return False
    is_last_writer = directories.writer == node and directories.epoch < assignment.epoch
    return is_last_writer or any(record.requester == assignment.node for record in status.copies.values())


async def run_when_awaited(config: NodeConfig, machine: ClusterStateMachine, is_led_pair: Callable[[], bool]) -> None:
    """Run until cancelled. ``is_led_pair`` returns whether there is a leader, and this node may have tokens."""
    loop = asyncio.get_running_loop()
    ready_at, delay = loop.time(), CHECK_SECONDS
    while True:
        await asyncio.sleep(delay)
        node, awaited = machine.node(config.name), []
        if node is None or node.status.state == NodeState.READY or not is_led_pair():
            ready_at = loop.time()
        elif loop.time() - ready_at >= AGENT_START_SECONDS:
            groups = (obj.group for obj in machine.list("Group"))
            awaited = [group.metadata.name for group in groups if is_awaited(config.name, group.status)]
        delay = min(2 * delay, MAX_RETRY_SECONDS) if awaited else CHECK_SECONDS
        if awaited:
            try:
                await asyncio.to_thread(commands.run, (*COMMAND, str(config.path), *awaited), timeout=TIMEOUT_SECONDS)
            except commands.CommandError as error:
                log.warning("cannot hand over %s without the agent: %s", ", ".join(awaited), error)
