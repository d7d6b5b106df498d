"""Test when the files of a promotable instance are quarantined before it follows a primary."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.schema.kinds import Ref
from hasys.config.state import quarantine
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.resources.driver import TemporaryError
from hasys.resources.ocf_promotable import mysql
from hasys.resources.ocf_promotable.divergence import DivergedData
from hasys.resources.ocf_promotable.shared_state import SharedState, mark_writes_given_up
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio
RECOVERED = RECOVERY_JUMP + 3


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


def open_data(
    directory: Path, own_term: int, primary_term: int, *, is_given_up: bool = False, was_lost: bool = False
) -> DivergedData:
    """Return the data of an outdated Redis on n1, as a new agent sees it."""
    (directory / "redis.conf").write_text(f"dir /nowhere\ninclude {directory}/*.local\n")
    (directory / "redis.local").write_text(f'dir "{directory}"\ndbfilename own.rdb\n')
    (directory / "own.rdb").write_text("writes")
    resource = pb.OcfResource(metadata={"uid": "1"}, spec={"agent": "ocf:heartbeat:redis"})
    state = resource.status.promotion
    state.term, state.primary = RECOVERED, "n2"
    state.instances["n1"].term, state.instances["n2"].term = own_term, primary_term
    if is_given_up:
        mark_writes_given_up("n1")(state)
    if was_lost:
        state.instances["n1"].forever_attributes["hasys-lost-term"] = str(own_term)
    service = AsyncMock(resource=resource, ref=Ref("OcfResource", "cache", "server"))
    service.load_parameters.return_value = {"config": str(directory / "redis.conf")}
    services = Mock(node="n1", data_directory=directory, quarantine=quarantine.Quarantine(directory / "index"))
    return DivergedData(services, service, SharedState("n1", resource, AsyncMock()))


def read_copies(directory: Path) -> list[str]:
    return [(entry.location / "own.rdb").read_text() for entry in quarantine.Quarantine(directory / "index").entries()]


@pytest.mark.parametrize(
    ("promoted_term", "own_term", "primary_term", "is_given_up", "copies"),
    [
        pytest.param(2, 2, 3, False, 0, id="switchover"),
        pytest.param(2, 2, 3, True, 1, id="accepted loss"),
        pytest.param(0, 2, RECOVERED, False, 1, id="recovery"),
        pytest.param(0, 2, 2, False, 0, id="the primary has served through a recovery"),
        pytest.param(0, 0, RECOVERED, False, 0, id="new node"),
        pytest.param(RECOVERED, 2, 2, False, 1, id="promoted in a history that has yielded"),
    ],
)
async def test_data_that_may_exist_nowhere_else_is_copied_once(
    tmp_path: Path, promoted_term: int, own_term: int, primary_term: int, is_given_up: bool, copies: int
) -> None:
    await open_data(tmp_path, promoted_term, 0).note_promotion()
    for _ in range(2):
        await open_data(tmp_path, own_term, primary_term, is_given_up=is_given_up).preserve()
    assert read_copies(tmp_path) == ["writes"] * copies


@pytest.mark.parametrize("obstacle", ["no space", "failed copy"])
@pytest.mark.parametrize(
    ("primary_term", "is_given_up", "was_lost"),
    [
        pytest.param(RECOVERED, False, False, id="recovery"),
        pytest.param(3, True, False, id="accepted loss"),
        pytest.param(3, False, True, id="failover"),
    ],
)
async def test_instance_without_a_copy_is_held_until_an_operator_gives_up_its_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, obstacle: str, primary_term: int, is_given_up: bool, was_lost: bool
) -> None:
    if obstacle == "no space":
        monkeypatch.setattr(quarantine, "has_space", lambda directory, needed: False)
    else:
        (tmp_path / "index").touch()
    data = open_data(tmp_path, 2, primary_term, is_given_up=is_given_up, was_lost=was_lost)
    await data.note_promotion()
    assert not data.give_up(), "the operator has not been told of this data yet"
    with pytest.raises(TemporaryError, match=pattern("promotable.held_for_quarantine", group="cache")):
        await data.preserve()
    assert await data.is_at_risk()
    assert data.give_up()
    await data.preserve()
    assert (await data.is_at_risk(), data.give_up(), (tmp_path / "quarantine").exists()) == (False, False, False)


@pytest.mark.parametrize("has_noted_promotion", [True, False])
async def test_lost_primary_is_copied_once(tmp_path: Path, has_noted_promotion: bool) -> None:
    if has_noted_promotion:
        await open_data(tmp_path, 2, 0).note_promotion()
    for _ in range(2):
        await open_data(tmp_path, 2, 3, was_lost=True).preserve()
    assert read_copies(tmp_path) == ["writes"]


async def test_copy_leaves_the_service_room_to_grow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    data = open_data(tmp_path, 2, 3, was_lost=True)
    size = quarantine.disk_usage(tmp_path / "own.rdb")
    monkeypatch.setattr(quarantine, "has_space", lambda directory, needed: needed <= size)
    with pytest.raises(TemporaryError, match=pattern("promotable.held_for_quarantine", group="cache")):
        await data.preserve()


def test_binary_logs_outside_the_data_directory_are_included(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.util.commands.run", Mock(return_value=Mock(stdout=f"--log_bin={tmp_path}/bin.log\n")))
    for name in ("bin.000001", "error.log"):
        (tmp_path / name).touch()
    assert list(mysql.list_data_files({"datadir": str(tmp_path / "mysql")})) == ["data", "binlog/bin.000001"]


@pytest.mark.parametrize(
    ("note", "primary_term", "is_at_risk"), [("promoted 7", 2, True), (f"kept {RECOVERY_JUMP}", RECOVERED, False)]
)
async def test_stored_notes_are_still_recognized(
    tmp_path: Path, note: str, primary_term: int, is_at_risk: bool
) -> None:
    assert await open_data(tmp_path, 2, primary_term).is_at_risk() is not is_at_risk
    (tmp_path / "1.term").write_text(note)
    assert await open_data(tmp_path, 2, primary_term).is_at_risk() is is_at_risk
