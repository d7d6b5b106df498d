"""Tests that a member is drained completely before it is removed."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from hasys.model.errors import Refused, TimedOut
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership import members
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio
RUNNING_ON_N1 = api.GroupView(name="db", active="n1", phase="Running")


class ScriptedCluster:
    """A client whose status shows one view of a group after another. The last view stays."""

    def __init__(self, *views: api.GroupView, state: str = "Ready") -> None:
        self.views, self.node = list(views), api.NodeView(name="n1", state=state)

    async def status(self) -> api.StatusResponse:
        group = self.views.pop(0) if len(self.views) > 1 else self.views[0]
        return api.StatusResponse(nodes=[self.node], groups=[group])


@pytest.fixture(autouse=True)
def successful_drain(instant_waits, monkeypatch) -> None:
    operation = pb.Operation(status=pb.OperationStatus(state="Succeeded"))
    monkeypatch.setattr("hasys.workflows.operations.run_operation", AsyncMock(return_value=operation))


def view(phase: str, **fields) -> api.GroupView:
    return api.GroupView(name="db", phase=phase, **fields)


@pytest.mark.parametrize("last", [view("Running", active="n2"), view("Degraded"), view("Stopped", stopped=True)])
async def test_drain_waits_until_the_group_has_started_elsewhere(last) -> None:
    cluster = ScriptedCluster(RUNNING_ON_N1, view("Starting"), view("FailingOver"), view("Starting"), last)
    await members.drain_node(cluster, "n1", "replace")
    assert cluster.views == [last]


@pytest.mark.parametrize(("phase", "error"), [("Failed", Refused), ("Starting", TimedOut), ("Blocked", TimedOut)])
async def test_drain_fails_if_the_group_starts_nowhere_else(phase, error) -> None:
    cluster = ScriptedCluster(RUNNING_ON_N1, view(phase, reason="no such unit"))
    with pytest.raises(error, match=pattern("member_workflow.not_started_elsewhere", group="db", node="n1")):
        await members.drain_node(cluster, "n1", "replace")


async def test_drain_does_not_wait_for_a_group_that_was_not_running() -> None:
    cluster = ScriptedCluster(view("Failed", active="n1"), view("Starting"), view("Failed"))
    await members.drain_node(cluster, "n1", "leave")
    assert len(cluster.views) == 2


@pytest.mark.parametrize(("phase", "error"), [("Failed", Refused), ("Starting", TimedOut)])
async def test_repeated_drain_still_fails_while_the_group_runs_nowhere(phase, error) -> None:
    cluster = ScriptedCluster(view(phase, nodes={"n1": "Drained", "n2": "Standby"}), state="Drained")
    with pytest.raises(error, match=pattern("member_workflow.not_started_elsewhere", group="db", node="n1")):
        await members.drain_node(cluster, "n1", "replace")


async def test_repeated_drain_ignores_a_failed_group_of_other_nodes() -> None:
    cluster = ScriptedCluster(
        view("Failed", nodes={"n2": "Standby"}), view("Starting"), view("Failed"), state="Drained"
    )
    await members.drain_node(cluster, "n1", "replace")
    assert len(cluster.views) == 2
