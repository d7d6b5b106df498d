"""Tests that an administrator's command or a fence agent never crashes the agent that runs the node's groups."""

from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from hasys.reconciler.cluster.store_client import AgentReport
from hasys.reconciler.host.delegated_operations import RECORD_GROUP, CommandExecutor
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("kind", [pb.OperationSpec.Run, pb.OperationSpec.Fence])
async def test_operation_fails_and_agent_continues_when_records_cannot_be_written(kind: Any, tmp_path: Path) -> None:
    (tmp_path / RECORD_GROUP).write_text("")  # A file blocks the records directory, like a full disk.
    results: list[pb.RunResult] = []

    async def report(agent_report: AgentReport) -> Sequence[str]:
        await anyio.lowlevel.checkpoint()
        results.extend(run.result for run in agent_report.runs)
        return ()

    async def operations() -> AsyncIterator[pb.Operation]:
        spec = pb.OperationSpec(type=kind, node="n1", by="n1", command=["true"])
        yield pb.Operation(metadata=pb.Metadata(name="it"), spec=spec, status=pb.OperationStatus(state="Running"))

    stub: Any = SimpleNamespace(pid_of=lambda role: 0, other=None)
    executor = CommandExecutor(
        "n1",
        Cgroup(tmp_path),
        RuntimeRecords(tmp_path),
        OutputFiles(tmp_path),
        report,
        stub,
        stub.other,
        stub.other,
        get_fencings=tuple,
    )
    await executor.run(operations())
    assert [(result.outcome, result.exited) for result in results] == [
        (f"{tmp_path / RECORD_GROUP}: File exists", False)
    ]
