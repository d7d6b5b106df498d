"""``hasys run``: commands of an administrator on this node, and fence agents against a lost one. Each at most once,
bounded in time and output.

Independent of groups and leases: what is run here is the administrator's own act, and the history says whose.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.asked import drilled
from hasys.api.schema.kinds import runner_of
from hasys.config import CONFIG_VARIABLE
from hasys.model.errors import HasysError
from hasys.reconciler.cluster import Report
from hasys.reconciler.drills import Inconclusive
from hasys.reconciler.own import Own
from hasys.resources import fence_agent, output, scripts
from hasys.resources.cgroup import Cgroup
from hasys.resources.output import Outputs
from hasys.resources.process import Command
from hasys.resources.records import Records
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

PLACE = ".run"
"""Where records and output are kept: no group can have this name."""
AGAIN = 1.0
"""Seconds until a result is told again."""
AT_ONCE = 8
"""Commands that run side by side; more wait."""
COMPARE = ("hasys", "directory", "compare")
TIMEOUT = 60.0
"""Seconds for a command when the operation says nothing."""


class Runs:
    """One per agent. ``base`` is the agent's own cgroup: what runs here dies with a fenced agent."""

    def __init__(
        self,
        node: str,
        base: Cgroup,
        records: Records,
        outputs: Outputs,
        report: Callable[[Report], Awaitable[Sequence[str]]],
        own: Own,
        compare: Callable[[str], Awaitable[tuple[bool, str]]],
        drill: Callable[[Sequence[str], float], Awaitable[pb.DrillReport]],
        config_file: Path | None = None,
    ) -> None:
        """``compare``: all copies of a group's directories; whether they are the same, and what was found. ``drill``:
        groups, with an end after so many seconds."""
        self._node = node
        self._base = base
        self._records = records
        self._outputs = outputs
        self._report = report
        self._own = own
        self._compare = compare
        self._drill = drill
        self._environment = {CONFIG_VARIABLE: str(config_file)} if config_file else {}
        self._known: set[str] = set()
        self._room = anyio.CapacityLimiter(AT_ONCE)

    async def follow(self, operations: AsyncIterator[pb.Operation]) -> None:
        """Run what is asked of this node, until cancelled."""
        async with anyio.create_task_group() as tasks:
            async for operation in operations:
                self._look(operation, tasks)

    def _look(self, operation: pb.Operation, tasks: TaskGroup) -> None:
        name, spec, status = operation.metadata.name, operation.spec, operation.status
        if runner_of(spec) != self._node:
            return
        if status.state in ("Succeeded", "Failed"):
            self._known.discard(name)
            self._records.forget(PLACE, name)
        elif status.state == "Running" and not status.run.outcome and name not in self._known:
            self._known.add(name)
            tasks.start_soon(self._run, name, spec)

    async def _run(self, name: str, spec: pb.OperationSpec) -> None:
        async with self._room:
            try:
                result = await self._once(name, spec)
            except OSError as e:  # a full disk, above all: no reason to end what runs the groups
                result = pb.RunResult(outcome=f"{e.filename or self._records.directory}: {e.strerror}")
        await self._tell(Report(runs=(api_pb2.RunReport(operation=name, result=result),)))

    async def _once(self, name: str, spec: pb.OperationSpec) -> pb.RunResult:
        if (begun := self._records.read(PLACE, name)) is not None:
            return self._found_again(spec, begun.get("pid"))
        self._records.write(PLACE, name, {"command": list(spec.command), "pid": self._own.pid(spec.role)})
        return await self._done(name, spec)

    def _found_again(self, spec: pb.OperationSpec, pid: object) -> pb.RunResult:
        """An agent before this one had begun it. ``pid``: of the process that was to be restarted; our own, perhaps."""
        now = self._own.pid(spec.role) if spec.type == pb.OperationSpec.RestartProcess else 0
        if now and now != pid:
            return pb.RunResult(outcome=f"pid {pid} ended, pid {now} took over", exited=True)
        if drilled(spec):
            return pb.RunResult(outcome=f"it was interrupted: the agent of {self._node} ended")
        return pb.RunResult(outcome="the agent ended while it ran: how it ended is not known")

    async def _done(self, name: str, spec: pb.OperationSpec) -> pb.RunResult:
        if spec.type == pb.OperationSpec.Fence:
            return await self._fence(spec)
        if spec.type == pb.OperationSpec.Run and tuple(spec.command[:3]) == COMPARE and len(spec.command) == 4:
            return await self._compared(spec)
        if drilled(spec):
            return await self._drilled(spec)
        if spec.type == pb.OperationSpec.Run:
            return await self._result(name, spec)
        log.warning("%s restarts the %s", spec.actor, spec.role)
        try:
            return pb.RunResult(outcome=await self._own.restart(spec.role), exited=True)
        except HasysError as e:
            return pb.RunResult(outcome=str(e))

    async def _compared(self, spec: pb.OperationSpec) -> pb.RunResult:
        """The agent alone speaks with the worker of a group's directories."""
        try:
            with anyio.fail_after(spec.timeout.ToNanoseconds() / 1e9 or TIMEOUT):
                same, found = await self._compare(spec.command[3])
        except TimeoutError:
            return pb.RunResult(outcome="it takes longer: it goes on, and what differs becomes an event")
        except HasysError as e:
            return pb.RunResult(outcome=str(e), exited=True, exit_code=1, output=str(e))
        return pb.RunResult(outcome="compared", exited=True, exit_code=0 if same else 1, output=found)

    async def _drilled(self, spec: pb.OperationSpec) -> pb.RunResult:
        """The groups remember how it went before the operation ends."""
        try:
            told = await self._drill(drilled(spec), spec.timeout.ToNanoseconds() / 1e9 or TIMEOUT)
        except Inconclusive as e:
            return pb.RunResult(outcome=str(e))
        except HasysError as e:
            return pb.RunResult(outcome=str(e), exited=True, exit_code=1)
        await self._tell(Report(drills=(told,)))
        return pb.RunResult(outcome=told.trouble or "proven", exited=True, exit_code=1 if told.trouble else 0)

    async def _fence(self, spec: pb.OperationSpec) -> pb.RunResult:
        log.warning("fencing %s: %s", spec.node, spec.reason)
        try:
            done = await fence_agent.fence(spec.fencing)
        except fence_agent.Failed as e:
            log.error("%s is not fenced: %s", spec.node, e)
            return pb.RunResult(outcome=str(e), exited=True, exit_code=1)
        return pb.RunResult(outcome=done, exited=True)

    async def _result(self, name: str, spec: pb.OperationSpec) -> pb.RunResult:
        log.warning("%s runs %s as %s", spec.actor, list(spec.command), spec.user or "root")
        file = self._outputs.file(PLACE, name)
        timeout = spec.timeout.ToNanoseconds() / 1e9 if spec.HasField("timeout") else TIMEOUT
        try:
            command = Command(_own(spec.command), spec.user or "root", environment=self._environment)
            ended = await scripts.run(command, Cgroup(self._base.path / f"run.{name}"), output.pipe_of(file), timeout)
        except HasysError as e:
            return pb.RunResult(outcome=str(e))
        finally:
            self._outputs.drain(file)
            said = output.tail(file)
            self._outputs.forget(file)
        exited = ended.code is not None
        return pb.RunResult(outcome=ended.cause, exited=exited, exit_code=ended.code or 0, output=said)

    async def _tell(self, told: Report) -> None:
        """Until it is accepted or refused for good."""
        while True:
            try:
                for line in await self._report(told):
                    log.warning("result refused: %s", line)
                return
            except HasysError as e:
                log.info("a result is not reported yet: %s", e)
                await anyio.sleep(AGAIN)


def _own(words: Sequence[str]) -> tuple[str, ...]:
    """``hasys`` is the one that this agent is of: it need not be on the PATH, and has the same version."""
    return (sys.executable, "-P", "-m", *words) if words[0] == "hasys" else tuple(words)
