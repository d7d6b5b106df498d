"""The interface of a supervised service, and the locations of its state on this node."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import anyio

from hasys.model.farm_names import farm_of
from hasys.model.value_class import value_class
from hasys.resources import spec_defaults
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import output_files
from hasys.resources.application.cgroup import KILL_TIMEOUT_SECONDS, Cgroup
from hasys.resources.application.escaped_processes import Escape, find_escape
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.process import CommandSpec
from hasys.resources.driver import FenceTarget, ResourceInstance, State, TemporaryError
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2


class StartFailed(Exception):
    """The service did not start. The message says why."""

    def __init__(self, message: str, code: int | None = None) -> None:
        super().__init__(message)
        self.code = code


@value_class
class ServiceExit:
    """The unrequested exit of a service."""

    cause: str
    code: int | None = None
    may_be_intended: bool = False
    """Whether another program, such as a package's maintainer script, may have stopped the service on purpose."""
    stopped_with: tuple[str, ...] = ()
    """The services whose own stop has taken this one down, which is then no failure."""


@value_class
class ServiceStatus:
    """The status of a service whose processes are alive."""

    state: State = State.RUNNING
    """STARTING means that the service is coming up or recovering by itself and does not serve yet."""
    message: str = ""
    degraded: bool = False
    """Whether the service runs but may not be serving clients."""


@value_class
class ServicePaths:
    """The cgroups, runtime record and output file of one resource on this node."""

    instance: ResourceInstance
    cgroup: Cgroup
    """The cgroup of the service's processes."""
    helper_cgroup: Cgroup
    """The cgroup for stop and status scripts. It is below the agent's, because they must not outlive a fenced agent."""
    records: RuntimeRecords
    outputs: OutputFiles
    fingerprint: str = ""
    """A hash of the configured commands. Processes that were started from other commands are not adopted."""
    in_drill: bool = False
    """Whether the service runs in the sandbox of a drill."""

    def save_record(self, **values: object) -> None:
        """Replace the runtime record. Raise ``TemporaryError`` if it cannot be written."""
        try:
            self.records.write(self.instance.group, self.instance.name, {**self._epoch_and_fingerprint(), **values})
        except OSError as e:
            raise TemporaryError(f"{self.records.directory}: {e.strerror}") from None

    def output_file(self) -> Path:
        """Return the output file (see ``OutputFiles.ensure_file``). Raise ``TemporaryError`` if it cannot be set up."""
        try:
            return self.outputs.ensure_file(self.instance.group, self.instance.name)
        except OSError as e:
            raise TemporaryError(f"{self.outputs.directory}: {e.strerror}") from None

    def load_record(self) -> dict[str, object]:
        """Return the runtime record, or an empty dictionary if there is none."""
        return self.records.read(self.instance.group, self.instance.name) or {}

    def is_record_current(self, record: Mapping[str, object]) -> bool:
        """Return whether ``record`` belongs to this epoch and these commands."""
        return self._epoch_and_fingerprint().items() <= record.items()

    def _epoch_and_fingerprint(self) -> dict[str, object]:
        return {"epoch": self.instance.epoch, "programs": self.fingerprint}

    def delete_record(self) -> None:
        self.records.delete(self.instance.group, self.instance.name)

    def environment(self) -> dict[str, str]:
        """Return the environment variables that tell a program where it runs."""
        instance = self.instance
        return {
            "HASYS_NODE": instance.node,
            "HASYS_GROUP": farm_of(instance.group),
            "HASYS_RESOURCE": instance.name,
            "HASYS_EPOCH": str(instance.epoch),
            **({"HASYS_DRILL": "1"} if self.in_drill else {}),
        }


