"""Test the decisions about replication slots, and the formats in which they are stored."""

import struct
from dataclasses import replace
from typing import Any

import pytest

from hasys.resources.postgresql.settings import BLOCK_COMMITS
from hasys.resources.postgresql.slots.awaited_standbys import AwaitedStandbys
from hasys.resources.postgresql.slots.copy_plan import CopyPlan, StandbyState, plan_copies, slots_retain_all_wal
from hasys.resources.postgresql.slots.files import CopyOrigin
from hasys.resources.postgresql.slots.inventory import NO_END, SlotInventory, WalGap
from hasys.resources.postgresql.slots.member_slots import (
    ABSENT_SYNC_SECONDS,
    ABSENT_XMIN_SECONDS,
    MemberPlan,
    MemberSlotPlanner,
)
from hasys.resources.postgresql.slots.primary import ConsumerPosition, locate_consumer
from hasys.resources.postgresql.slots.slot import Slot, member_slot_name
from hasys.resources.postgresql.slots.state_file import SlotState, crc32c
from hasys.resources.postgresql.slots.takeover import is_shutdown_checkpoint_at_end
from hasys.resources.postgresql.slots.upstream import UpstreamSlots
from tests.support.messages import has_message

LOGICAL = Slot("changes", "pgoutput", database_oid=5, restart_lsn=500, confirmed_lsn=800)
PHYSICAL = Slot("backup", restart_lsn=600)
MEMBER = Slot("hasys_member_n2", restart_lsn=100)


def plan(wanted: list[Slot], copies: list[Slot], **changes: Any) -> CopyPlan:
    standby = StandbyState(
        slots={slot.name: slot for slot in copies},
        origins={slot.name: CopyOrigin(2, 300) for slot in copies},
        replayed=1000,
        oldest_wal=100,
        retention_limit=10_000,
        max_slots=10,
        allows_logical=True,
    )
    upstream = UpstreamSlots(3, {2: 400}, 64, {slot.name: slot for slot in wanted}, has_member_slot=True)
    return plan_copies(upstream, replace(standby, **changes))


def test_new_logical_slot_is_fetched_and_new_physical_slot_is_created() -> None:
    assert plan([LOGICAL, PHYSICAL], []) == CopyPlan(fetch=["changes"], create=[PHYSICAL])


@pytest.mark.parametrize(
    ("copied", "replayed", "advance"), [(600, 1000, {"changes": 800}), (600, 700, {"changes": 700}), (900, 1000, {})]
)
def test_copy_is_advanced_to_its_slot_and_never_beyond(copied: int, replayed: int, advance: dict[str, int]) -> None:
    assert plan([LOGICAL], [replace(LOGICAL, confirmed_lsn=copied)], replayed=replayed) == CopyPlan(advance=advance)


@pytest.mark.parametrize(
    "difference", [{"is_invalid": True}, {"plugin": "wal2json"}, {"database_oid": 6}, {"two_phase": True}]
)
def test_copy_that_no_longer_represents_its_slot_is_replaced(difference: dict[str, Any]) -> None:
    assert plan([LOGICAL], [replace(LOGICAL, **difference)]) == CopyPlan(fetch=["changes"], drop=["changes"])


def test_copy_from_an_abandoned_timeline_is_replaced() -> None:
    result = plan([LOGICAL], [LOGICAL], origins={"changes": CopyOrigin(2, 401)})
    assert result == CopyPlan(fetch=["changes"], drop=["changes"])


def test_slot_that_gains_the_failover_option_is_handed_to_postgresql() -> None:
    slot = replace(LOGICAL, failover=True)
    assert plan([slot], [LOGICAL]) == CopyPlan(fetch=["changes"], drop=["changes"])
    synced = replace(slot, is_synced=True, confirmed_lsn=600)
    assert plan([slot], [synced]) == plan([], [synced]) == CopyPlan()


def test_physical_copy_that_a_client_has_left_with_an_xmin_is_recreated() -> None:
    assert plan([PHYSICAL], [replace(PHYSICAL, holds_xmin=True)]) == CopyPlan(drop=["backup"], create=[PHYSICAL])


def test_setting_that_the_user_has_turned_off_endangers_only_the_slots_that_need_it() -> None:
    native = replace(LOGICAL, name="native", failover=True)
    for setting, names in (("hot_standby_feedback", {"changes", "native"}), ("sync_replication_slots", {"native"})):
        assert plan([LOGICAL, PHYSICAL, native], [], disabled_settings={setting}).problems.keys() == names


def test_only_copies_are_dropped() -> None:
    assert plan([], [LOGICAL, PHYSICAL], origins={"changes": CopyOrigin()}).drop == ["changes"]


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"allows_logical": False}, "postgresql.slot_wal_level"),
        ({"oldest_wal": 501}, "postgresql.slot_wal_missing"),
        ({"max_slots": 0}, "postgresql.slot_limit_reached"),
        ({"retention_limit": 499}, "postgresql.slot_exceeds_disk"),
        ({"slots": {"changes": LOGICAL}}, "postgresql.slot_name_taken"),
    ],
)
def test_slot_that_cannot_be_copied_has_a_reason(changes: dict[str, Any], code: str) -> None:
    result = plan([LOGICAL], [], **changes)
    assert has_message(result.problems["changes"], code)
    assert replace(result, problems={}) == CopyPlan()


