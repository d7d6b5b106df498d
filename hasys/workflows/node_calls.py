"""Call a node: request a step (:mod:`hasys.api.schema.node_steps`), or run another program there.

Each call is an operation of type Run, so it appears in the history. All except drills need the administrator's role.
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps.base import StepCall
from hasys.api.schema.node_steps.replies import read_reply, read_text
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, Refused, TimedOut, Unknown, code_of
from hasys.model.failure_reason_extraction import best_error_line
from hasys.model.message_codes import Code
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import TIMEOUT_MARGIN_SECONDS, run_operation

if TYPE_CHECKING:
    from hasys.api.client import Client

_USAGE_ERROR = 2
"""The exit status of a version of hasys that does not have the command of a step."""


class CallError(HasysError):
    """A call to a node has not succeeded. The message is the name of the node, followed by ``reason``."""

    def __init__(self, node: str, reason: str, *, has_ended: bool = True, code: str = "") -> None:
        super().__init__(concat(node, ": ", reason))
        self.reason = reason
        self.code = code
        """The :class:`Code` of the node's error, or ""."""
        self.has_ended = has_ended
        """False if the call was not delivered, was interrupted or has timed out."""


class CallFailed(CallError, Refused):
    """The call was refused, has failed or was not delivered. A node that restarts its agent causes this too."""


class CallUnfinished(CallError, TimedOut):
    """The agent has stopped waiting for a step that it carries out itself. The work may continue."""


class ReplyLost(CallError, Unknown):
    """The step has run, but its reply is too large, missing or invalid."""


async def call_step[Reply](
    cluster: Client,
    node: str,
    call: StepCall[Reply],
    reason: str = "",
    *,
    timeout: float | None = None,
    margin: float = TIMEOUT_MARGIN_SECONDS,
) -> Reply:
    """Have ``node`` carry out a step, and return its reply. Raises :class:`CallError` and the errors of the client.

    ``reason`` names the user's command in the history. ``timeout`` replaces that of the step.
    """
    step = call.step
    spec = pb.OperationSpec(node=node, command=call.command, reason=reason, internal=step.is_internal)
    status = await _run(cluster, spec, step.timeout if timeout is None else timeout, margin)
    result = status.run
    try:
        if status.state == "Succeeded":
            return read_reply(step, result)
        if result.reply:
            read_text(result)  # Raises the node's own error.
    except Refused as error:
        code = code_of(error)
        raise (ReplyLost if code == Code.REPLY_LOST else CallFailed)(node, str(error), code=code) from None
    outcome = get_prose(result, "outcome") or get_prose(status, "message")
    if result.outcome and not result.exited:
        raise (CallUnfinished if step.in_agent else CallFailed)(node, outcome, has_ended=False)
    if result.exit_code == _USAGE_ERROR:
        raise CallFailed(node, msg("node_call.too_old", "this node runs an older version of hasys; upgrade it first"))
    raise CallFailed(node, _error_in_output(result, outcome), has_ended=result.exited)


def _error_in_output(result: pb.RunResult, outcome: str) -> str:
    """Return the error of a step that has no answer, because it has crashed or its disk is full."""
    _, prefix, message = f"\n{result.output}".rpartition("\nhasys: ")
    if not prefix and (result.exit_code != 1 or "Traceback" in message):
        return join_texts(": ", filter(None, (outcome, best_error_line(message))))
    return message.strip() or outcome


@dataclass(frozen=True, slots=True)
class ProgramResult:
    """The result of a program that has exited."""

    _origin: str
    _result: pb.RunResult

    @property
    def exit_code(self) -> int:
        return self._result.exit_code

    @property
    def output(self) -> str:
        """The whole standard output and standard error. Raises ``HasysError`` if they were too large."""
        try:
            return read_text(self._result)
        except Refused as error:  # To the callers, Refused means that the program did not run.
            raise HasysError(concat(self._origin, ": ", error)) from None


async def run_on_node(cluster: Client, node: str, command: list[str], timeout: float = 60.0) -> ProgramResult:
    """Run a program as root. Raises :class:`Refused` if it did not exit, for example because the node is down."""
    status = await _run(cluster, pb.OperationSpec(node=node, command=command, internal=True), timeout)
    if status.state == "Failed" and not status.run.exited:
        raise Refused(
            msg(
                "module_install.command_not_run",
                "cannot run {command} on {node}: {message}",
                command=command[0],
                node=node,
                message=get_prose(status, "message"),
            )
        )
    return ProgramResult(f"{node}: {command[0]}", status.run)


async def _run(
    cluster: Client, spec: pb.OperationSpec, timeout: float, margin: float = TIMEOUT_MARGIN_SECONDS
) -> pb.OperationStatus:
    spec.MergeFrom(pb.OperationSpec(type=pb.OperationSpec.Run, timeout=duration(timeout), wants_reply=True))
    return (await run_operation(cluster, spec, timeout + margin, measure_progress=step_progress)).status


def step_progress(operation: pb.Operation) -> int:
    """Return a number that increases while a long step makes progress."""
    return operation.status.run.progress_seconds


async def reachable_servers(cluster: Client) -> list[str]:
    """Return the nodes whose agents can be called now."""
    return list_reachable_servers(await cluster.status())


def list_reachable_servers(status: api.StatusResponse) -> list[str]:
    return [node.name for node in status.nodes if node.role != "Witness" and node.state in ("Ready", "Drained")]
