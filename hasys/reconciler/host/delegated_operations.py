"""Execute the operations that the leader delegates to this node, such as ``hasys run`` and fence agents.

Each operation runs at most once, with limits on its duration and output. Operations are independent of groups and
leases. A command runs on the administrator's own authority, and the event history records who requested it.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from functools import partial
from pathlib import Path

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.fence_levels import explain_shared_levels
from hasys.api.schema.kinds import executing_node_of
from hasys.api.schema.operation_validation import drilled_groups, is_backup_drill
from hasys.api.schema.prose_fields import get_prose
from hasys.config import CONFIG_VARIABLE
from hasys.model.coded_messages import concat, msg
from hasys.model.database_request import DatabaseRequest
from hasys.model.errors import HasysError
from hasys.model.replica_rebuild import RebuildRequest
from hasys.reconciler.cluster.store_client import AgentReport, set_reported_prose
from hasys.reconciler.drills.coordinator import DrillInconclusive
from hasys.reconciler.host.process_restarter import ProcessRestarter
from hasys.resources import fence_agent, fence_sequence
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import output_files, script_runner
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.process import CommandSpec
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

RECORD_GROUP = ".run"
"""The name under which records and output are kept. It is not a valid group name."""
REPORT_RETRY_SECONDS = 1.0
"""The delay before a result is reported again."""
MAX_CONCURRENT = 8
"""The number of operations that run concurrently. Additional ones wait."""
COMPARE_COMMAND = ("hasys", "directory", "compare")
DEFAULT_TIMEOUT_SECONDS = 60.0
"""The timeout for an operation that does not specify one."""


class CommandExecutor:
    """Executes the operations addressed to this node.

    ``cgroup`` is the agent's own cgroup, so commands are killed when the agent is fenced.
    """

    def __init__(
        self,
        node: str,
        cgroup: Cgroup,
        records: RuntimeRecords,
        outputs: OutputFiles,
        report: Callable[[AgentReport], Awaitable[Sequence[str]]],
        restarter: ProcessRestarter,
        verify: Callable[[str], Awaitable[tuple[bool, str]]],
        drill: Callable[[Sequence[str], float, bool], Awaitable[pb.DrillReport]],
        config_file: Path | None = None,
        rebuild: Callable[[RebuildRequest], Awaitable[None]] | None = None,
        handle_database_request: Callable[[DatabaseRequest], Awaitable[str]] | None = None,
        *,
        get_fencings: Callable[[], Iterable[pb.Fencing]],
    ) -> None:
        """Create the executor.

        ``verify`` compares all replicas of a group's directories and returns whether they are identical, with a report.
        ``drill`` drills groups with a timeout in seconds, from their backups if its last argument is true.
        ``rebuild`` rebuilds replicas on this node.
        ``handle_database_request`` acts on a PostgreSQL replica of this node, and returns the output.
        """
        self._node = node
        self._cgroup = cgroup
        self._records = records
        self._outputs = outputs
        self._report = report
        self._restarter = restarter
        self._verify = verify
        self._drill = drill
        self._rebuild = rebuild
        self._handle_database_request = handle_database_request
        self._get_fencings = get_fencings
        self._environment = {CONFIG_VARIABLE: str(config_file)} if config_file else {}
        self._started: set[str] = set()
        self._limiter = anyio.CapacityLimiter(MAX_CONCURRENT)

    async def run(self, operations: AsyncIterator[pb.Operation]) -> None:
        """Execute the operations that are addressed to this node, until cancelled."""
        async with anyio.create_task_group() as tasks:
            async for operation in operations:
                self._on_operation(operation, tasks)

    def _on_operation(self, operation: pb.Operation, tasks: TaskGroup) -> None:
        name, spec, status = operation.metadata.name, operation.spec, operation.status
        if executing_node_of(spec) != self._node:
            return
        if status.state in ("Succeeded", "Failed"):
            self._started.discard(name)
            self._records.delete(RECORD_GROUP, name)
        elif status.state == "Running" and not status.run.outcome and name not in self._started:
            self._started.add(name)
            tasks.start_soon(self._execute_and_report, name, spec)

    async def _execute_and_report(self, name: str, spec: pb.OperationSpec) -> None:
        async with self._limiter:
            try:
                result = await self._execute_at_most_once(name, spec)
            except OSError as e:  # Usually a full disk, which must not crash the agent.
                result = _build_result(concat(e.filename or self._records.directory, ": ", e.strerror))
        await self._send_report(AgentReport(runs=(api_pb2.RunReport(operation=name, result=result),)))

    async def _execute_at_most_once(self, name: str, spec: pb.OperationSpec) -> pb.RunResult:
        """Execute an operation unless a record shows that it was already started."""
        if (record := self._records.read(RECORD_GROUP, name)) is not None:
            return self._result_after_restart(spec, record.get("pid"))
        self._records.write(
            RECORD_GROUP, name, {"command": list(spec.command), "pid": self._restarter.pid_of(spec.role)}
        )
        return await self._run_operation_by_type(name, spec)

    def _result_after_restart(self, spec: pb.OperationSpec, pid: object) -> pb.RunResult:
        """Return the result of an operation that a previous agent started.

        ``pid`` identifies the process that was to be restarted, which may have been the agent itself.
        """
        current_pid = self._restarter.pid_of(spec.role) if spec.type == pb.OperationSpec.RestartProcess else 0
        if current_pid and current_pid != pid:
            return _build_result(
                msg(
                    "agent.process_replaced",
                    "pid {old_pid} exited and was replaced by pid {new_pid}",
                    old_pid=pid,
                    new_pid=current_pid,
                ),
                exited=True,
            )
        if drilled_groups(spec):
            return _build_result(
                msg(
                    "agent.drill_agent_exited",
                    "the drill was interrupted because the agent on {node} exited",
                    node=self._node,
                )
            )
        return _build_result(
            msg("agent.operation_result_unknown", "the agent exited during the operation; the result is unknown")
        )

    async def _run_operation_by_type(self, name: str, spec: pb.OperationSpec) -> pb.RunResult:
        if spec.type == pb.OperationSpec.Fence:
            return await self._run_fence_agent(spec)
        if spec.type == pb.OperationSpec.Run and tuple(spec.command[:3]) == COMPARE_COMMAND and len(spec.command) == 4:
            return await self._run_replica_verification(spec)
        if drilled_groups(spec):
            return await self._run_drill(spec)
        if spec.type == pb.OperationSpec.Run and self._rebuild and (request := RebuildRequest.parse(spec.command)):
            return await _run_rebuild(partial(self._rebuild, request), spec)
        if self._handle_database_request and (database_request := DatabaseRequest.parse(spec.command)):
            return await _run_database_request(partial(self._handle_database_request, database_request), spec)
        if spec.type == pb.OperationSpec.Run:
            return await self._run_command(name, spec)
        log.warning("%s is restarting the %s", spec.actor, spec.role)
        try:
            return _build_result(await self._restarter.restart(spec.role), exited=True)
        except HasysError as e:
            return _build_result(str(e))

    async def _run_replica_verification(self, spec: pb.OperationSpec) -> pb.RunResult:
        """Compare a group's replicas inside the agent, because only the agent talks to the directory worker."""
        try:
            with anyio.fail_after(spec.timeout.ToNanoseconds() / 1e9 or DEFAULT_TIMEOUT_SECONDS):
                is_identical, details = await self._verify(spec.command[3])
        except TimeoutError:
            return _build_result(
                msg("agent.verify_continues", "timed out; the comparison continues and reports differences as events")
            )
        except HasysError as e:
            return _build_result(str(e), exited=True, exit_code=1, output=str(e))
        return _build_result(
            msg("agent.verify_finished", "compared"), exited=True, exit_code=0 if is_identical else 1, output=details
        )

    async def _run_drill(self, spec: pb.OperationSpec) -> pb.RunResult:
        """Run a drill, and store its report in the groups before the operation ends."""
        try:
            result = await self._drill(
                drilled_groups(spec),
                spec.timeout.ToNanoseconds() / 1e9 or DEFAULT_TIMEOUT_SECONDS,
                is_backup_drill(spec),
            )
        except DrillInconclusive as e:
            return _build_result(str(e))
        except HasysError as e:
            return _build_result(str(e), exited=True, exit_code=1)
        await self._send_report(AgentReport(drills=(result,)))
        outcome = get_prose(result, "trouble") or msg("agent.drill_passed", "passed")
        return _build_result(outcome, exited=True, exit_code=1 if result.trouble else 0)

    async def _run_fence_agent(self, spec: pb.OperationSpec) -> pb.RunResult:
        log.warning("fencing %s: %s", spec.node, spec.reason)
        try:
            if danger := explain_shared_levels(spec.node, spec.fencing, self._get_fencings()):
                raise fence_agent.FenceFailed(danger)
            outcome = await fence_sequence.fence(spec.fencing)
        except fence_agent.FenceFailed as e:
            log.error("cannot fence %s: %s", spec.node, e)
            return _build_result(str(e), exited=True, exit_code=1)
        return _build_result(outcome, exited=True)

    async def _run_command(self, name: str, spec: pb.OperationSpec) -> pb.RunResult:
        log.warning("%s runs %s as %s", spec.actor, list(spec.command), spec.user or "root")
        file = self._outputs.ensure_file(RECORD_GROUP, name)
        timeout = spec.timeout.ToNanoseconds() / 1e9 if spec.HasField("timeout") else DEFAULT_TIMEOUT_SECONDS
        try:
            command = CommandSpec(
                _resolve_hasys_executable(spec.command), spec.user or "root", environment=self._environment
            )
            result = await script_runner.run(
                command, Cgroup(self._cgroup.path / f"run.{name}"), output_files.pipe_path(file), timeout
            )
        except HasysError as e:
            return _build_result(str(e))
        finally:
            self._outputs.drain_pipe_to_file(file)
            output_tail = output_files.tail(file)
            self._outputs.remove(file)
        exited = result.code is not None
        return _build_result(result.cause, exited=exited, exit_code=result.code or 0, output=output_tail)

    async def _send_report(self, report: AgentReport) -> None:
        """Send a report, retrying until it is accepted or permanently refused."""
        while True:
            try:
                for line in await self._report(report):
                    log.warning("result refused: %s", line)
                return
            except HasysError as e:
                log.info("cannot report a result yet: %s", e)
                await anyio.sleep(REPORT_RETRY_SECONDS)


