"""Test that the guard's persistent state survives a restart and never moves back to an older plan."""

import os
import shutil
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hasys.guard.fence_plan_entries import Address, AddressEntry, CgroupEntry, MountEntry
from hasys.guard.protocol import Plan
from hasys.guard.state_file import AgentProcess, PersistentState, StateFile, StateFileCorrupt, StoredPlan
from hasys.lease.holder_actions import StaleEpoch
from tests.proofs import proves
from tests.support.messages import english, pattern

WEB_IP = AddressEntry("eth0", "10.77.0.100", "web-ip")
WEB_IP6 = AddressEntry("eth0", "fd77::100", "web-ip6")
WEB_APP = CgroupEntry("/cg/hasys.x/groups/web/web-app", "web-app")

small_ints = st.integers(0, 5)
plans = st.builds(
    Plan,
    st.sampled_from(["web", "db"]),
    small_ints,
    small_ints,
    st.sets(st.sampled_from([WEB_IP, WEB_IP6, WEB_APP])).map(tuple),
)


@settings(max_examples=40)
@given(st.lists(plans, max_size=8), st.lists(st.tuples(st.sampled_from(["web", "db"]), small_ints), max_size=4))
def test_state_round_trips_through_file(
    tmp_path_factory: pytest.TempPathFactory, planned: list[Plan], gone: list[tuple[str, int]]
) -> None:
    state = PersistentState(
        candidate_addresses=frozenset({Address("eth0", "10.77.0.9")}), agent=AgentProcess(7, 99, "/cg/agent")
    )
    for plan in planned:
        try:
            state = state.with_plan(plan)
        except StaleEpoch:
            continue
    for group, epoch in gone:
        state = state.with_released(group, epoch)
    state_file = StateFile(tmp_path_factory.mktemp("run"))
    state_file.save(state)
    assert state_file.load() == state


def test_missing_file_loads_as_empty_state(tmp_path: Path) -> None:
    assert StateFile(tmp_path).load() == PersistentState()


@proves("T61")
@pytest.mark.parametrize(
    "content", [b"", b"{", b"[]", b'{"plans":[{}]}', b"\xff\xfe", b'{"plans":1,"floors":{},"gate":[],"agent":null}']
)
def test_corrupt_file_raises_state_file_corrupt(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "plan.json").write_bytes(content)
    with pytest.raises(StateFileCorrupt, match=r"plan\.json"):
        StateFile(tmp_path).load()


