"""Test what a backup records about the freeze of its applications."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.features.backups.agent.backups.quiescence import Quiescence
from hasys.model.errors import Refused
from hasys.model.snapshots import Snapshot
from hasys.resources.application.kind_registration import QUIESCING
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english


def create_quiescence(steps: list[str], failing: str = "", *, is_wanted: bool = True) -> Quiescence:
    def record(step: str) -> None:
        steps.append(step)
        if step == failing:
            raise Refused(step)

    @asynccontextmanager
    async def hold(application: pb.Application) -> AsyncIterator[None]:
        record(f"freeze {application.metadata.name}")
        yield
        record(f"thaw {application.metadata.name}")

    resources = {name: pb.Application(metadata={"name": name}, spec={"quiesce": {}}) for name in "ba"}
    cache = SimpleNamespace(stored_resources=lambda _: {**resources, "c": pb.Application()})
    agent: Any = SimpleNamespace(cache=cache, services={QUIESCING: SimpleNamespace(hold=hold)})
    return Quiescence(agent, "web", is_wanted=is_wanted)


@pytest.mark.anyio
@pytest.mark.parametrize("failing", ["", "freeze b", "thaw b"])
async def test_backup_is_taken_and_says_whether_all_were_frozen(failing: str) -> None:
    quiescence = create_quiescence(steps := [], failing)
    async with quiescence.hold():
        steps.append("clone")
    assert [step for step in steps if step != "thaw b"] == ["freeze a", "freeze b", "clone", "thaw a"]
    assert Snapshot("", 0, labels=quiescence.labels).quiesced is (not failing)
    assert quiescence.warnings == [english("group_backup.not_quiesced", name="b", cause=failing)] * bool(failing)


def test_freeze_that_did_not_take_place_is_not_claimed() -> None:
    assert Snapshot("", 0, labels=create_quiescence([]).labels).quiesced is False
    assert Snapshot("", 0, labels=create_quiescence([], is_wanted=False).labels).quiesced is None