class Service(ABC):
    """A service that can be started, watched and stopped. Its methods must not be called concurrently."""

    def __init__(self, paths: ServicePaths) -> None:
        self.paths = paths
        self.started_at = -math.inf
        """The start time on anyio's clock. An adopted service counts as started long ago."""
        self.status = ServiceStatus()
        """The status that the service itself reports, if it is queried at all."""
        self.on_change: Callable[[], None] = lambda: None
        """The callback that :meth:`wait_for_exit` calls when :attr:`status` changes."""
        self.on_progress: Callable[[str], None] = lambda message: None
        """The callback for each sign that a long start or stop makes progress."""
        self.on_overrun: Callable[[float], None] = lambda timeout: None
        """The callback for a start or stop that has outlasted its timeout."""

    async def warm_up(self) -> None:
        """Do slow work of the start in advance. Unlike the other methods, this one may run beside :meth:`start`."""
        return

    @property
    def log_file(self) -> Path:
        """The output file, brought up to date with everything written so far."""
        file = self.paths.output_file()
        self.paths.outputs.drain_pipe_to_file(file)
        return file

    @property
    def output_pipe(self) -> Path:
        """The pipe that the service writes its output to."""
        return output_files.pipe_path(self.paths.output_file())

    @abstractmethod
    async def adopt(self) -> bool:
        """Return whether the service is already running under this epoch, from before this agent started."""

    @property
    def start_command(self) -> CommandSpec | None:
        """The command from the manifest that starts the service, if it has one."""
        return None

    async def find_escape(self) -> Escape:
        """Return what a fence could not kill of the running service."""
        paths = self.paths
        return await run_abandonable(find_escape, paths.instance, paths.cgroup, self.output_pipe, self.start_command)

    async def has_unfinished_start(self) -> bool:
        """Return whether an adopted service is still starting. :meth:`start` then waits for it."""
        return False

    async def find_unnoticed_exit(self) -> ServiceExit | None:
        """Return an exit that :meth:`wait_for_exit` would find only at its next check."""
        return None

    async def is_running_unrecorded(self) -> bool:
        """Return whether the service runs although hasys did not start it. Nothing is changed."""
        return False

    async def take_in_place(self) -> None:
        """Record a service for which :meth:`is_running_unrecorded` holds as started, and bring it under the fence."""
        raise NotImplementedError

    async def detach(self) -> None:
        """Undo what ties the service to hasys, and leave it running."""
        return

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        """Return what a fence must undo besides the processes."""
        return ()

    def read_output(self) -> str:
        """Return the end of the service's output as the status may show it."""
        return output_files.redacted_tail(self.log_file)

    def can_take_over(self, previous: Service) -> bool:
        """Return whether this service can continue with the processes of ``previous``."""
        return previous.paths.fingerprint == self.paths.fingerprint

    def take_over(self, previous: Service) -> None:
        """Continue with the processes of ``previous``, which has the same commands."""
        self.started_at = previous.started_at
        record = previous.paths.load_record()
        if record:  # The record may be from another epoch.
            self.paths.save_record(**{key: value for key, value in record.items() if key not in ("epoch", "programs")})

    @abstractmethod
    async def start(self) -> None:
        """Start the service. Raise :class:`StartFailed` if it does not start."""

    @abstractmethod
    async def wait_for_exit(self) -> ServiceExit:
        """Wait until the service exits by itself."""

    async def wait_for_external_start(self) -> None:
        """Wait until another program has started the service in a way that a fence covers. Most cannot be."""
        await anyio.sleep_forever()

    async def wait_for_dependencies(self, names: Sequence[str]) -> None:
        """Wait until the service can start again after an exit with ``stopped_with``."""
        return

    async def stop(self, *, force: bool) -> str:
        """Stop the service, killing it if necessary, and return the error of the graceful stop or "".

        Raise ``TemporaryError`` naming the processes that remain.
        """
        error = "" if force else await self.stop_gracefully()
        await self.paths.cgroup.destroy(allow_hung_after=KILL_TIMEOUT_SECONDS)
        self.paths.delete_record()
        return error

    @abstractmethod
    async def stop_gracefully(self) -> str:
        """Ask the service to stop and wait for as long as its settings allow. Return an error message or ""."""


def build_command(source: objects_pb2.Run | objects_pb2.Script, paths: ServicePaths) -> CommandSpec:
    """Return the command from a manifest, with the environment variables that hasys adds."""
    return CommandSpec(
        tuple(source.command),
        spec_defaults.text(source, "user"),
        spec_defaults.text(source, "working_directory"),
        {**paths.environment(), **source.env},
    )
