"""Transfer the state of a running Application to the next node in a planned move.

The new node runs the ``receive`` command before it may start the group. The old node then runs the ``send`` command
before it stops anything. Afterwards the group stops and starts as usual, so the lease alone still decides which node
may serve and write. See docs/development/architecture/replicas.md.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Protocol

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import msg, program_output
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.model.value_class import value_class
from hasys.resources.application import output_files, script_runner
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.process import CommandSpec
from hasys.resources.application.script_controlled_service import RECEIVED
from hasys.resources.application.script_runner import ScriptResult
from hasys.resources.application.service_interface import Service
from hasys.resources.driver import DriverContext, ResourceInstance, TemporaryError
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

MAX_RESULT_CHARS = 500
"""The maximum length of the line of output that an event quotes."""
ORPHAN_POLL_SECONDS = 0.05
"""The interval between checks of a ``send`` command that an earlier agent started."""


@value_class
class Move:
    """A planned move of a group."""

    source: str
    destination: str
    epoch: int
    """The epoch under which the destination starts the group."""


class MigrationTunnels(Protocol):
    """The agent's tunnels between the ``send`` and ``receive`` commands."""

    def listen(self) -> None:
        """Accept tunnels from other nodes from now on."""

    def find_outgoing_move(self, instance: ResourceInstance) -> Move | None:
        """Return the planned move that ends this instance, or None if there is none."""

    def open(self, instance: ResourceInstance, move: Move) -> AbstractAsyncContextManager[Path]:
        """Have the destination run ``receive``, and yield a Unix socket that leads there. Raise ``HasysError``."""


