"""Execute the operations that the leader delegates to this node, such as ``hasys node exec`` and fence agents.

Each operation runs at most once, with limits on its duration and output. Operations are independent of groups and
leases. A command runs on the administrator's own authority, and the event history records who requested it.
"""

import logging
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from types import NoneType
from typing import Any

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.fence_levels import explain_shared_levels
from hasys.api.schema.kinds import executing_node_of
from hasys.api.schema.node_steps import group_steps, postgresql_steps, restore_steps  # noqa: F401  # Registers them.
from hasys.api.schema.node_steps.base import (
    PROGRESS_FILE_VARIABLE,
    CheckFailed,
    InAgent,
    NodeStep,
    StepCall,
    parse_command,
)
from hasys.api.schema.node_steps.replies import (
    MAX_REPLY_BYTES,
    REPLY_FILE_VARIABLE,
    WHOLE_OUTPUT_BYTES,
    Answer,
    too_large,
    write_reply,
)
from hasys.api.schema.operation_validation import drilled_groups
from hasys.api.schema.prose_fields import get_prose
from hasys.config import CONFIG_VARIABLE
from hasys.model.coded_messages import concat, msg
from hasys.model.drill_options import DrillInconclusive
from hasys.model.errors import HasysError, Refused, code_of
from hasys.model.output_decoding import decode_output
from hasys.reconciler.cluster.store_client import AgentReport, set_reported_prose
from hasys.reconciler.host.process_restarter import ProcessRestarter
from hasys.reconciler.host.step_progress import StepDeadline, is_long_step
from hasys.resources import fence_agent, fence_sequence
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import output_files, script_runner
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.process import CommandSpec
from hasys.resources.deadline import Deadline, DiskProbe, probe_counter
from hasys.util.files import read_or_empty
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