def test_failed_save_keeps_previous_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    state_file = StateFile(tmp_path)
    old = PersistentState().with_plan(Plan("web", 1, 1, (WEB_IP,)))
    state_file.save(old)

    def crash(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", crash)
    with pytest.raises(OSError, match="No space left"):
        state_file.save(old.with_plan(Plan("web", 2, 2, ())))
    monkeypatch.undo()
    assert state_file.load() == old


def test_save_recreates_removed_directory(tmp_path: Path) -> None:
    state_file = StateFile(tmp_path / "run" / "demo-n1")
    state_file.save(PersistentState())
    shutil.rmtree(tmp_path / "run")
    state = PersistentState().with_plan(Plan("web", 1, 1, (WEB_IP,)))
    state_file.save(state)
    assert state_file.load() == state


@proves("T61")
def test_state_file_is_accessible_only_to_owner(tmp_path: Path) -> None:
    StateFile(tmp_path).save(PersistentState())
    assert (tmp_path / "plan.json").stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("older", [Plan("web", 2, 9, ()), Plan("web", 3, 6, ())])
def test_older_plan_is_refused(older: Plan) -> None:
    state = PersistentState().with_plan(Plan("web", 3, 7, (WEB_IP,)))
    current = english("guard.plan_version", epoch=3, version=7)
    with pytest.raises(StaleEpoch, match=pattern("guard.plan_outdated", message=current)):
        state.with_plan(older)


def test_plan_for_released_epoch_is_refused_permanently() -> None:
    state = PersistentState().with_plan(Plan("web", 3, 7, ())).with_released("web", 3)
    assert "web" not in state.plans
    with pytest.raises(StaleEpoch, match=pattern("guard.plan_epoch_released")):
        state.with_plan(Plan("web", 3, 8, ()))
    assert state.with_plan(Plan("web", 4, 8, ())).plans["web"].plan.epoch == 4


def test_releasing_old_epoch_keeps_plan_of_newer_epoch() -> None:
    state = PersistentState().with_plan(Plan("web", 4, 7, (WEB_IP,))).with_released("web", 3)
    assert state.plans["web"].plan.epoch == 4
    assert state.released_epochs == {"web": 3}


def test_entry_dropped_from_plan_stays_as_leftover_until_removed() -> None:
    state = PersistentState().with_plan(Plan("web", 1, 1, (WEB_IP, WEB_IP6, WEB_APP))).with_permitted("web")
    state = state.with_plan(Plan("web", 1, 2, (WEB_IP,)), removed=[WEB_IP6])
    assert state.plans["web"] == StoredPlan(Plan("web", 1, 2, (WEB_IP,)), (WEB_APP,), permitted=True)
    assert state.plans["web"].cgroups == (WEB_APP.path,)
    state = state.with_plan(Plan("web", 1, 3, (WEB_IP,)), removed=[WEB_APP])
    assert state.plans["web"].leftovers == ()


def test_plan_for_new_epoch_is_not_permitted() -> None:
    state = PersistentState().with_plan(Plan("web", 1, 1, (WEB_IP,))).with_permitted("web")
    assert not state.with_plan(Plan("web", 2, 1, (WEB_IP,))).plans["web"].permitted


def test_filtered_addresses_include_planned_and_candidate_addresses() -> None:
    state = PersistentState(candidate_addresses=frozenset({Address("eth1", "10.0.0.1")})).with_plan(
        Plan("web", 1, 1, (WEB_IP, WEB_APP))
    )
    assert state.filtered_addresses == {Address("eth1", "10.0.0.1"), WEB_IP.key}


DISK = MountEntry("/dev/sdb", "/srv/data", "disk", "8:16", 5)
DISK_WITHOUT_NUMBER = MountEntry("/dev/sdb", "/srv/data", "disk")


def test_mount_entry_with_device_number_replaces_entry_without() -> None:
    old = PersistentState().with_plan(Plan("web", 1, 1, (DISK_WITHOUT_NUMBER,))).with_permitted("web")
    assert old.with_plan(Plan("web", 1, 2, (DISK,))).plans["web"].mounts == (DISK,)


def test_old_disk_stays_until_released_when_its_path_points_elsewhere() -> None:
    old = PersistentState().with_plan(Plan("web", 1, 1, (DISK,))).with_permitted("web")
    moved = MountEntry("/dev/sdb", "/srv/data", "disk", "8:32", 9)
    assert old.with_plan(Plan("web", 1, 2, (moved,))).plans["web"].mounts == (moved, DISK)
    path_missing = old.with_plan(Plan("web", 1, 2, (DISK_WITHOUT_NUMBER,)))  # its path is gone, but it may be mounted
    assert path_missing.plans["web"].mounts == (DISK_WITHOUT_NUMBER, DISK)


def test_mount_stays_permitted_from_first_permit_until_release(tmp_path: Path) -> None:
    state_file = StateFile(tmp_path)
    state = PersistentState().with_plan(Plan("web", 1, 1, (DISK,)))

    def permitted_flags(state: PersistentState) -> list[bool]:
        state_file.save(state)
        return [m.permitted for m in state_file.load().plans["web"].mounts]

    assert permitted_flags(state) == [False]
    state = state.with_permitted("web")
    assert permitted_flags(state) == [True]
    state = state.with_plan(Plan("web", 2, 2, (DISK,)))  # not yet permitted; the mount is the last epoch's
    assert (permitted_flags(state), state.plans["web"].permitted) == ([True], False)
    assert permitted_flags(state.with_released("web", 2).with_plan(Plan("web", 3, 3, (DISK,)))) == [False]


def test_plan_of_older_version_is_loaded_with_mounts_permitted(tmp_path: Path) -> None:
    entry = '{"kind":"mount","device":"/dev/sdb","path":"/srv/data","resource":"disk"}'
    plan = f'{{"group":"web","epoch":1,"version":1,"entries":[{entry}],"leftovers":[],"permitted":false}}'
    (tmp_path / "plan.json").write_text(f'{{"plans":[{plan}],"floors":{{}},"gate":[],"agent":null}}')
    (mount,) = StateFile(tmp_path).load().plans["web"].mounts
    assert (mount, mount.permitted) == (DISK_WITHOUT_NUMBER, True)
