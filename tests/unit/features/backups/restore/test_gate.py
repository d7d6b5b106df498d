"""Test which start a requested restore applies to, and which resources wait for it."""

from contextlib import suppress
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.features.backups.agent.restores import gate as gate_module
from hasys.features.backups.agent.restores.gate import Gate
from hasys.model.data_restore import Marker, Source
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio
RESOURCES = {
    "unlock": pb.Application(),
    "data": pb.ReplicatedDirectory(spec={"after": ["unlock"]}),
    "address": pb.VirtualIP(),
    "app": pb.Application(),
    "share": pb.Share(),
}


@pytest.mark.parametrize(("epoch", "is_restored"), [(5, True), (6, True), (7, False)])
async def test_request_applies_only_to_the_next_start(
    monkeypatch: pytest.MonkeyPatch, epoch: int, is_restored: bool
) -> None:
    monkeypatch.setattr(gate_module.Installation, "run", run := AsyncMock(side_effect=Refused("unreachable")))
    context = Mock(
        group=pb.Group(status={"assignment": {"epoch": 5}}), status=pb.RestoreStatus(), write=AsyncMock(), job=None
    )
    context.in_thread, context.read = AsyncMock(return_value=([None], [])), AsyncMock(return_value=None)
    context.agent.cache.resources.return_value = RESOURCES
    gate = Gate(context)
    assert not gate.list_held(is_checked=False), "a group without backups starts in its own order"
    await gate.arm(Marker("1", "n1", Source()))
    assert gate.list_held(is_checked=False) == {"app", "share"}
    async with anyio.create_task_group() as context.agent.tasks:
        with suppress(Refused):
            await gate.pass_through((), epoch, Mock(), Mock())
        assert bool(gate.list_held(is_checked=True)) == is_restored
        await gate.pass_through((), epoch, Mock(), Mock())
    assert run.await_count == is_restored
