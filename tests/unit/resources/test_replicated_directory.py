"""Test that a replicated directory is running only once the application accesses it through the worker."""

from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.directories.control_protocol import Role
from hasys.directories.control_protocol import State as WorkerState
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.resources.replicated_directory.driver import ReplicatedDirectoryDriver
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio


class FakeWorkerHandle:
    """A worker that reports the given states in order and then exits."""

    cgroup = Path("/cg")

    def __init__(self, *states: WorkerState, mounted: bool = True) -> None:
        self._states, self._mounted = states, mounted

    def is_serving(self, path: str) -> bool:
        return self._mounted

    async def serve(self, name: str, epoch: int, on_status: Any) -> str:
        for state in self._states:
            on_status(state, state.trouble)
            await anyio.lowlevel.checkpoint()
        return "its disk failed"

    async def close(self, name: str, *, force: bool, on_progress: object, on_wait: object) -> None:
        await anyio.lowlevel.checkpoint()


async def reported_conditions(
    worker: FakeWorkerHandle, tmp_path: Path, *, previous_state: State | None = None
) -> list[tuple[State, str]]:
    """Run a driver with this worker and return the conditions that it reports to the reconciler.

    With ``previous_state``, the driver first takes over from a driver in that state, as it does after a spec change.
    """
    conditions: list[tuple[State, str]] = []
    instance = ResourceInstance("n1", "shop", "data", 3)
    context = DriverContext(
        instance,
        anyio.lowlevel.checkpoint,
        lambda: conditions.append((driver.condition.state, driver.condition.message)),
        lambda *_: None,
    )
    paths = ServicePaths(instance, Cgroup(tmp_path), Cgroup(tmp_path), RuntimeRecords(tmp_path), OutputFiles(tmp_path))
    driver = ReplicatedDirectoryDriver(context, pb.ReplicatedDirectorySpec(path="/srv"), paths, worker)
    if previous_state is not None:
        previous_context = DriverContext(instance, anyio.lowlevel.checkpoint, lambda: None, lambda *_: None)
        previous = ReplicatedDirectoryDriver(previous_context, pb.ReplicatedDirectorySpec(path="/srv"), paths, worker)
        previous.set_state(previous_state)
        assert driver.can_take_over(previous)
        driver.take_over(previous)
    await driver.run()
    return conditions


async def test_directory_runs_when_mounted_and_fails_with_reason_from_worker(tmp_path: Path) -> None:
    worker = FakeWorkerHandle(WorkerState(Role.RECEIVING), WorkerState(Role.BEGINNING), WorkerState(Role.WRITING))
    assert await reported_conditions(worker, tmp_path) == [
        (State.STARTING, ""),
        (State.RUNNING, ""),
        (State.FAILED, "its disk failed"),
    ]


async def test_promotion_reports_each_progress_of_the_worker(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    reports: list[str] = []
    monkeypatch.setattr(ReplicatedDirectoryDriver, "report_progress", lambda _, message: reports.append(message))
    states = (WorkerState(Role.IDLE, trouble=str(count), progress=count) for count in (0, 1, 1, 2, 0))
    await reported_conditions(FakeWorkerHandle(*states), tmp_path)
    assert reports == ["1", "2"]


async def test_directory_added_after_group_start_is_not_running_until_restart(tmp_path: Path) -> None:
    conditions = await reported_conditions(FakeWorkerHandle(WorkerState(Role.WRITING), mounted=False), tmp_path)
    assert State.RUNNING not in [state for state, _ in conditions]
    assert has_message(conditions[1][1], "replicated_directory.restart_required", group="shop")


async def test_directory_stays_running_when_its_spec_changes_in_place(tmp_path: Path) -> None:
    worker = FakeWorkerHandle(WorkerState(Role.WRITING))
    conditions = await reported_conditions(worker, tmp_path, previous_state=State.RUNNING)
    assert conditions == [(State.FAILED, "its disk failed")], "the state must not change until the worker exits"
