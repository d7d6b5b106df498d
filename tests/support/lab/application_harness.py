"""A harness for tests of drivers that run programs: one application on a real kernel, without a cluster."""

import os
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import anyio.lowlevel

from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import output_files
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.resources.application.driver import create_application_driver
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.quiescer import Quiescing
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.v1 import objects_pb2 as pb

FAST_RESTART = pb.Restart(retries=2)
FAST_RESTART.start_time.FromMilliseconds(50)
FAST_RESTART.backoff.FromMilliseconds(10)


async def until(condition: Callable[[], bool]) -> None:
    """Yield to other tasks until the condition holds, for at most five seconds."""
    with anyio.fail_after(5):
        while not condition():
            await anyio.lowlevel.checkpoint()


class ApplicationHarness:
    """The directory and the cgroup in which the applications of one test run."""

    def __init__(self, directory: Path, base_cgroup: Cgroup) -> None:
        self.directory = directory
        self.base_cgroup = base_cgroup

    def new_agent(
        self, spec: pb.ApplicationSpec, epoch: int = 1, quiescing: Quiescing | None = None
    ) -> ApplicationUnderTest:
        """Return the application as a newly started agent sees it. Every call refers to the same application."""
        return ApplicationUnderTest(self, spec, epoch, quiescing)

    def shell_spec(self, script: str, **run_fields: object) -> pb.ApplicationSpec:
        """Return the spec of an application that runs a shell script in the foreground."""
        return pb.ApplicationSpec(run=pb.Run(command=["sh", "-c", script], **run_fields), restart=FAST_RESTART)  # type: ignore[arg-type]


class ApplicationUnderTest:
    """An application driver, with the events and states that it has reported."""

    def __init__(
        self, harness: ApplicationHarness, spec: pb.ApplicationSpec, epoch: int, quiescing: Quiescing | None = None
    ) -> None:
        self.instance = ResourceInstance("n1", "web", "app", epoch)
        self.events: list[str] = []
        self.states: list[str] = []
        self.changed = anyio.Event()
        context = DriverContext(self.instance, anyio.lowlevel.checkpoint, self._on_change, self._record_event)
        self.cgroup = Cgroup(harness.base_cgroup.path / "groups" / "web" / "app")
        self.records = RuntimeRecords(harness.directory / "resources")
        self.outputs = OutputFiles(harness.directory / "output")
        helpers = Cgroup(harness.base_cgroup.path / "agent" / "web.app")
        self.driver = create_application_driver(
            context,
            spec,
            ServicePaths(self.instance, self.cgroup, helpers, self.records, self.outputs),
            quiescing=quiescing,
        )

    def _record_event(self, reason: str, cause: str) -> None:
        self.events.append(f"{reason}: {cause}")

    def _on_change(self) -> None:
        self.states.append(self.driver.condition.state.value)
        changed, self.changed = self.changed, anyio.Event()
        changed.set()

    async def wait_for_state(self, state: State, timeout: float = 5) -> None:
        with anyio.fail_after(timeout):
            while self.driver.condition.state is not state:
                await self.changed.wait()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run the driver for the duration of the block, which is entered once the application is running."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self.driver.run)
            await self.wait_for_state(State.RUNNING)
            yield
            tasks.cancel_scope.cancel()

    def output_file(self) -> str:
        file = self.outputs.ensure_file("web", "app")
        self.outputs.drain_pipe_to_file(file)
        return output_files.tail(file)

    @property
    def pid(self) -> int:
        record = self.records.read("web", "app")
        assert record is not None
        return int(record["pid"])


def create_harness(directory: Path) -> Iterator[ApplicationHarness]:
    """Yield a harness for a fixture. Afterwards, kill its processes and assert that its cgroup is gone."""
    base = Cgroup(node_cgroup_path(f"test-{os.getpid()}"))
    base.create()
    yield ApplicationHarness(directory, base)
    base.kill()
    deadline = time.monotonic() + 5
    while base.is_populated() and time.monotonic() < deadline:
        os.sched_yield()
    base.remove()
    assert not base.path.exists()
