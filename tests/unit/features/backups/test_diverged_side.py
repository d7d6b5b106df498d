"""Test which quarantine entries ``hasys data quarantine resolve --keep quarantined`` puts back."""

from unittest.mock import AsyncMock, Mock

import pytest

from hasys.features.backups.workflow.restores import diverged_side
from hasys.model.errors import Refused
from hasys.model.quarantined_data import EntrySummary
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio

FILES = pb.DivergedWrites(node="n2", kind="ReplicatedDirectory", resources=["data"], found={"seconds": 100})
COMMITS = pb.DivergedWrites(node="n2", kind="PostgreSQL", resources=["db"], found={"seconds": 110})


def entry(name: str, writes: pb.DivergedWrites, created: float, *, is_whole: bool = True) -> EntrySummary:
    return EntrySummary(name, created, writes.kind, writes.resources[0], "/srv", "/kept", is_whole)


async def find(
    monkeypatch: pytest.MonkeyPatch, diverged: list[pb.DivergedWrites], *entries: EntrySummary
) -> tuple[str, list[str]]:
    monkeypatch.setattr(diverged_side, "call_step", AsyncMock(return_value=entries))
    subject = Mock()
    subject.name = "web"
    return await diverged_side.find_side(Mock(), subject, diverged)


async def test_side_consists_of_the_first_whole_entries_after_the_meeting(monkeypatch: pytest.MonkeyPatch) -> None:
    entries = entry("old", FILES, 99), entry("a", FILES, 100.5), entry("b", COMMITS, 111), entry("new", FILES, 200)
    assert await find(monkeypatch, [FILES, COMMITS], *entries) == ("n2", ["a", "b"])


async def test_differing_files_are_not_put_back(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused) as refusal:
        await find(monkeypatch, [FILES], entry("old", FILES, 99), entry("files", FILES, 101, is_whole=False))
    assert has_message(str(refusal.value), "divergence.no_whole_entry", node="n2")


async def test_user_must_name_one_of_several_sides(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused) as refusal:
        await find(monkeypatch, [FILES, FILES], entry("a", FILES, 101))
    assert has_message(str(refusal.value), "divergence.several_sides")