async def _run_rebuild(rebuild: Callable[[], Awaitable[None]], spec: pb.OperationSpec) -> pb.RunResult:
    """Rebuild replicas inside the agent, which alone controls their processes."""
    log.warning("%s runs %s", spec.actor, list(spec.command))
    with anyio.move_on_after(spec.timeout.ToNanoseconds() / 1e9 or DEFAULT_TIMEOUT_SECONDS):
        try:
            await rebuild()
        except HasysError as e:
            return _build_result(str(e), exited=True, exit_code=1)
        return _build_result(msg("replica_rebuild.finished", "rebuilt"), exited=True)
    return _build_result(
        msg("replica_rebuild.continues", "the rebuild has not finished yet; 'hasys status' shows its progress")
    )


async def _run_database_request(handle: Callable[[], Awaitable[str]], spec: pb.OperationSpec) -> pb.RunResult:
    """Act on a PostgreSQL replica inside the agent, which alone controls its server."""
    log.warning("%s runs %s", spec.actor, list(spec.command))
    timeout = spec.timeout.ToNanoseconds() / 1e9 or DEFAULT_TIMEOUT_SECONDS
    with anyio.move_on_after(timeout):
        try:
            return _build_result(msg("database_request.done", "done"), exited=True, output=await handle())
        except HasysError as e:
            return _build_result(str(e), exited=True, exit_code=1)
        except Exception as e:  # Do not affect the groups on this node.
            log.exception("unexpected error in %s", list(spec.command))
            error = msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e)
            return _build_result(error, exited=True, exit_code=1)
    return _build_result(
        msg(
            "database_request.timed_out",
            "no result after {seconds:g} s; check the state with 'hasys postgresql status'",
            seconds=timeout,
        )
    )


def _build_result(outcome: str, *, exited: bool = False, exit_code: int = 0, output: str = "") -> pb.RunResult:
    result = pb.RunResult(exited=exited, exit_code=exit_code, output=output)
    set_reported_prose(result, outcome=outcome)
    return result


def _resolve_hasys_executable(argv: Sequence[str]) -> tuple[str, ...]:
    """Resolve ``hasys`` to this agent's installation, which has the same version and need not be on the PATH."""
    return (sys.executable, "-P", "-m", *argv) if argv[0] == "hasys" else tuple(argv)
