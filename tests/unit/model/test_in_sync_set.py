"""Tests for the in-sync set of a group's directory replicas, and for the rules about which node may change it."""

from dataclasses import replace

import pytest

from hasys.model.errors import Refused
from hasys.model.in_sync_set import (
    Add,
    Begin,
    Change,
    CopySet,
    Drop,
    ReplicaMetadata,
    Report,
    Settle,
    apply_change,
    apply_change_without_store,
    initial_set,
    merge_offline_changes,
    resolve_divergence,
)
from tests.support.messages import pattern

RECORD = CopySet({"n1": "a", "n2": "b"}, writer="n1", epoch=4, begun=7, generation=9, line="old")


def _apply(change: Change, record: CopySet = RECORD, node: str = "n1", epoch: int = 4) -> CopySet:
    return apply_change(record, change, node, epoch, record.generation)


def test_change_increments_generation_and_stale_change_is_refused() -> None:
    updated = _apply(Add("n3", "c"))
    assert (updated.generation, set(updated.members)) == (10, {"n1", "n2", "n3"})
    with pytest.raises(Refused, match=pattern("in_sync_set.changed", generation=10, expected=9)):
        apply_change(updated, Drop(("n2",)), "n1", 4, 9)


def test_settle_only_increments_generation_to_invalidate_earlier_requests() -> None:
    assert _apply(Settle()) == replace(RECORD, generation=10)


def test_only_current_primary_in_its_epoch_can_change_set() -> None:
    for node, epoch in (("n2", 4), ("n1", 3)):
        with pytest.raises(Refused, match=pattern("in_sync_set.not_primary", primary="n1")):
            _apply(Settle(), node=node, epoch=epoch)


def test_primary_cannot_be_dropped_from_set() -> None:
    with pytest.raises(Refused, match=pattern("in_sync_set.cannot_drop_primary", node="n1")):
        _apply(Drop(("n1",)))


def test_in_sync_replica_becomes_primary_on_same_timeline() -> None:
    updated = _apply(Begin("b", "new"), node="n2", epoch=5)
    assert (updated.writer, updated.epoch, updated.begun, updated.line) == ("n2", 5, 10, "old")


@pytest.mark.parametrize(("node", "incarnation"), [("n2", "after a reboot"), ("n3", "c"), ("n2", "")])
def test_replica_that_may_lack_changes_cannot_become_primary(node: str, incarnation: str) -> None:
    with pytest.raises(Refused, match=pattern("in_sync_set.replica_may_lack_writes")):
        _apply(Begin(incarnation, "new"), node=node, epoch=5)


def test_permitted_rebooted_replica_starts_new_timeline_when_peer_was_unreachable() -> None:
    for incarnations, timeline in (({"n2": "later"}, "new"), ({"n1": "later", "n2": "later"}, "old")):
        updated = _apply(Begin("later", "new"), RECORD.permit_out_of_sync_primary("n2", incarnations), "n2", 5)
        assert (updated.line, updated.members["n2"], updated.permitted) == (timeline, "later", "")


def test_replica_outside_set_cannot_be_permitted_as_primary() -> None:
    with pytest.raises(Refused, match=pattern("in_sync_set.replica_lacks_writes", names="n1, n2")):
        RECORD.permit_out_of_sync_primary("n3", {"n3": "c"})


def test_operator_can_force_any_replica_as_primary_on_new_timeline() -> None:
    updated = _apply(Begin("c", "new"), RECORD.force_primary("n3"), "n3", 5)
    assert (set(updated.members), updated.line) == ({"n3"}, "new")


def test_begin_under_quorum_override_starts_new_timeline() -> None:
    assert _apply(Begin("b", "new", on_oath=True), node="n2", epoch=5).line == "new"


def test_reported_offline_change_supersedes_late_store_change() -> None:
    offline = apply_change_without_store(RECORD, Drop(("n2",)), "n1", 4)
    store = _apply(Add("n3", "c"))  # Requested before quorum was lost.
    updated = apply_change(store, Report(offline, RECORD.begun), "n1", 4, offline.generation)
    assert set(updated.members) == {"n1"}
    assert updated.generation > offline.generation > store.generation


def test_diverged_replicas_are_not_merged() -> None:
    offline = apply_change_without_store(RECORD, Drop(("n2",)), "n1", 4)
    other = _apply(Begin("b", "new", on_oath=True), node="n2", epoch=5)
    with pytest.raises(Refused, match=pattern("in_sync_set.two_primaries")):
        apply_change(other, Report(offline, RECORD.begun), "n1", 4, offline.generation)


