"""Run the actions of a resource agent, with their environment and timeouts, and keep secrets out of the results."""

import os
import shutil
import signal
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.api.schema.kinds.ocf_resource import instance_name
from hasys.model.coded_messages import msg, program_output
from hasys.model.farm_names import is_instance
from hasys.model.secret_patterns import redact_lines
from hasys.ocf import agents, secrets
from hasys.ocf.environment import STATE_DIRECTORY, SYSTEM_PATH, action_environment, action_timeout
from hasys.ocf.exit_codes import ACTIVE_CODES, describe_exit_code, exit_reason
from hasys.ocf.metadata import AgentError, Metadata
from hasys.resources import disk_threads
from hasys.resources.application import output_files, process
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.process import CommandSpec, Process
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb

_FARM_ATTRIBUTES = {"clone_max": "2", "clone_node_max": "1", "globally_unique": "false"}
"""The meta-attributes of an anonymous clone. They make Filesystem, for example, refuse ext4 in a farm."""

_PACEMAKER_COMMANDS = (
    "attrd_updater", "cibadmin", "crm", "crm_attribute", "crm_failcount", "crm_master", "crm_mon", "crm_node",
    "crm_resource", "crm_standby", "crm_ticket", "crmadmin", "pacemakerd", "pcs", "stonith_admin",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class ActionResult:
    """The outcome of one action. ``code`` is None after a timeout, and ``output`` is free of secrets."""

    action: str
    code: int | None
    timeout: float
    output: str = ""

    @property
    def is_active(self) -> bool:
        """Whether this result of ``monitor`` means that the service works."""
        return self.code in ACTIVE_CODES

    @property
    def cause(self) -> str:
        """A description of how the action ended, with the reason that the agent gave."""
        ending = (
            msg("application.script_timeout", "timed out after {seconds:g} s", seconds=self.timeout)
            if self.code is None
            else describe_exit_code(self.code)
        )
        reason = exit_reason(self.output)
        text = msg("ocf.action_result", "{action} action: {cause}", action=self.action, cause=ending)
        return text + program_output(f" ({reason})" if reason else "")


class ActionRunner:
    """Runs the actions of one resource with one set of parameters. Its methods must not be called concurrently."""

    def __init__(self, resource: pb.OcfResource, paths: ServicePaths) -> None:
        self.resource = resource
        self.metadata: Metadata | None = None
        """The agent's metadata, once :meth:`load` has succeeded."""
        self.secrets: dict[str, str] = {}
        self._paths = paths
        self._masked = set(secrets.secret_values(resource.spec.parameters, {}))
        self._commands = Path()

    async def load(self, *, needs_secrets: bool = False) -> Metadata:
        """Read the metadata and the secrets. Raise :class:`PermanentError` if the agent cannot run here.

        Unless ``needs_secrets`` is set, the last secrets stay in use if the file is unreadable. A mistake in that file
        then neither fails a running service nor prevents its stop.
        """
        try:
            metadata = await run_abandonable(self._load)
        except AgentError as error:
            raise PermanentError(error.args[0]) from None
        except OSError as error:
            raise TemporaryError(f"{error.filename}: {error.strerror}") from None
        file = self.resource.spec.secret_file
        try:
            self.secrets = await disk_threads.access(file, secrets.read_secret_file, file) if file else {}
        except AgentError as error:
            if needs_secrets:
                raise PermanentError(error.args[0]) from None
        except disk_threads.AccessTimeout:
            if needs_secrets:
                raise
        self._masked = self._masked | set(self.secrets.values())
        return metadata

    def _load(self) -> Metadata:
        self.metadata = self.metadata or agents.load_metadata(self.resource.spec.agent)
        STATE_DIRECTORY.mkdir(mode=0o1755, exist_ok=True)
        self._commands = _ensure_command_directory(self._paths)
        return self.metadata

    def redact(self, output: str) -> str:
        """Return the end of an output file without secrets."""
        if self._masked and len(output.encode()) > output_files.TAIL_BYTES - 8:
            output = output.partition("\n")[2]  # The first line was cut, possibly in the middle of a secret.
        return redact_lines(secrets.redact(output, self._masked))

    async def probe(self, *, max_timeout: float | None = None) -> ActionResult:
        """Run a one-time monitor action, which agents answer without assuming that the service should be running."""
        return await self.run("monitor", max_timeout=max_timeout)

    async def run(
        self,
        action: str,
        *,
        interval: float = 0.0,
        check_level: int | None = None,
        max_timeout: float | None = None,
        on_spawn: Callable[[Process], None] = lambda child: None,
        extra_environment: Mapping[str, str] | None = None,
        service_cgroup: Cgroup | None = None,
    ) -> ActionResult:
        """Run an action. Raise :class:`PermanentError` or :class:`TemporaryError` if it cannot be started.

        The processes that ``start`` and ``reload-agent`` leave belong to the service. Those of other actions are
        killed, unless they run in a ``service_cgroup``. Cancellation kills the action.
        """
        spec, paths = self.resource.spec, self._paths
        timeout = action_timeout(spec, await self.load(), action)
        timeout = min(timeout, max_timeout or timeout)
        environment = action_environment(
            spec.agent,
            instance_name(self.resource),
            {**spec.parameters, **self.secrets},
            timeout=timeout,
            interval=interval,
            check_level=check_level,
            meta={"on_node": paths.instance.node, **(_FARM_ATTRIBUTES if is_instance(paths.instance.group) else {})},
            command_directory=self._commands,
        )
        environment |= extra_environment or {}
        command = CommandSpec(
            (str(agents.agent_path(spec.agent)), action), environment={**paths.environment(), **environment}
        )
        is_service = action in ("start", "reload-agent") or service_cgroup is not None
        cgroup = (service_cgroup or paths.cgroup) if is_service else paths.helper_cgroup
        await paths.helper_cgroup.destroy()  # An earlier agent may have left an action running.
        offset = output_files.file_size(self._drain_output())
        child = await process.start(command, cgroup, output_files.pipe_path(paths.output_file()))
        try:
            on_spawn(child)
            with anyio.move_on_after(timeout) as scope:
                await child.wait()
        finally:
            await _end_action(child, None if is_service else paths.helper_cgroup)
        output = self.redact(output_files.tail(self._drain_output(), offset))
        return ActionResult(action, None if scope.cancelled_caught else child.code, timeout, output)

    def _drain_output(self) -> Path:
        file = self._paths.output_file()
        self._paths.outputs.drain_pipe_to_file(file)
        return file


async def _end_action(child: Process, cgroup: Cgroup | None) -> None:
    """Kill an action that is still running, and everything in ``cgroup``."""
    with anyio.CancelScope(shield=True):
        if not child.has_exited():
            with suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            await process.reap_killed(child)
        if cgroup is not None:
            with suppress(TemporaryError):  # A process hangs in the kernel, which the next action reports.
                await cgroup.destroy()


def _ensure_command_directory(paths: ServicePaths) -> Path:
    """Return a directory in which each of Pacemaker's commands fails, as it does without a running cluster.

    It keeps agents away from a Pacemaker that is still installed.
    """
    directory = paths.records.directory / "ocf.commands"
    directory.mkdir(parents=True, exist_ok=True)
    for name in _PACEMAKER_COMMANDS:
        with suppress(FileExistsError):
            (directory / name).symlink_to(shutil.which("false", path=SYSTEM_PATH) or "/bin/false")
    return directory