def test_slots_of_the_user_take_precedence_over_member_slots() -> None:
    assert plan([MEMBER, PHYSICAL], [], max_slots=1).create == [PHYSICAL]
    result = plan([MEMBER, LOGICAL], [MEMBER], max_slots=1)
    assert (result.fetch, result.drop) == (["changes"], [MEMBER.name])


def test_member_slots_follow_the_nodes_of_the_group() -> None:
    result = MemberSlotPlanner().plan(["n3"], {MEMBER.name: MEMBER, "backup": PHYSICAL}, {}, 200, 1000, 0)
    assert result == MemberPlan(drop={MEMBER.name: ""}, create=["hasys_member_n3"])


def test_member_slot_over_the_limit_returns_only_when_the_replica_has_caught_up() -> None:
    planner = MemberSlotPlanner()
    dropped = planner.plan(["n2"], {MEMBER.name: MEMBER}, {}, 1101, 1000, 0).drop
    assert has_message(dropped[MEMBER.name], "postgresql.member_slot_too_large")
    assert [planner.plan(["n2"], {}, flushed, 1101, 1000, 1).create for flushed in ({}, {"n2": 200}, {"n2": 1000})] == [
        [],
        [],
        [MEMBER.name],
    ]


@pytest.mark.parametrize("holds_xmin", [True, False])
def test_absent_replica_does_not_block_vacuum_forever(*, holds_xmin: bool) -> None:
    planner, slots = MemberSlotPlanner(), {MEMBER.name: replace(MEMBER, holds_xmin=holds_xmin)}
    drops = [bool(planner.plan(["n2"], slots, {}, 200, 1000, now).drop) for now in (0, 60, ABSENT_XMIN_SECONDS)]
    assert drops == [False, False, holds_xmin]


def test_slot_of_a_replica_that_streams_without_it_is_advanced() -> None:
    assert MemberSlotPlanner().plan(["n2"], {MEMBER.name: MEMBER}, {"n2": 150}, 200, 1000, 0).advance == {
        MEMBER.name: 150
    }


def test_consumers_wait_for_a_new_synchronous_standby_but_not_for_a_lost_one() -> None:
    planner = MemberSlotPlanner()
    planner.plan(["n2"], {MEMBER.name: MEMBER}, {}, 200, 1000, 0)
    assert planner.find_unavailable(["n2"], [], [MEMBER.name], 100) == set()
    assert planner.find_unavailable(["n2"], ["n2"], [MEMBER.name], 100) == set()
    assert planner.find_unavailable(["n2"], ["n2"], [MEMBER.name], 100 + ABSENT_SYNC_SECONDS) == {"n2"}
    assert planner.find_unavailable(["n2"], [], [], 200) == {"n2"}


@pytest.mark.parametrize(
    ("standby_names", "expected"),
    [
        ("", ""),
        (BLOCK_COMMITS, ""),
        ('"db-1"', "hasys_member_db_1"),
        ('ANY 1 ("a", "b", "down")', "hasys_member_a,hasys_member_b"),
    ],
)
def test_consumers_wait_for_the_standbys_that_commits_wait_for(standby_names: str, expected: str) -> None:
    awaited = AwaitedStandbys({"down"})
    assert awaited.settings(17, standby_names) == {"synchronized_standby_slots": expected}
    assert awaited.settings(16, standby_names) == {}


def test_long_node_names_get_distinct_valid_slot_names() -> None:
    names = {member_slot_name("a" * 62 + last) for last in "12"}
    assert [len(name) for name in names] == [63, 63]


@pytest.mark.parametrize(
    ("command", "confirmed", "expected"),
    [
        ("", 0x100, ConsumerPosition.UNKNOWN),
        ("select pg_logical_slot_get_changes('changes', null, null)", 0x300, ConsumerPosition.BEFORE_GAP),
        ("START_REPLICATION SLOT \"changes\" LOGICAL 0/100 (proto_version '3')", 0x300, ConsumerPosition.BEFORE_GAP),
        ("START_REPLICATION SLOT changes LOGICAL 0/200", 0x100, ConsumerPosition.IN_GAP),
        ("start_replication slot changes logical 0/2a0", 0x100, ConsumerPosition.AFTER_GAP),
    ],
)
def test_consumer_is_located_by_its_request(command: str, confirmed: int, expected: ConsumerPosition) -> None:
    assert locate_consumer(replace(LOGICAL, confirmed_lsn=confirmed), command, WalGap(0x100, 0x200)) is expected