TWO_NODE_RECORD = replace(RECORD, kept=True)


def test_two_node_peer_cannot_begin_until_primary_returns_set() -> None:
    with pytest.raises(Refused, match=pattern("in_sync_set.primary_may_have_continued", node="n1")):
        _apply(Begin("b", "new", keeps=True), TWO_NODE_RECORD, "n2", 5)
    offline = apply_change_without_store(TWO_NODE_RECORD, Drop(("n2",)), "n1", 4)
    returned = apply_change(
        TWO_NODE_RECORD, TWO_NODE_RECORD.build_give_back_request(ReplicaMetadata("d", offline)), "n1", 0, 0
    )
    assert (set(returned.members), returned.kept) == ({"n1"}, False)
    with pytest.raises(Refused, match=pattern("in_sync_set.replica_may_lack_writes")):
        _apply(Begin("b", "new", keeps=True), returned, "n2", 5)
    assert (
        _apply(
            Begin("b", "new"),
            apply_change(TWO_NODE_RECORD, TWO_NODE_RECORD.build_give_back_request(None), "n1", 0, 0),
            "n2",
            5,
        ).writer
        == "n2"
    )


def test_late_return_of_set_is_refused_after_primary_has_begun_again() -> None:
    late, restarted = (
        TWO_NODE_RECORD.build_give_back_request(ReplicaMetadata("d", TWO_NODE_RECORD)),
        _apply(Begin("a", "new", keeps=True), TWO_NODE_RECORD, "n1", 6),
    )
    with pytest.raises(Refused, match=pattern("in_sync_set.nothing_to_return")):
        apply_change(restarted, late, "n1", 0, 0)


def test_only_last_primary_can_begin_without_store_even_after_reboot() -> None:
    updated = apply_change_without_store(TWO_NODE_RECORD, Begin("rebooted", "new", keeps=True), "n1", 6)
    assert (updated.members["n1"], updated.line, updated.kept) == ("rebooted", "new", True)
    for record, node in ((TWO_NODE_RECORD, "n2"), (RECORD, "n1")):
        with pytest.raises(Refused, match=pattern("in_sync_set.not_last_primary")):
            apply_change_without_store(record, Begin("b", "new", keeps=True), node, 6)


def test_lost_record_is_rebuilt_from_newest_metadata_with_higher_generation() -> None:
    older, newer = (
        ReplicaMetadata("d", RECORD, floor=30),
        ReplicaMetadata("d", replace(RECORD, members={"n1": "a"}, generation=12)),
    )
    updated = initial_set({"n1": newer, "n2": older, "n3": None})
    assert set(updated.members) == {"n1"}
    assert updated.generation == 31


def test_first_copy_applies_only_when_no_replica_has_metadata() -> None:
    assert initial_set({"n1": ReplicaMetadata("d", RECORD), "n2": None}, first="n2").members == RECORD.members
    first = initial_set({"n1": None, "n2": None}, first="n2")
    assert _apply(Begin("b", "new"), first, "n2", 1).members == {"n2": "b"}
    with pytest.raises(Refused, match="initialPrimary"):
        initial_set({"n1": None, "n2": None})


def test_metadata_from_two_timelines_requires_operator_decision() -> None:
    other = replace(RECORD, line="other")
    with pytest.raises(Refused, match=pattern("in_sync_set.diverged")):
        initial_set({"n1": ReplicaMetadata("d", RECORD), "n2": ReplicaMetadata("d", other)})


def test_offline_changes_of_failed_primary_supersede_stored_record() -> None:
    offline = apply_change_without_store(RECORD, Drop(("n2",)), "n1", 4)
    updated = merge_offline_changes(RECORD, [ReplicaMetadata("d", RECORD), ReplicaMetadata("d", offline)])
    assert (set(updated.members), updated.generation) == ({"n1"}, offline.generation + 1)
    assert merge_offline_changes(updated, [ReplicaMetadata("d", RECORD), ReplicaMetadata("d", offline)]) == updated


def test_offline_changes_are_not_merged_when_another_primary_has_begun() -> None:
    offline = apply_change_without_store(RECORD, Drop(("n2",)), "n1", 4)
    with pytest.raises(Refused, match=pattern("in_sync_set.two_primaries", primary="n2", node="n1")):
        merge_offline_changes(_apply(Begin("b", "new"), node="n2", epoch=5), [ReplicaMetadata("d", offline)])


