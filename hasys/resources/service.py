"""What a service is to the kinds that keep one running, and where its traces are on this node."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from hasys.model.farms import farm_of
from hasys.resources import output, settings
from hasys.resources.cgroup import KILL_TIMEOUT_SECONDS, Cgroup
from hasys.resources.output import OutputFiles
from hasys.resources.port import ResourceInstance, State, TemporaryError
from hasys.resources.process import CommandSpec
from hasys.resources.records import RuntimeRecords
from hasys.v1 import objects_pb2


class StartFailed(Exception):
    """It did not come up; the text says why."""

    def __init__(self, message: str, code: int | None = None) -> None:
        super().__init__(message)
        self.code = code


@dataclass(frozen=True, slots=True)
class ServiceExit:
    """It is over, though nobody asked."""

    cause: str
    code: int | None = None


@dataclass(frozen=True, slots=True)
class ServiceStatus:
    """How a service is whose processes live."""

    state: State = State.RUNNING
    """STARTING: it comes up by itself, or recovers, and does not serve yet."""
    message: str = ""


@dataclass(frozen=True, slots=True)
class ServicePaths:
    """Where the traces of one application are on this node."""

    instance: ResourceInstance
    cgroup: Cgroup
    """Its processes."""
    helper_cgroup: Cgroup
    """Its stop and status scripts: below the agent's cgroup, because they must not outlive a fenced agent."""
    records: RuntimeRecords
    outputs: OutputFiles
    fingerprint: str = ""
    """Tells one set of programs from another: what was started from other ones is not adopted."""
    in_drill: bool = False
    """Behind the walls of a drill."""

    def save_record(self, **values: object) -> None:
        """Raises ``TemporaryError`` when there is no place for it."""
        try:
            self.records.write(self.instance.group, self.instance.name, {**self._identity(), **values})
        except OSError as e:
            raise TemporaryError(f"{self.records.directory}: {e.strerror}") from None

    def output_file(self) -> Path:
        """The file with what it printed; see ``OutputFiles.ensure_file``. Raises ``TemporaryError`` when there is no place for it."""
        try:
            return self.outputs.ensure_file(self.instance.group, self.instance.name)
        except OSError as e:
            raise TemporaryError(f"{self.outputs.directory}: {e.strerror}") from None

    def load_record(self) -> dict[str, object]:
        return self.records.read(self.instance.group, self.instance.name) or {}

    def is_current(self, record: Mapping[str, object]) -> bool:
        """Does the record speak of this epoch and these programs?"""
        return self._identity().items() <= record.items()

    def _identity(self) -> dict[str, object]:
        return {"epoch": self.instance.epoch, "programs": self.fingerprint}

    def delete_record(self) -> None:
        self.records.delete(self.instance.group, self.instance.name)

    def environment(self) -> dict[str, str]:
        """What a program may know of where it runs."""
        instance = self.instance
        return {
            "HASYS_NODE": instance.node,
            "HASYS_GROUP": farm_of(instance.group),
            "HASYS_RESOURCE": instance.name,
            "HASYS_EPOCH": str(instance.epoch),
            **({"HASYS_DRILL": "1"} if self.in_drill else {}),
        }


class Service(ABC):
    """Start once, notice the end, stop. Not concurrent with itself."""

    inherits_environment: ClassVar[bool] = True
    """What it runs comes from hasys, with its environment and its output."""

    def __init__(self, paths: ServicePaths) -> None:
        self.paths = paths
        self.started_at = -math.inf
        """When it was started, on anyio's clock; an adopted one counts as started long ago."""
        self.status = ServiceStatus()
        """By its own word, as far as it is asked."""
        self.on_change: Callable[[], None] = lambda: None
        """Called by :meth:`wait_for_exit` when :attr:`status` is different."""

    @property
    def log_file(self) -> Path:
        """What it printed, up to now."""
        file = self.paths.output_file()
        self.paths.outputs.drain(file)
        return file

    @property
    def output_pipe(self) -> Path:
        """What it prints into."""
        return output.pipe_path(self.paths.output_file())

    @abstractmethod
    async def adopt(self) -> bool:
        """Does it run from before this agent, under this epoch?"""

    def take_over(self, previous: Service) -> None:
        """Go on with what ``previous``, of the same programs, runs."""
        self.started_at = previous.started_at
        record = previous.paths.load_record()
        if record:  # under another epoch, perhaps
            self.paths.save_record(**{key: value for key, value in record.items() if key not in ("epoch", "programs")})

    @abstractmethod
    async def start(self) -> None:
        """Returns when it was started. Raises :class:`StartFailed`."""

    @abstractmethod
    async def wait_for_exit(self) -> ServiceExit:
        """Returns when it has ended by itself."""

    async def stop(self, *, force: bool) -> str:
        """Returns when nothing of it runs: what went wrong when it was asked, before it was killed; "" nothing.
        Raises ``TemporaryError`` naming what is left."""
        error = "" if force else await self.stop_gracefully()
        await self.paths.cgroup.destroy(allow_hung_after=KILL_TIMEOUT_SECONDS)
        self.paths.delete_record()
        return error

    @abstractmethod
    async def stop_gracefully(self) -> str:
        """Let it end in its own way, for as long as its settings allow. Returns what went wrong; "" nothing."""


def build_command(source: objects_pb2.Run | objects_pb2.Script, paths: ServicePaths) -> CommandSpec:
    """The command of a manifest, with the environment that hasys adds."""
    return CommandSpec(
        tuple(source.command),
        settings.text(source, "user"),
        settings.text(source, "working_directory"),
        {**paths.environment(), **source.env},
    )
