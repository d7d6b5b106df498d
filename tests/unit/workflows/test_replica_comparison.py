"""Test how commands wait for the comparison of directory replicas and of volumes."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import volume_steps
from hasys.model.errors import Refused
from hasys.workflows import replica_progress
from hasys.workflows.node_calls import CallUnfinished
from hasys.workflows.volumes import repair
from tests.support.cli import virtual_time
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message, pattern
from tests.support.workflows.manifests import group_manifest, manifest

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(
    ("timeout", "done", "calls"),
    [(None, [1, 2, 3, 3], [3600] * 4), (5400, [1], [3600, 1800]), (60, [], [60])],
)
def test_directory_comparison_is_awaited_until_it_stalls_or_its_timeout_ends(
    simulation: SimulatedCluster,
    timeout: float | None,
    done: list[int],
    calls: list[int],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    simulation.apply(group_manifest("shop"), manifest("ReplicatedDirectory", "files", "shop", path="/srv/shop"))
    sizes = iter(done)

    def verify_some_more(*_: object, **__: object) -> None:
        with simulation.nodes.editing(Ref("ReplicatedDirectory", "shop", "files")) as status:
            status.copies["n1"].directory.others["n2"].verification.bytes_done = next(sizes, 0)
        raise CallUnfinished("n1", "")

    monkeypatch.setattr(replica_progress, "call_step", call := AsyncMock(side_effect=verify_some_more))
    with pytest.raises(CallUnfinished):
        simulation.complete(replica_progress.compare_replicas(simulation.client, "shop", "n1", "", timeout))
    assert [made.kwargs["timeout"] for made in call.call_args_list] == calls


def _volume_state(state: str, disk: str = "UpToDate", behind: int = 0) -> dict[str, Any]:
    peer = {"state": state, "disk": disk, "behind": behind, "left": None}
    return {"role": "Primary", "disk": "UpToDate", "peers": [peer]}


@pytest.mark.parametrize(
    ("states", "code"),
    [
        ([_volume_state("WFConnection", "DUnknown")], "volume_workflow.verify_interrupted"),
        ([_volume_state("Connected", "Diskless")], "volume_workflow.verify_interrupted"),
        ([_volume_state("VerifyS"), _volume_state("Connected", behind=4)], "volume_workflow.replicas_differ"),
    ],
)
async def test_interrupted_or_stalled_volume_comparison_does_not_report_identical_replicas(
    states: list[dict[str, Any]], code: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repair, "query_states", AsyncMock(return_value={"n1": _volume_state("Connected")}))
    monkeypatch.setattr(repair, "call_step", AsyncMock(side_effect=states))
    with pytest.raises(Refused, match=pattern(code)):
        await repair.verify(AsyncMock(), Mock(nodes=["n1"], drbd=("r0", "/dev/drbd0")), repair=False)


def test_volume_comparison_shows_its_remaining_time_during_a_step(monkeypatch: pytest.MonkeyPatch) -> None:
    async def call_step(_cluster: object, _node: str, call: Any, _reason: str) -> dict[str, Any]:
        if call.step is volume_steps.state:
            return {"peers": [{"left": 690 - virtual_time.now()}]}
        await asyncio.sleep(690)
        return _volume_state("Connected")

    monkeypatch.setattr(repair, "query_states", AsyncMock(return_value={"n1": _volume_state("Connected")}))
    monkeypatch.setattr(repair, "call_step", call_step)
    volume, lines = Mock(nodes=["n1"], drbd=("r0", "/dev/drbd0")), list[str]()
    virtual_time.run(repair.verify(AsyncMock(), volume, lines.append, repair=False))
    for line, left in zip(lines[:-1], ("10m30s", "30s"), strict=True):
        assert has_message(line, "volume_workflow.verify_progress", time=left)