def test_forced_primary_takes_precedence_over_offline_changes() -> None:
    offline = apply_change_without_store(RECORD, Drop(("n2",)), "n1", 4)
    chosen = RECORD.force_primary("n2")
    assert merge_offline_changes(chosen, [ReplicaMetadata("d", offline)]) is chosen
    with pytest.raises(Refused, match=pattern("in_sync_set.two_primaries")):
        merge_offline_changes(_apply(Begin("b", "new"), chosen, "n2", 5), [ReplicaMetadata("d", offline)])


def test_assigned_node_wins_after_divergence() -> None:
    on_n1 = apply_change_without_store(RECORD, Drop(("n2",)), "n1", 4)
    on_n2 = apply_change_without_store(
        apply_change_without_store(RECORD, Begin("b", "new", on_oath=True), "n2", 5), Drop(("n1",)), "n2", 5
    )
    assert on_n2.line != on_n1.line
    with pytest.raises(Refused, match=pattern("in_sync_set.group_reassigned", assigned="n1")):
        apply_change(RECORD, Report(on_n2, RECORD.begun), "n2", 5, 0, assigned="n1")
    updated = apply_change(RECORD, Report(on_n1, RECORD.begun), "n1", 4, 0, assigned="n1")
    assert set(updated.members) == {"n1"}
    loser_metadata = ReplicaMetadata("d", on_n2, since=RECORD.generation)
    assert loser_metadata.newest_in_sync_set(updated) is updated
    assert not loser_metadata.is_in_sync("n2", "b", updated)


def test_idle_divergence_is_resolved_from_metadata_in_favor_of_last_primary() -> None:
    on_n1 = ReplicaMetadata("d", apply_change_without_store(RECORD, Drop(("n2",)), "n1", 4), since=RECORD.generation)
    on_n2 = apply_change_without_store(RECORD, Begin("b", "new", on_oath=True), "n2", 5)
    on_n2 = ReplicaMetadata("d", apply_change_without_store(on_n2, Drop(("n1",)), "n2", 5), since=RECORD.generation)
    assert resolve_divergence(RECORD, [ReplicaMetadata("d", RECORD)]) is RECORD
    assert resolve_divergence(RECORD, [ReplicaMetadata("d", RECORD), on_n2]).writer == "n2"
    assert resolve_divergence(RECORD, [on_n1, on_n2]).writer == "n1"


def test_arbiter_disk_winner_stays_on_same_timeline() -> None:
    with pytest.raises(Refused, match=pattern("in_sync_set.not_last_primary", node="n2")):
        apply_change_without_store(replace(RECORD, kept=True), Begin("b", "new"), "n2", 5)
    assert apply_change_without_store(replace(RECORD, kept=True), Begin("b", "new", won=True), "n2", 5).line == "old"


def test_stale_first_copy_does_not_override_only_replica_modified_since_deletion() -> None:
    unchanged = ReplicaMetadata("d", RECORD, released=True)
    metadata = {"n1": unchanged, "n2": replace(unchanged, modified=True)}
    with pytest.raises(Refused, match=pattern("in_sync_set.first_copy_unmodified", names="n2")):
        initial_set(metadata, first="n1")
    assert set(initial_set(metadata, first="n2").members) == {"n2"}


def test_late_report_of_writes_outranks_a_permit_after_a_reboot_but_not_a_forced_failover() -> None:
    alone = replace(RECORD, members={"n2": "b"}, writer="n2", generation=RECORD.generation + 70)
    wrote_alone = ReplicaMetadata("d", alone, since=RECORD.generation)
    assert resolve_divergence(RECORD.permit_out_of_sync_primary("n1", {"n1": "new"}), [wrote_alone]).writer == "n2"
    forced = RECORD.force_primary("n1")
    assert resolve_divergence(forced, [wrote_alone]) is forced


def test_refusal_names_the_replica_that_the_leader_has_chosen_instead() -> None:
    record = CopySet({"n1": "a", "n2": "b"}, "n1", generation=5)
    chosen = record.permit_out_of_sync_primary("n2", {"n1": "c", "n2": "d"})
    with pytest.raises(Refused, match=pattern("in_sync_set.other_replica_chosen", node="n1", chosen="n2")):
        apply_change(chosen, Begin("c", "line"), "n1", 2, record.generation)
