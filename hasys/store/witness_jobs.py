"""Start the job steps that are addressed to a witness. On every other member, the agent runs them."""

import asyncio
import logging
import os
import sys
from collections.abc import Sequence
from contextlib import closing

from hasys.config import NodeConfig
from hasys.model.node_jobs import is_job_command
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.util import commands
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

STEP_TIMEOUT_SECONDS = 900.0
HELPER_COMMAND = (sys.executable, "-P", "-m", "hasys.node.witness_job_step")


def is_pending_job_step(operation: pb.Operation, node: str) -> bool:
    """Return whether the leader has delegated a job step to the node, and no result has been reported."""
    spec, status = operation.spec, operation.status
    is_job = spec.type == pb.OperationSpec.Run and spec.node == node and not spec.user and is_job_command(spec.command)
    return is_job and status.state == "Running" and not status.run.outcome


class WitnessJobRunner:
    """Runs each step in a process of its own, so that the store is never delayed."""

    def __init__(self, config: NodeConfig, machine: ClusterStateMachine) -> None:
        self._config = config
        self._machine = machine
        self._wakeup = asyncio.Event()
        machine.subscribe(self._on_change)

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes or any(is_pending_job_step(change.object.operation, self._config.name) for change in changes):
            self._wakeup.set()

    async def run(self) -> None:
        """Start each pending step once, until cancelled."""
        started: set[str] = set()
        async with asyncio.TaskGroup() as tasks:
            while await self._wakeup.wait():
                self._wakeup.clear()
                operations = (obj.operation for obj in self._machine.list("Operation"))
                pending = {op.metadata.name for op in operations if is_pending_job_step(op, self._config.name)}
                for name in pending - started:
                    tasks.create_task(self._run_step(name))
                started = pending

    async def _run_step(self, name: str) -> None:
        command = (*HELPER_COMMAND, str(self._config.path), name)
        try:
            step = commands.Process(command, timeout=STEP_TIMEOUT_SECONDS, capture=False, environment=os.environ)
            with closing(step):
                while step.poll() is None:  # noqa: ASYNC110  # The event loop of Windows cannot wait for a process.
                    await asyncio.sleep(step.pause)
        except OSError as error:
            log.warning("cannot run %s: %s", name, error)