RECORD_GROUP = ".run"
"""The name under which records and output are kept. It is not a valid group name."""
REPORT_RETRY_SECONDS = 1.0
"""The delay before a result is reported again."""
MAX_CONCURRENT = 8
"""The number of operations that run concurrently. Additional ones wait."""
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
        get_handler: Callable[[NodeStep[..., Any]], Awaitable[Callable[..., Awaitable[object]]]],
        drill: Callable[[Sequence[str], float, bool], Awaitable[pb.DrillReport]],
        config_file: Path | None = None,
        *,
        get_fencings: Callable[[], Iterable[pb.Fencing]],
        get_drill_progress: Callable[[], int] = lambda: 0,
        restart_group: Callable[[str, str], Awaitable[str]] | None = None,
    ) -> None:
        """Create the executor.

        ``get_handler`` returns the handler of a step that runs in the agent, except for drills.
        ``drill`` drills groups with a timeout in seconds, from their backups if its last argument is true.
        """
        self._node = node
        self._cgroup = cgroup
        self._records = records
        self._outputs = outputs
        self._report = report
        self._restarter = restarter
        self._get_handler = get_handler
        self._drill = drill
        self._restart_group = restart_group
        self._get_drill_progress = get_drill_progress
        self._get_fencings = get_fencings
        self._environment = {CONFIG_VARIABLE: str(config_file)} if config_file else {}
        self._started: set[str] = set()
        self._limiter = anyio.CapacityLimiter(MAX_CONCURRENT)

    async def run(self, operations: AsyncIterator[pb.Operation]) -> None:
        """Execute the operations that are addressed to this node, until cancelled."""
        async with anyio.create_task_group() as tasks:
            async for operation in operations:
                self._on_operation(operation, tasks)

    async def execute_without_store(self, name: str, spec: pb.OperationSpec) -> pb.RunResult:
        """Execute an operation that root has requested on this node. Raises ``OSError``."""
        async with self._limiter:
            return await self._run_operation_by_type(name, spec)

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
        # Slow restarts must not delay a fence. Each group has at most one.
        async with nullcontext() if spec.type == pb.OperationSpec.Restart else self._limiter:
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
                msg("agent.drill_agent_exited", t"the drill was interrupted because the agent on {self._node} exited")
            )
        return _build_result(
            msg("agent.operation_result_unknown", "the agent exited during the operation; the result is unknown")
        )

    async def _run_operation_by_type(self, name: str, spec: pb.OperationSpec) -> pb.RunResult:
        if spec.type == pb.OperationSpec.Fence:
            return await self._run_fence_agent(spec)
        if spec.type == pb.OperationSpec.Restart:
            return await self._run_restart(spec)
        if spec.type == pb.OperationSpec.Run:
            log.warning("%s runs %s as %s", spec.actor, list(spec.command), spec.user or "root")
            timeout = spec.timeout.ToNanoseconds() / 1e9 or DEFAULT_TIMEOUT_SECONDS
            as_answer = spec.wants_reply
            if not spec.user and (call := parse_command(spec.command)) and call.step.in_agent:
                async with self._relaying_progress(name, call, timeout):
                    return await self._run_step(call, call.step.in_agent, timeout, as_answer)
            return await self._run_command(name, spec, timeout, as_answer)
        log.warning("%s is restarting the %s", spec.actor, spec.role)
        try:
            return _build_result(await self._restarter.restart(spec.role), exited=True)
        except HasysError as e:
            return _build_result(str(e))

    async def _run_restart(self, spec: pb.OperationSpec) -> pb.RunResult:
        log.warning("%s is restarting %s", spec.actor, spec.step or spec.group)
        try:
            assert self._restart_group is not None
            return _build_result(await self._restart_group(spec.group, spec.step), exited=True)
        except HasysError as e:
            return _build_result(str(e))
        except Exception as e:  # Do not affect the other groups on this node.
            log.exception("unexpected error in the restart of %s", spec.group)
            return _build_result(
                msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e)
            )

    def _relaying_progress(self, name: str, call: StepCall[Any], timeout: float) -> StepDeadline | nullcontext[None]:
        """Keep the leader and the command waiting for a drill that extends its own timeout."""
        if call.step not in (group_steps.drill, group_steps.inspect_in_drill):
            return nullcontext()
        probe = probe_counter(self._get_drill_progress)
        return StepDeadline(timeout, probe, None, partial(self._report_progress, name))

    async def _run_step(self, call: StepCall[Any], how: InAgent, timeout: float, as_answer: bool) -> pb.RunResult:
        step, output, code = call.step, "", ""
        try:
            with anyio.move_on_after(timeout if how.describe_timeout else None) as scope:
                is_drill = step is group_steps.drill
                handler = partial(self._run_drill, timeout) if is_drill else await self._get_handler(step)
                value = await handler(*call.arguments.values())
            if how.describe_timeout and scope.cancelled_caught:
                return _build_result(how.describe_timeout(timeout))
            text = "" if step.hints["return"] is NoneType else write_reply(step, value, as_answer=as_answer)
            if not as_answer:
                return _build_result(how.done, exited=True, output=text)
            if text and not step.is_internal:  # The history shows the result of a user's own command.
                output = step.reply.write(value)
            return _build_result(how.done, exited=True, output=output, reply=text)
        except DrillInconclusive as e:
            return _build_result(str(e))
        except CheckFailed as e:
            outcome, error, output = how.done, str(e), str(e)
        except HasysError as e:
            outcome = error = str(e)
            code = code_of(e)
        except Exception as e:  # Do not affect the groups on this node.
            log.exception("unexpected error in %s", call.command)
            outcome = error = msg(
                "agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e
            )
        reply = Answer("", error, code).encode() if as_answer else ""
        return _build_result(outcome, exited=True, exit_code=1, output=output, reply=reply)

    async def _run_drill(self, timeout: float, groups: Sequence[str], from_backup: bool) -> None:
        """Run a drill, and store its report in the groups before the operation ends."""
        try:
            result = await self._drill(groups, timeout, from_backup)
        except OSError as e:
            raise DrillInconclusive(str(e)) from None
        await self._send_report(AgentReport(drills=(result,)))
        if result.trouble:
            raise Refused(get_prose(result, "trouble"))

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

    async def _run_command(self, name: str, spec: pb.OperationSpec, timeout: float, as_answer: bool) -> pb.RunResult:
        file = self._outputs.ensure_file(RECORD_GROUP, name)
        reply_file, environment = file.with_suffix(".reply"), dict(self._environment)
        if as_answer and spec.command[0] == "hasys":
            environment[REPLY_FILE_VARIABLE] = str(reply_file)
        cgroup, notes = Cgroup(self._cgroup.path / f"run.{name}"), file.with_suffix(".progress")
        deadline = Deadline(timeout)
        if is_long_step(spec):
            environment[PROGRESS_FILE_VARIABLE] = str(notes)
            deadline = StepDeadline(timeout, DiskProbe(cgroup), notes, partial(self._report_progress, name))
        try:
            command = CommandSpec(_resolve_hasys_executable(spec.command), spec.user or "root", environment=environment)
            async with deadline:
                limit = deadline if isinstance(deadline, StepDeadline) else timeout  # A short one counts from the exec.
                result = await script_runner.run(command, cgroup, output_files.pipe_path(file), limit)
        except HasysError as e:
            return _build_result(str(e))
        finally:
            self._outputs.drain_pipe_to_file(file)
            output_tail = output_files.tail(file)
            is_program = as_answer and REPLY_FILE_VARIABLE not in environment
            reply = self._answer_with_output(file) if is_program else read_or_empty(reply_file).decode()
            reply_file.unlink(missing_ok=True)
            notes.unlink(missing_ok=True)
            self._outputs.remove(file)
        exited = result.code is not None
        return _build_result(result.cause, exited=exited, exit_code=result.code or 0, output=output_tail, reply=reply)

    async def _report_progress(self, name: str, seconds: int) -> None:
        run = api_pb2.RunReport(operation=name, result=pb.RunResult(progress_seconds=seconds))
        with suppress(HasysError):  # The next report follows long before the leader gives up.
            await self._report(AgentReport(runs=(run,)))

    def _answer_with_output(self, file: Path) -> str:
        """Return an answer with the whole output of a program, or "" if the end that a result includes is all of it."""
        data, size = read_or_empty(file), self._outputs.received_bytes(file)
        if size > MAX_REPLY_BYTES:
            return Answer.of_error(too_large()).encode()
        if len(data) < size:
            lost = msg(
                "node_call.output_lost", "cannot save the output in {path}; free some space there", path=file.parent
            )
            return Answer("", lost).encode()
        text = decode_output(data)
        return Answer(text).encode() if max(size, len(text.encode())) > WHOLE_OUTPUT_BYTES else ""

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


def _build_result(
    outcome: str, *, exited: bool = False, exit_code: int = 0, output: str = "", reply: str = ""
) -> pb.RunResult:
    result = pb.RunResult(exited=exited, exit_code=exit_code, output=output, reply=reply)
    set_reported_prose(result, outcome=outcome)
    return result


def _resolve_hasys_executable(argv: Sequence[str]) -> tuple[str, ...]:
    """Resolve ``hasys`` to this agent's installation, which has the same version and need not be on the PATH."""
    return (sys.executable, "-P", "-m", *argv) if argv[0] == "hasys" else tuple(argv)
