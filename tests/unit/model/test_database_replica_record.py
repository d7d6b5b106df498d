"""Tests for the replica record, which determines the database replicas that may be promoted."""

import pytest

from hasys.model.database_replica_record import Begin, Lead, Pair, ReplicaRecord, apply_change
from hasys.model.errors import Refused
from tests.proofs import proves
from tests.support.messages import pattern

pytestmark = proves("J4")


def apply_all(record, *changes, node="n1", epoch=1):
    for change in changes:
        record = apply_change(record, change, node, epoch, record.generation)
    return record


PRIMARY_ONLY = apply_all(ReplicaRecord(), Begin(1), Lead(2, "7001", 100))
WITH_SYNC_STANDBY = apply_all(PRIMARY_ONLY, Pair("n2", 200))


def test_first_start_selects_authoritative_replica():
    assert ReplicaRecord().can_serve("n1")
    assert ReplicaRecord().can_serve("n2")
    assert ReplicaRecord("7001", "n1", 1, "", 2, 2, 100, 2) == PRIMARY_ONLY
    assert not PRIMARY_ONLY.can_serve("n2")


def test_only_primary_and_synchronous_standby_can_serve():
    assert WITH_SYNC_STANDBY.can_serve("n1")
    assert WITH_SYNC_STANDBY.can_serve("n2")
    assert not WITH_SYNC_STANDBY.can_serve("n3")


def test_only_new_primary_can_serve_after_failover():
    promoted = apply_all(WITH_SYNC_STANDBY, Begin(2), Lead(3, "7001", 250), node="n2", epoch=2)
    assert (promoted.primary, promoted.partner, promoted.line) == ("n2", "", 3)
    assert not promoted.can_serve("n1")


def test_timeline_number_is_never_reused_even_if_allocated_elsewhere():
    begun = apply_all(WITH_SYNC_STANDBY, Begin(2))
    assert apply_all(begun, Begin(2), node="n2", epoch=2).number == 4
    assert apply_all(begun, Begin(9), node="n2", epoch=2).number == 10


@pytest.mark.parametrize(
    ("change", "node", "epoch", "code"),
    [
        (Begin(1), "n3", 2, "replica_record.outdated"),
        (Lead(2, "7002", 300), "n2", 2, "replica_record.different_cluster"),
        (Lead(1, "7001", 300), "n2", 2, "replica_record.timeline_not_latest"),
        (Pair("n3", 300), "n2", 2, "replica_record.not_primary"),
        (Pair("n3", 300), "n1", 2, "replica_record.not_primary"),
        (Pair("n1", 300), "n1", 1, "replica_record.own_standby"),
    ],
)
def test_change_that_could_lose_commit_is_refused(change, node, epoch, code):
    with pytest.raises(Refused, match=pattern(code)):
        apply_change(WITH_SYNC_STANDBY, change, node, epoch, WITH_SYNC_STANDBY.generation)


def test_change_based_on_stale_generation_is_refused():
    with pytest.raises(Refused, match=pattern("replica_record.changed")):
        apply_change(WITH_SYNC_STANDBY, Pair("", 300), "n1", 1, PRIMARY_ONLY.generation)


def test_minimum_wal_position_never_decreases():
    assert apply_all(WITH_SYNC_STANDBY, Pair("", 150)).floor == 200


def test_force_primary_records_abandoned_timeline_and_selects_other_replica():
    forced = PRIMARY_ONLY.force_primary("n2")
    assert forced.can_serve("n2")
    assert not forced.can_serve("n1")
    assert (forced.given_up, forced.floor) == (PRIMARY_ONLY.line, 0)
    assert forced.number == PRIMARY_ONLY.number, "no number is given twice"
    assert WITH_SYNC_STANDBY.force_primary("n2") == WITH_SYNC_STANDBY, "it has everything"
    assert forced.force_primary("n3").given_up == PRIMARY_ONLY.line, "n2 never led"