class Migrator:
    """Runs the ``migration`` commands of one Application for its driver."""

    def __init__(self, context: DriverContext, service: Service, spec: pb.Migration, tunnels: MigrationTunnels) -> None:
        self._context = context
        self._service = service
        self._paths = service.paths
        self._spec = spec
        self._timeout = duration_field_seconds(spec, "timeout")
        self._tunnels = tunnels
        helper = service.paths.helper_cgroup.path
        self._send_cgroup = Cgroup(helper.with_name(f"{helper.name}.send"))
        self._supervision = anyio.CancelScope()
        self._transfer = anyio.CancelScope()
        self._transfer_lock = anyio.Lock()
        self._may_receive = True
        tunnels.listen()

    def take_over(self, previous: Migrator) -> None:
        """End the transfer of the driver that this one's driver replaces."""
        previous._may_receive = False
        previous._transfer.cancel()
        self._transfer_lock = previous._transfer_lock

    async def supervise_until_migration(self, supervise: Callable[[], Awaitable[None]]) -> None:
        """Run ``supervise``, and suspend it for good when a migration begins. The exit that follows is no failure."""
        await self.cancel_transfer()
        with anyio.CancelScope() as self._supervision:
            await supervise()
            return
        await anyio.sleep_forever()

    @property
    def has_received(self) -> bool:
        """Whether the application's cgroup holds an incoming migration and nothing that was started."""
        return self._paths.load_record().get("script") == RECEIVED

    @asynccontextmanager
    async def _cancelable_transfer(self) -> AsyncIterator[None]:
        async with self._transfer_lock:
            with anyio.CancelScope() as self._transfer:
                yield

    async def cancel_transfer(self) -> None:
        """End a running ``send`` or ``receive`` command, including a ``send`` of an earlier agent."""
        self._may_receive = False
        self._transfer.cancel()
        async with self._transfer_lock:
            await self._send_cgroup.destroy()

    # ------------------------------------------------------------ the old node
    def find_move(self) -> Move | None:
        """Return the planned move that ends this epoch, if the application has been started in it."""
        record = self._paths.load_record()
        is_started = record.get("script") == "started" and self._paths.is_record_current(record)
        return self._tunnels.find_outgoing_move(self._context.instance) if is_started else None

    async def migrate(self, move: Move) -> None:
        """Run the ``send`` command, at most once in an epoch, and record the result as an event."""
        self._supervision.cancel()
        started_at = anyio.current_time()
        async with self._cancelable_transfer():
            if self._paths.load_record().get("sending"):
                await self._wait_for_orphaned_send()
                return
            self._context.record_event("MigrationStarted", move.destination)
            try:
                self._paths.save_record(script="started", sending=True)
                result, line = await self._send(move, started_at + self._timeout)
            except HasysError as e:
                reason, cause = "MigrationFailed", str(e)
            else:
                reason = "MigrationSent" if result.code == 0 else "MigrationFailed"
                cause = line if line and result.code is not None else result.cause
            self._context.record_event(reason, cause, took=anyio.current_time() - started_at)

    async def _wait_for_orphaned_send(self) -> None:
        """Let the ``send`` command of an earlier agent finish. Its tunnel is gone, but it may have a fallback."""
        async for _ in Attempts(self._timeout, ORPHAN_POLL_SECONDS):
            if not self._send_cgroup.is_populated():
                break
        self._context.record_event(
            "MigrationFailed", msg("migration.agent_restarted", "the agent restarted during the transfer")
        )

    async def _send(self, move: Move, deadline: float) -> tuple[ScriptResult, str]:
        """Run the ``send`` command, and return its result and the last line of its output."""
        failure: HasysError | None = None
        with anyio.CancelScope(deadline=deadline):
            async with AsyncExitStack() as stack:
                try:
                    path = await stack.enter_async_context(self._tunnels.open(self._context.instance, move))
                    variables = {"SOCKET": str(path)}
                except HasysError as e:
                    variables = {"ERROR": str(e)}
                try:
                    result, output = await self._run_command(self._spec.send, move, variables, self._send_cgroup)
                except HasysError as e:
                    failure = e  # The tunnel's task group would wrap the error in an exception group.
                else:
                    return result, program_output(output.strip().rpartition("\n")[2][:MAX_RESULT_CHARS])
        if failure is not None:
            raise failure
        return ScriptResult(None, self._timeout), ""

    # ------------------------------------------------------------ the new node
    async def receive(self, move: Move, socket_path: Path) -> None:
        """Run the ``receive`` command, which must provide a Unix socket at the path. Raise ``HasysError`` if it fails.

        Its processes stay in the application's cgroup, where the start script finds them and a fence kills them.
        """
        canceled = TemporaryError(msg("migration.canceled", "the move has ended"))
        async with self._cancelable_transfer():
            if not self._may_receive:
                raise canceled
            await self._paths.cgroup.destroy()  # Nothing of an earlier epoch may pass for this migration.
            self._paths.save_record(script=RECEIVED)
            variables = {"SOCKET": str(socket_path)}
            result, output = await self._run_command(self._spec.receive, move, variables, self._paths.cgroup)
            if result.code == 0:
                return
            cause = result.describe(best_error_line(output))
            raise TemporaryError(
                msg("application.script_failed", "{script} script: {cause}", script="receive", cause=cause)
            )
        raise canceled

    async def _run_command(
        self, argv: Sequence[str], move: Move, variables: dict[str, str], cgroup: Cgroup
    ) -> tuple[ScriptResult, str]:
        """Run a command with the ``HASYS_MIGRATION_`` variables, and return its result and its output."""
        variables = {"SOURCE": move.source, "DESTINATION": move.destination, "EPOCH": str(move.epoch), **variables}
        environment = self._paths.environment() | {f"HASYS_MIGRATION_{key}": text for key, text in variables.items()}
        offset = output_files.file_size(self._service.log_file)
        result = await script_runner.run(
            CommandSpec(tuple(argv), environment=environment),
            cgroup,
            self._service.output_pipe,
            self._timeout,
            keep_children=cgroup is self._paths.cgroup,
        )
        return result, output_files.redacted_tail(self._service.log_file, offset)
