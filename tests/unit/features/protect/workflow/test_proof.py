"""Tests for a proof by switchover that does not pass."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from hasys.features.protect.workflow import proof
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb

MONITOR = pb.Monitor(
    metadata={"name": "shop-proof", "group": "shop"},
    spec={"proof": {}},
    status={"proof": {"first_node": "n1", "results": {"n2": {"outcome": "Passed"}}}},
)


@pytest.mark.usefixtures("instant_waits")
def test_interrupted_switchover_moves_back_as_soon_as_it_can(monkeypatch: pytest.MonkeyPatch) -> None:
    group, moves = pb.Group(status={"assignment": {"node": "n1"}}), []

    async def switch_over(cluster, spec, *_) -> None:
        moves.append(spec.node)
        if len(moves) == 2:
            raise Refused("n1 is not in sync yet")
        group.status.assignment.node = spec.node

    async def interrupt(*_) -> None:
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    monkeypatch.setattr(proof, "run_operation_or_raise", switch_over)
    monkeypatch.setattr(proof, "wait_for_answer", interrupt)
    cluster = AsyncMock(get=AsyncMock(return_value=SimpleNamespace(group=group, monitor=MONITOR)))
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(proof.prove_by_switchover(cluster, MONITOR, "n2", 60, print))
    assert moves == ["n2", "n1", "n1"]


def test_interruption_cancels_a_switchover_that_waits_for_jobs(monkeypatch: pytest.MonkeyPatch) -> None:
    group, operations = pb.Group(status={"assignment": {"node": "n1"}, "phase": "Running"}), []

    async def run(cluster, spec, *_) -> None:
        operations.append(
            pb.Object(operation={"metadata": {"name": "op"}, "spec": spec, "status": {"state": "Pending"}})
        )
        if spec.job_wait.seconds:
            asyncio.current_task().cancel()
            await asyncio.Event().wait()

    monkeypatch.setattr(proof, "run_operation_or_raise", run)
    cluster = AsyncMock(get=AsyncMock(return_value=SimpleNamespace(group=group, monitor=MONITOR)))
    cluster.list.return_value.objects = operations
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(proof.prove_by_switchover(cluster, MONITOR, "n2", 60, print))
    assert [obj.operation.spec.cancels for obj in operations] == ["", "op"]
