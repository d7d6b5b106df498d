"""Have the agent stop the groups that a shutdown could not hand over (docs/development/architecture/fencing.md)."""

import asyncio
import os
import signal
from contextlib import suppress

from hasys.api.schema.prose_fields import get_prose
from hasys.config import NodeConfig
from hasys.guard.agent_restart import GRACE_SECONDS
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.process_entry import hasys_command
from hasys.node.recovery.local_client import request_operation
from hasys.util import async_commands, commands
from hasys.util.group_state_files import AGENT_SOCKET
from hasys.util.role_lock import RoleLock
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.progress import ProgressCallback

POLL_SECONDS = 0.2
REPLY_SECONDS = 5.0
EXIT_SECONDS = 10.0
MAX_AGENT_STARTS = 3


async def stop_groups(config: NodeConfig, on_progress: ProgressCallback) -> None:
    """Return once the groups have stopped. Raise ``Refused`` if the agent gives up or stays away."""
    agent, last_message = _StandInAgent(config), ""
    spec = pb.OperationSpec(type=pb.OperationSpec.Drain, node=config.name)
    try:
        async for _ in (attempts := Attempts(GRACE_SECONDS, POLL_SECONDS)):
            status = None
            with suppress(TimeoutError):
                async with asyncio.timeout(REPLY_SECONDS):
                    status = await request_operation(config.run_dir / AGENT_SOCKET, spec)
            if status is None:
                if agent.ensure_running():
                    continue
                break
            message = get_prose(status, "message")
            if status.state == "Succeeded":
                return
            if status.state == "Failed":
                raise Refused(message)
            attempts.end_in(GRACE_SECONDS)
            if message != last_message:
                on_progress(last_message := message)
    finally:
        await agent.stop()
    raise Refused(msg("hand_over.no_agent", "the agent does not respond; see its log"))


class _StandInAgent:
    """Runs an agent while the node has none. A freeze kills the agent, and systemd starts no new one during a stop."""

    def __init__(self, config: NodeConfig) -> None:
        self._config, self._lock = config, RoleLock(config.run_dir, "agent")
        self._task: asyncio.Task[None] | None = None
        self._starts = 0

    def ensure_running(self) -> bool:
        """Start an agent if no other process will, and return whether there is hope for one."""
        config = self._config
        is_supervised = config.auto_restart and RoleLock(config.run_dir, "supervisor").recorded_holder()
        if is_supervised or self._lock.recorded_holder() or (self._task is not None and not self._task.done()):
            return True
        if self._starts == MAX_AGENT_STARTS:
            return False
        self._starts += 1
        self._task = asyncio.create_task(self._run())
        return True

    async def _run(self) -> None:
        environment = {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"}
        with suppress(commands.CommandError):
            command = hasys_command(self._config, "agent", "run")
            await async_commands.run(command, timeout=commands.UNTIL_STALLED, capture=False, environment=environment)

    async def stop(self) -> None:
        if self._task is None or self._task.done():
            return
        if agent := self._lock.recorded_holder():
            with suppress(ProcessLookupError):
                os.kill(agent.pid, signal.SIGTERM)
        with suppress(TimeoutError):
            await asyncio.wait_for(self._task, EXIT_SECONDS)
