"""Run resource drivers on the real kernel, in a cgroup of their own and without an agent."""

import os
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import anyio

from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import Driver, DriverContext, ResourceInstance, State


class DriverHarness:
    """The cgroup, files and recorded events of the resources of one test."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.base = Cgroup(node_cgroup_path(f"test-{os.getpid()}"))
        self.base.create()
        self.outputs, self.records = OutputFiles(directory / "output"), RuntimeRecords(directory / "resources")
        self.events: list[str] = []

    def driver_context(self, epoch: int = 1) -> tuple[DriverContext, ServicePaths]:
        instance = ResourceInstance("n1", "web", "step", epoch)
        context = DriverContext(
            instance, anyio.lowlevel.checkpoint, lambda: None, lambda r, c: self.events.append(f"{r}: {c}")
        )
        helpers = Cgroup(self.base.path / "agent" / "web.step")
        return context, ServicePaths(
            instance, Cgroup(self.base.path / "groups/web/step"), helpers, self.records, self.outputs
        )

    def read_log(self, name: str = "said") -> str:
        file = self.directory / name
        return file.read_text() if file.exists() else ""

    def close(self) -> None:
        self.base.kill()
        deadline = time.monotonic() + 5
        while self.base.is_populated() and time.monotonic() < deadline:
            os.sched_yield()
        self.base.remove()


async def until(condition: Callable[[], bool]) -> None:
    with anyio.fail_after(10):
        while not condition():  # noqa: ASYNC110  # Other processes send no notification.
            await anyio.sleep(0.005)


@asynccontextmanager
async def running(driver: Driver, *states: State) -> AsyncIterator[None]:
    """Run the driver until it reaches one of ``states``, and keep it running until the context exits."""
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await until(lambda: driver.condition.state in (states or (State.RUNNING, State.FAILED)))
        yield
        tasks.cancel_scope.cancel()
