"""Driver for Command resources, which run a command to completion at start and an undo command at stop.

The command runs once per epoch: neither an agent restart nor a retry of other steps runs it again. Processes that it
leaves behind belong to the resource and are stopped with it.

The undo command runs for every command that was started, however that ended. If the command failed, the undo need not
succeed. Otherwise a node where the command fails would keep the group from moving to a node where it works.

A Command with ``standby`` has no undo, and owns no processes. See :mod:`hasys.resources.role_scripts`.
"""

import signal
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import anyio

from hasys.api.schema.kinds.command import KIND
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.comparison.requirements import Invocation, Requirements
from hasys.model.coded_messages import concat
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.resources.application import output_files, script_runner
from hasys.resources.application.cgroup import KILL_TIMEOUT_SECONDS, Cgroup
from hasys.resources.application.escaped_processes import find_delegation
from hasys.resources.application.graceful_stop import DEFAULT_GRACE_SECONDS, signal_and_wait_for_exit
from hasys.resources.application.preflight import explain_cannot_start
from hasys.resources.application.process import LOOKUP_TIMEOUT_SECONDS
from hasys.resources.application.script_runner import ScriptResult
from hasys.resources.application.service_interface import ServicePaths, build_command
from hasys.resources.application.service_restart_supervisor import command_fingerprint
from hasys.resources.driver import CgroupTarget, Driver, DriverContext, FenceTarget, State, TemporaryError
from hasys.resources.kind_registration import Implementation, ServiceKey
from hasys.resources.role_scripts import RoleScripts
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2
lazy from hasys.resources.registry import DriverFactory

GET_ROLE_SCRIPTS: ServiceKey[Callable[[objects_pb2.CommandStep], RoleScripts]] = ServiceKey()
"""Returns this node's runner for the scripts of a Command that has ``standby``."""