@pytest.mark.parametrize(
    ("fork", "wal_end", "has_commits", "expected"),
    [
        (100, 200, False, None),
        (100, 200, True, WalGap(100, NO_END)),
        (150, 200, False, WalGap(100, NO_END)),  # The consumer may still be ahead because of an earlier failover.
        (100, 201, False, WalGap(100, 200)),
        (300, 300, False, WalGap(100, 200)),
    ],
)
def test_former_primary_clears_only_the_risk_that_its_wal_rules_out(
    fork: int, wal_end: int, expected: WalGap | None, *, has_commits: bool
) -> None:
    assert WalGap(100, 200).after_report(fork, wal_end, has_commits=has_commits) == expected


@pytest.mark.parametrize(
    ("end", "confirmed", "expected"),
    [(200, 100, WalGap(100, 200)), (NO_END, 100, WalGap(100, 400)), (200, 250, WalGap(300, 400))],
)
def test_second_failover_hides_no_risk(end: int, confirmed: int, expected: WalGap) -> None:
    assert WalGap(100, end).followed_by(WalGap(300, 400), confirmed) == expected


def test_inventory_of_an_earlier_version_is_read() -> None:
    comment = 'hasys slots: {"timeline": 4, "physical": ["backup"], "logical": ["changes"], "invalid": []}'
    assert SlotInventory.parse(comment) == SlotInventory(4, ["backup"], ["changes"])


@pytest.mark.parametrize("comment", ["", "our HA role", "hasys slots: []", 'hasys slots: {"timeline": 1}', "7"])
def test_foreign_comment_is_an_empty_inventory(comment: str) -> None:
    assert SlotInventory.parse(comment) == SlotInventory()


def state_file(*, database: int, persistency: int = 0, synced: int = 0, failover: int = 0) -> bytes:
    """Return a state file in the format of PostgreSQL 17."""
    data = struct.pack(
        "=64sIIIIQ8xQQ?64sBB5x", b"s", database, persistency, 7, 8, 500, 800, 0, False, b"", synced, failover
    )
    checked = struct.pack("=II", 5, len(data)) + data
    return struct.pack("=II", 0x1051CA1, crc32c(checked)) + checked


def test_checksum_is_crc32c() -> None:
    assert crc32c(b"123456789") == 0xE3069283


@pytest.mark.parametrize("failover", [0, 1])
def test_only_a_failover_slot_is_handed_to_postgresql(failover: int) -> None:
    state = SlotState.parse(state_file(database=5, synced=1 - failover, failover=failover))
    assert state is not None
    assert state.for_standby(0).content == state_file(database=5, synced=failover, failover=failover)


def test_copy_of_a_physical_slot_holds_no_xmin() -> None:
    state = SlotState.parse(state_file(database=0))
    assert state is not None
    assert struct.unpack_from("=IIQ", state.for_standby(600).content, 88) == (0, 0, 600)


@pytest.mark.parametrize(
    "content",
    [b"", state_file(database=5)[:-1], state_file(database=5)[:-1] + b"x", state_file(database=5, persistency=1)],
)
def test_damaged_or_unfinished_state_is_not_copied(content: bytes) -> None:
    assert SlotState.parse(content) is None


@pytest.mark.parametrize(("kind", "following", "expected"), [(0, 0, True), (0x10, 0, False), (0, 32, False)])
def test_shutdown_checkpoint_counts_only_at_the_end_of_the_wal(kind: int, following: int, *, expected: bool) -> None:
    record = struct.pack("=IIQBB2xI2xQ", 114, 0, 0, kind, 0, 0, 0x1000).ljust(120 + following, b"\0")
    assert is_shutdown_checkpoint_at_end(b"x" * 8 + record, 0x1000 + len(record)) is expected


def test_logical_copy_without_its_wal_is_dropped_and_reported() -> None:
    result = plan([LOGICAL], [LOGICAL], oldest_wal=LOGICAL.restart_lsn + 1)
    assert (result.drop, result.fetch, list(result.problems)) == (["changes"], [], ["changes"])


@pytest.mark.parametrize(
    ("copies", "replicas", "changes", "expected"),
    [
        ([MEMBER, PHYSICAL], 1, {}, True),
        ([MEMBER, PHYSICAL], 2, {}, False),
        ([MEMBER, PHYSICAL], 1, {"has_slotless_reader": True}, False),
        ([MEMBER, PHYSICAL], 1, {"has_lagging_member": True}, False),
        ([MEMBER], 1, {}, False),
        ([replace(MEMBER, restart_lsn=200), PHYSICAL], 1, {}, False),
        ([replace(MEMBER, is_invalid=True), PHYSICAL], 1, {}, False),
    ],
)
def test_standby_relies_on_slots_only_if_they_cover_every_reader(
    copies: list[Slot], replicas: int, changes: dict[str, bool], expected: bool
) -> None:
    upstream = UpstreamSlots(3, {}, 64, {MEMBER.name: MEMBER, PHYSICAL.name: PHYSICAL}, True, **changes)
    standby = StandbyState({slot.name: slot for slot in copies}, {}, 1000, 100, 10_000, 10, True)
    assert slots_retain_all_wal(upstream, standby, replicas) is expected
