"""Test that a node starts a service only with the database and the software that belong to its files."""

from itertools import product
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.schema.node_steps import kit_steps, restore_steps
from hasys.api.schema.node_steps.kit_steps import RepairReport
from hasys.api.schema.node_steps.replies import read_reply, write_reply
from hasys.features.backups.agent.restores.software import Software
from hasys.features.backups.agent.restores.stamps import are_mixed
from hasys.model.data_restore import DatabaseStamp, SoftwareRequest, Stamp
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio
# The states before a restore, after it, and after its undo, with the timelines on which the database ran in each.
FILES = (Stamp(), Stamp("a", "scope", 3, True), Stamp("b", "scope", 5, True))
DATABASES = (DatabaseStamp(), DatabaseStamp("a", "scope", 3), DatabaseStamp("b", "scope", 5))
TIMELINES = ((1, 3), (4, 5), (6, 106))


@pytest.mark.parametrize(("files", "database"), list(product(range(3), repeat=2)))
def test_only_files_and_a_database_of_the_same_restore_belong_together(files: int, database: int) -> None:
    for timeline in TIMELINES[database]:
        assert are_mixed("scope", FILES[files], DATABASES[database], timeline) == (files != database)
        assert not are_mixed("after an upgrade", FILES[files], DATABASES[database], timeline)


def test_standby_that_followed_the_restore_without_a_rewind_needs_no_stamp() -> None:
    assert not are_mixed("scope", FILES[1], DatabaseStamp(), 4)


def test_database_that_was_accepted_or_restored_alone_may_be_of_any_time() -> None:
    for stamp, (timeline, _) in zip(DATABASES, TIMELINES, strict=True):
        assert not are_mixed("scope", Stamp("b", "scope", 6), stamp, timeline)


async def test_software_follows_the_replica_and_is_restored_once(monkeypatch: pytest.MonkeyPatch) -> None:
    records: dict[str, object] = {}
    context = Mock(
        read=AsyncMock(side_effect=lambda name, kind: records.get(name)),
        write=AsyncMock(side_effect=records.__setitem__),
        in_thread=AsyncMock(return_value=Stamp()),
        copies=lambda: Mock(paths=["/srv"]),
    )
    context.agent.cache.resources.return_value = {}
    monkeypatch.setattr(Software, "_run", run := AsyncMock(side_effect=Refused("unreachable")))
    for restore_id in ("a", "a", "cancelled"):
        await Software(context).add(SoftwareRequest(restore_id, f"backup of {restore_id}"))
    software = Software(context)  # The agent has restarted.
    with pytest.raises(Refused, match=pattern("software_restore.replica_behind")):
        await software.finish("a")
    run.assert_not_awaited()

    context.in_thread.return_value = Stamp("a")
    for _ in range(2):
        await software.catch_up()
    context.record_event.assert_called_once()
    with pytest.raises(Refused, match="unreachable"):  # The gate makes this call.
        await software.follow("a")

    run.side_effect = [RepairReport(quarantine_entry="entry")]
    assert await software.finish("a") == "entry"
    assert not await software.follow("a")
    assert {call.args[0].arguments["snapshot"] for call in run.await_args_list} == {"backup of a"}


def test_replies_of_the_software_steps_can_be_read() -> None:
    for step, reply in ((kit_steps.restore_config_files, {"settings": 3}), (restore_steps.finish_software, "")):
        assert read_reply(step, pb.RunResult(reply=write_reply(step, reply, as_answer=True))) == reply