class CommandDriver(Driver):
    """The driver of a Command resource."""

    def __init__(
        self,
        context: DriverContext,
        spec: objects_pb2.CommandSpec,
        paths: ServicePaths,
        get_scripts: Callable[[], RoleScripts] | None = None,
    ) -> None:
        super().__init__(context)
        self._get_scripts = get_scripts
        self._spec = spec
        standby = spec.standby if spec.HasField("standby") else None
        commands = objects_pb2.CommandSpec(run=spec.run, undo=spec.undo, standby=standby)
        self._paths = replace(paths, fingerprint=command_fingerprint(commands))

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return (CgroupTarget(str(self._paths.cgroup.path)),)

    async def adopt(self) -> bool:
        record = self._paths.load_record()
        return self.context.is_adopting() or (record.get("command") == "done" and self._paths.is_record_current(record))

    def can_take_over(self, previous: Driver) -> bool:
        if not isinstance(previous, CommandDriver):
            return False
        if self._spec.HasField("standby") and not previous._spec.HasField("standby"):
            # A restart would run the former undo, which demotes the service as standby does.
            old, new = (command_fingerprint(objects_pb2.CommandSpec(run=each._spec.run)) for each in (previous, self))
            return old == new and previous.condition.state is State.RUNNING
        return previous._paths.fingerprint == self._paths.fingerprint

    def take_over(self, previous: Driver) -> None:
        super().take_over(previous)
        if isinstance(previous, CommandDriver) and (record := previous._paths.load_record()):
            self._paths.save_record(command=record.get("command"))

    async def run(self) -> None:
        if self._get_scripts is not None:
            await self._activate(self._get_scripts())
            return
        if self.context.is_adopting():  # The other manager has run the command.
            self._paths.save_record(command="done")
        elif not await self.adopt():
            self.set_state(State.STARTING)
            await self.context.wait_for_permit()
            await self._paths.cgroup.destroy()
            self._paths.save_record(command="begun")
            result = await self._run_script(self._spec.run, self._paths.cgroup, "command")
            if result is None:
                self._paths.delete_record()  # It never ran, so there is nothing to undo.
            else:
                self._paths.save_record(command="done" if result.code == 0 else "failed")
            if result is None or result.code != 0:
                return
        self.set_state(State.RUNNING, escaped=await self._has_started_guest())
        await anyio.sleep_forever()

    async def _has_started_guest(self) -> bool | None:
        """Return whether only ``undo``, which a fence skips, can stop a container or a guest. None means unknown."""
        if not self._spec.HasField("undo"):
            return False
        command = build_command(self._spec.run, self._paths)
        with anyio.move_on_after(LOOKUP_TIMEOUT_SECONDS):
            return (
                await run_abandonable(find_delegation, command.argv, command.directory, self._paths.cgroup)
            ).is_evident
        return None

    def kill(self) -> None:
        self._paths.cgroup.kill()

    async def stop(self, *, force: bool) -> None:
        record = self._paths.load_record()
        if self._spec.HasField("undo") and not force and record:
            self._paths.outputs.drain_pipe_to_file(self._paths.output_file())
            result = await self._run_script(self._spec.undo, self._paths.helper_cgroup, "undo")
            if result is None or result.code != 0:
                self.context.record_event("UndoFailed", self.condition.message)
                if self._spec.on_start_failure != objects_pb2.Continue and record.get("command") != "failed":
                    raise TemporaryError(self.condition.message)
        if not force:
            await signal_and_wait_for_exit(self._paths.cgroup, signal.SIGTERM, DEFAULT_GRACE_SECONDS)
        await self._paths.cgroup.destroy(allow_hung_after=KILL_TIMEOUT_SECONDS)
        self._paths.delete_record()

    async def _run_script(self, script: objects_pb2.Script, cgroup: Cgroup, name: str) -> ScriptResult | None:
        """Run a script to completion and put its output and exit status into the condition.

        Return None if the script could not be started.
        """
        timeout = duration_field_seconds(script, "timeout")
        keep_children = cgroup is self._paths.cgroup
        failure_state = State.FAILED if keep_children else self.condition.state
        try:
            pipe = output_files.pipe_path(self._paths.output_file())
            # The script must not be interrupted with its work half done. Its own timeout bounds it.
            with anyio.CancelScope(shield=True):
                result = await script_runner.run(
                    build_command(script, self._paths), cgroup, pipe, timeout, keep_children=keep_children
                )
        except HasysError as e:
            self.set_state(failure_state, concat(name, ": ", e))
            return None
        self._paths.outputs.drain_pipe_to_file(self._paths.output_file())
        output_tail = output_files.redacted_tail(self._paths.output_file())
        if result.code == 0:
            self.set_state(self.condition.state, "", exit_code=0, output=output_tail)
            return result
        detail = best_error_line(output_tail)
        message = concat(name, ": ", result.describe(detail))
        self.set_state(failure_state, message, exit_code=result.code, output=output_tail)
        return result

    async def _activate(self, scripts: RoleScripts) -> None:
        """Start a Command that has ``standby``. That script runs later, after the whole group has stopped."""
        error = ""
        if not await self.adopt():
            self.set_state(State.STARTING)
            error = await scripts.activate(self._paths, self.context.wait_for_permit)
            if error and self._spec.on_start_failure != objects_pb2.Continue:
                self.set_state(State.FAILED, error)
                return
        self._paths.save_record(command="done")
        # A failed resource would keep the group from failing back and from following its monitors' preference.
        self.set_state(State.RUNNING, error)
        await anyio.sleep_forever()


def _create_driver(resource: objects_pb2.CommandStep, context: DriverContext, factory: DriverFactory) -> Driver:
    paths = factory.build_service_paths(context)
    if resource.spec.HasField("standby"):
        return CommandDriver(context, resource.spec, paths, partial(factory.services[GET_ROLE_SCRIPTS], resource))
    return CommandDriver(context, resource.spec, paths)


COMMAND = Implementation(
    kind=KIND,
    create_driver=_create_driver,
    preflight=lambda resource, context: explain_cannot_start(resource.spec.run, context),
    requirements=lambda resource: Requirements(
        helpers=tuple(Invocation.of(getattr(resource.spec, name)) for name in ("run", "undo", "standby", "fault"))
    ),
    may_provide=True,
    create_drill_driver=lambda resource, context, sandbox: CommandDriver(context, resource.spec, sandbox.paths),
)
