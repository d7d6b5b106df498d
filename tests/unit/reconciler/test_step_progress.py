"""Test that a long node step is waited for while it makes progress, and only then."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.api.schema.node_steps import group_steps, volume_steps
from hasys.api.schema.node_steps.base import PROGRESS_FILE_VARIABLE, StepCall
from hasys.model.drill_options import DrillOptions
from hasys.model.errors import Refused
from hasys.node.step_runner import note_progress
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.reconciler.host.delegated_operations import CommandExecutor
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import script_runner
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.process import CommandSpec
from hasys.resources.deadline import Deadline, DiskProbe
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallFailed, call_step
from tests.support.cli import virtual_time
from tests.support.messages import pattern

HANGS_AT = 5000


async def stall(*_: object) -> pb.DrillReport:
    await anyio.sleep(HANGS_AT + 600)
    raise Refused("stalled")


class RelayingCluster:
    """A client whose operation runs in an agent's executor, and changes with each report."""

    def __init__(self, directory: Path, is_internal: bool) -> None:
        self._reports, self._is_internal = asyncio.Queue[AgentReport](), is_internal
        self._executor = CommandExecutor(
            "n1", Cgroup(directory), RuntimeRecords(directory), Mock(ensure_file=lambda *_: directory / "output"),
            self._report, Mock(pid_of=lambda _: 0), AsyncMock(return_value=stall), stall, get_fencings=tuple,
            get_drill_progress=lambda: min(int(virtual_time.now()), HANGS_AT),
        )  # fmt: skip

    async def _report(self, report: AgentReport) -> list[str]:
        self._reports.put_nowait(report)
        return []

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        async def operations() -> AsyncIterator[pb.Operation]:
            yield operation

        spec.internal = self._is_internal
        operation = pb.Operation(metadata={"name": "run-a"}, spec=spec, status={"state": "Running"})
        self._task = asyncio.create_task(self._executor.run(operations()))
        return operation

    async def watch(self, *_: object) -> AsyncIterator[api.WatchResponse]:
        while True:
            run = (await self._reports.get()).runs[0]
            status = pb.OperationStatus(state="Failed" if run.result.outcome else "Running", run=run.result)
            operation = pb.Operation(metadata={"name": run.operation}, status=status)
            yield api.WatchResponse(changes=[api.Change(object=pb.Object(operation=operation))])


@pytest.mark.parametrize(
    ("sign", "is_internal", "ends_at"),
    [("disk", True, 8700), ("note", True, 8700), ("none", True, 3600), ("disk", False, 3600)],
)
def test_step_is_killed_an_hour_after_its_last_report_of_progress(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sign: str, is_internal: bool, ends_at: int
) -> None:
    async def probe(_: DiskProbe) -> str:
        return "working" if sign == "disk" and virtual_time.now() < HANGS_AT else ""

    async def run_program(command: CommandSpec, _: Cgroup, __: Path, limit: float | Deadline) -> object:
        monkeypatch.setenv(PROGRESS_FILE_VARIABLE, command.environment.get(PROGRESS_FILE_VARIABLE, ""))
        with limit.scope() if isinstance(limit, Deadline) else anyio.move_on_after(limit):
            while sign == "note" and virtual_time.now() < HANGS_AT:
                note_progress()
                await anyio.sleep(100)
            await anyio.sleep_forever()
        return script_runner.ScriptResult(None, 3600)

    async def call() -> float:
        cluster = RelayingCluster(tmp_path, is_internal)
        with pytest.raises(CallFailed, match=pattern("application.script_timeout")):
            await call_step(cluster, "n1", volume_steps.first("{}"))  # type: ignore[arg-type]
        return virtual_time.now()

    monkeypatch.setattr(DiskProbe, "__call__", probe)
    monkeypatch.setattr(script_runner, "run", run_program)
    assert virtual_time.run(call()) == ends_at
    assert not list(tmp_path.glob("*.progress"))


@pytest.mark.parametrize(
    "drill", [group_steps.drill(["db"], True), group_steps.inspect_in_drill(["db"], DrillOptions(600, True))]
)
def test_command_waits_for_a_drill_whose_restore_makes_progress(tmp_path: Path, drill: StepCall[None]) -> None:
    cluster = RelayingCluster(tmp_path, is_internal=False)
    with pytest.raises(CallFailed, match="stalled"):
        virtual_time.run(call_step(cluster, "n1", drill, timeout=600))  # type: ignore[arg-type]
