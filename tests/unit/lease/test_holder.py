"""Test each rule of the guard's side of the lease protocol. All times are seconds on the guard's clock."""

import itertools
from dataclasses import replace
from typing import Any

import pytest

from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Extend, GrantIgnored, LeaseValidityChanged, Permit, Revoke, StaleEpoch
from hasys.lease.holder_state import HolderState, PlannedGroup
from hasys.lease.wire import MAX_DATAGRAM_BYTES, Grant, KeepAlive, LeaderHint, encode
from hasys.model.timing import LEGACY_PROFILES
from tests.proofs import proves
from tests.support.messages import english, has_message, pattern

TIMING = LEGACY_PROFILES["default"]
"""Round numbers that never change, so that the times written out in these tests stay correct."""

STORES = ("n1", "n2", "w")


def approx(seconds: float) -> Any:
    """Return a value that compares equal to ``seconds`` except for rounding errors."""
    return pytest.approx(seconds)


def make_holder(restored: HolderState | None = None, remaining: dict[str, float] | None = None) -> LeaseHolder:
    nonces = itertools.count(100)
    return LeaseHolder("c", "n1", STORES, TIMING, "boot", lambda: next(nonces), restored, remaining)


def send_keepalive(holder: LeaseHolder, now: float) -> KeepAlive:
    return holder.make_keepalive(now)[0]


def grant_for(
    keepalive: KeepAlive, /, *groups: tuple[str, int, int], term: int = 1, version: int = 1, **changes: object
) -> Grant:
    grant = Grant("c", "n2", term, "n1", keepalive.seq, keepalive.nonce, version, 0.05, TIMING.ttl, groups)
    return replace(grant, **changes)  # type: ignore[arg-type]


def holder_with_web(now: float = 10.0) -> LeaseHolder:
    """Return a holder that is permitted ``web`` at epoch 1 and version 7 until ``now`` + 0.95."""
    holder = make_holder()
    holder.register_plan("web", 1, 7, now)
    effects = holder.on_grant(grant_for(send_keepalive(holder, now), ("web", 1, 7)), now + 0.001)
    assert Permit("web", 1, 7, approx(now + 0.95)) in effects
    return holder


def test_expiry_counts_from_keepalive_send_time_minus_grant_age() -> None:
    holder = make_holder()
    keepalive = send_keepalive(holder, 10.0)
    holder.on_grant(grant_for(keepalive, ("web", 1, 7)), 10.4)
    assert holder.held_groups()["web"].until == approx(10.95)
    assert holder.lease_status(10.4) == (True, approx(0.55), 1)


@proves("S3")
def test_nothing_is_permitted_without_plan_of_granted_version() -> None:
    holder = make_holder()
    assert holder.on_grant(grant_for(send_keepalive(holder, 10.0), ("web", 1, 7)), 10.0) == [LeaseValidityChanged(True)]
    assert holder.register_plan("web", 1, 6, 10.1) == ("pending", [])
    assert holder.permit_state("web", 1, 10.1) == "pending"
    state, effects = holder.register_plan("web", 1, 7, 10.2)
    assert (state, effects) == ("permitted", [Permit("web", 1, 7, approx(10.95))])
    assert holder.permit_state("web", 1, 10.2) == "permitted"


def test_newer_plan_is_pending_while_permitted_plan_continues() -> None:
    holder = holder_with_web()
    assert holder.register_plan("web", 1, 8, 10.1)[0] == "pending"
    effects = holder.on_grant(grant_for(send_keepalive(holder, 10.2), ("web", 1, 7)), 10.2)
    assert effects == [Extend({"web": approx(11.15)})]
    effects = holder.on_grant(grant_for(send_keepalive(holder, 10.3), ("web", 1, 8), version=2), 10.3)
    assert effects == [Permit("web", 1, 8, approx(11.25)), Extend({"web": approx(11.25)})]


def test_only_group_missing_from_newest_grant_is_revoked_immediately() -> None:
    holder = holder_with_web()
    holder.register_plan("db", 4, 1, 10.0)
    holder.on_grant(grant_for(send_keepalive(holder, 10.1), ("web", 1, 7), ("db", 4, 1)), 10.1)
    effects = holder.on_grant(grant_for(send_keepalive(holder, 10.2), ("db", 4, 1), version=2), 10.2)
    assert effects == [
        Revoke("web", 1, english("lease.revoked", en_phrase="revoked by", node="n2", term=1)),
        Extend({"db": approx(11.15)}),
    ]
    assert holder.epochs.fencing == {"web": 1}


def test_withheld_group_is_kept_until_expiry_and_not_extended() -> None:
    holder = holder_with_web()
    effects = holder.on_grant(grant_for(send_keepalive(holder, 10.5), withheld=(("web", 1),), term=2, probe=True), 10.5)
    assert effects == []
    assert holder.held_groups()["web"].until == approx(10.95)
    (revoke,) = (e for e in holder.expire(10.85) if isinstance(e, Revoke))
    assert revoke.epoch == 1


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"nonce": 5}, "unknown nonce"),
        ({"seq": 99}, "unknown nonce"),
        ({"node": "n3"}, "not mine"),
        ({"cluster": "d"}, "not mine"),
        ({"term": 0}, "older"),
        ({"version": 0}, "older"),
    ],
)
def test_unsolicited_or_outdated_grant_is_ignored(changes: dict[str, object], reason: str) -> None:
    holder = holder_with_web()
    before = holder.held_groups()
    assert holder.on_grant(replace(grant_for(send_keepalive(holder, 10.2), ("db", 1, 1)), **changes), 10.2) == [
        GrantIgnored(reason)
    ]  # type: ignore[arg-type]
    assert holder.held_groups() == before


def test_revocation_starts_one_fence_budget_before_expiry() -> None:
    holder = holder_with_web()
    revokes_at = 10.95 - TIMING.fence_budget
    assert holder.expire(revokes_at - 0.001) == []
    assert holder.expire(revokes_at) == [Revoke("web", 1, english("lease.expired"))]


def test_holder_that_woke_late_revokes_before_accepting_new_grant() -> None:
    holder = holder_with_web()
    keepalive = send_keepalive(holder, 10.5)
    effects = holder.on_grant(grant_for(keepalive, ("web", 1, 7)), 12.0)
    assert [type(e) for e in effects] == [Revoke, LeaseValidityChanged]
    assert isinstance(effects[0], Revoke)
    assert has_message(effects[0].reason, "lease.late_wakeup", duration="1.15s")
    assert holder.on_grant(grant_for(send_keepalive(holder, 12.1), ("web", 1, 7)), 12.1) == [LeaseValidityChanged(True)]


def test_revoked_group_is_never_permitted_again_at_same_epoch() -> None:
    holder = holder_with_web()
    holder.expire(10.9)
    with pytest.raises(StaleEpoch, match=pattern("lease.epoch_being_fenced")):
        holder.register_plan("web", 1, 7, 10.9)
    holder.on_released("web", 1, 11.0)
    for epoch in (0, 1):
        with pytest.raises(StaleEpoch, match=pattern("lease.epoch_released")):
            holder.permit_state("web", epoch, 11.0)
    holder.on_grant(grant_for(send_keepalive(holder, 11.1), ("web", 1, 7)), 11.1)
    assert holder.held_groups() == {}


def test_newer_epoch_waits_until_older_epoch_is_fenced() -> None:
    holder = holder_with_web()
    effects = holder.on_grant(grant_for(send_keepalive(holder, 10.2), ("web", 2, 7), version=2), 10.2)
    assert [type(e) for e in effects] == [Revoke]
    assert holder.register_plan("web", 2, 7, 10.25)[0] == "pending"
    assert holder.on_released("web", 1, 10.3) == [Permit("web", 2, 7, approx(11.15))]


def test_plan_for_older_epoch_is_refused() -> None:
    holder = make_holder()
    holder.register_plan("web", 5, 1, 1.0)
    with pytest.raises(StaleEpoch, match=pattern("lease.epoch_older_than_plan", planned=5)):
        holder.register_plan("web", 4, 1, 1.0)


def test_plan_after_lease_expiry_is_pending_and_group_is_revoked() -> None:
    holder = holder_with_web()
    state, effects = holder.register_plan("web", 1, 8, 11.0)
    assert state == "pending"
    assert Revoke("web", 1, english("lease.expired") + english("lease.late_wakeup", duration="150ms")) in effects


def test_keepalive_reports_held_released_and_confirmed() -> None:
    holder = holder_with_web()
    holder.on_released("db", 3, 10.1)
    message = send_keepalive(holder, 10.2)
    assert message.held == (("web", 1),)
    assert message.released == (("db", 3),)
    assert message.confirmed == (1, 1)
    assert message.confirmed_age == approx(0.199)


def test_keepalives_go_to_last_leader_and_to_all_stores_when_unanswered() -> None:
    holder = make_holder()
    first, targets = holder.make_keepalive(10.0)
    assert targets == STORES
    holder.on_grant(grant_for(first), 10.01)
    assert holder.make_keepalive(10.08)[1] == ("n2",)
    assert holder.make_keepalive(10.16)[1] == STORES


def test_newly_granted_group_is_reported_immediately_then_periodically() -> None:
    holder = holder_with_web()
    assert holder.schedule.is_due(10.001)
    message, targets = holder.make_keepalive(10.001)
    assert (message.held, targets) == ((("web", 1),), ("n2",))
    holder.on_grant(grant_for(message, ("web", 1, 7)), 10.002)
    assert holder.next_wakeup(10.002) == approx(10.001 + TIMING.keepalive)


def test_release_is_broadcast_immediately() -> None:
    holder = holder_with_web()
    holder.on_grant(grant_for(send_keepalive(holder, 10.001), ("web", 1, 7)), 10.002)
    assert not holder.schedule.is_due(10.05)
    holder.on_released("web", 1, 10.05)
    assert holder.schedule.is_due(10.05)
    message, targets = holder.make_keepalive(10.05)
    assert targets == STORES
    assert message.released == (("web", 1),)


def test_probes_are_confirmed_immediately_up_to_a_limit() -> None:
    holder = make_holder()
    sent = 0
    now = 10.0
    while now < 10.0 + TIMING.keepalive and sent < 50:
        keepalive = send_keepalive(holder, now)
        sent += 1
        holder.on_grant(grant_for(keepalive, probe=True), now)
        now = max(now, holder.next_wakeup(now))
    assert sent == 5


def test_leader_hint_triggers_one_immediate_broadcast() -> None:
    holder = holder_with_web()
    message, targets = holder.make_keepalive(10.1)
    assert targets == ("n2",)
    holder.schedule.on_not_leader_reply(LeaderHint("c", "n1", message.seq, message.nonce, "w"), 10.101)
    assert holder.schedule.is_due(10.101)
    message, targets = holder.make_keepalive(10.101)
    assert targets == STORES
    holder.schedule.on_not_leader_reply(LeaderHint("c", "n1", message.seq, message.nonce, "w"), 10.102)
    assert not holder.schedule.is_due(10.102)


def test_withheld_group_doubles_keepalive_rate() -> None:
    holder = make_holder()
    holder.on_grant(grant_for(send_keepalive(holder, 10.0), withheld=(("web", 1),)), 10.01)
    assert holder.next_wakeup(10.01) == approx(10.0 + TIMING.retry)


def test_half_expired_grant_doubles_keepalive_rate() -> None:
    holder = make_holder()
    holder.on_grant(grant_for(send_keepalive(holder, 10.0), age=0.6 * TIMING.ttl), 10.01)
    assert holder.next_wakeup(10.01) == approx(10.0 + TIMING.retry)


def test_missing_reply_halves_keepalive_period_until_next_reply() -> None:
    holder = make_holder()
    first = send_keepalive(holder, 10.0)
    assert holder.next_wakeup(10.0) == approx(10.0 + TIMING.retry)
    holder.on_grant(grant_for(first), 10.01)
    assert holder.next_wakeup(10.01) == approx(10.0 + TIMING.keepalive)
    send_keepalive(holder, 10.0 + TIMING.keepalive)
    retry_at = holder.next_wakeup(10.0 + TIMING.keepalive)
    assert retry_at == approx(10.0 + TIMING.keepalive + TIMING.retry)
    message, targets = holder.make_keepalive(retry_at)
    assert holder.schedule.was_broadcast
    assert targets == STORES
    holder.on_grant(grant_for(message), retry_at + 0.01)
    assert holder.next_wakeup(retry_at + 0.01) == approx(retry_at + TIMING.keepalive)


def test_reply_does_not_postpone_urgent_keepalive() -> None:
    holder = holder_with_web()
    message = send_keepalive(holder, 10.1)
    holder.on_released("web", 1, 10.105)
    holder.on_grant(grant_for(message), 10.11)
    assert holder.schedule.is_due(10.11)


def test_timing_from_grant_takes_effect_immediately() -> None:
    holder = make_holder()
    holder.on_grant(grant_for(send_keepalive(holder, 10.0), keepalive=0.02, fence_budget=0.3), 10.0)
    assert holder.next_wakeup(10.0) == approx(10.02)
    holder.register_plan("web", 1, 7, 10.02)
    holder.on_grant(grant_for(send_keepalive(holder, 10.02), ("web", 1, 7)), 10.02)
    assert holder.expire(10.02 + 0.95 - 0.3) == [Revoke("web", 1, english("lease.expired"))]


def test_restarted_holder_keeps_groups_live_in_kernel_and_revokes_the_rest() -> None:
    state = HolderState({"old": 9}, {"web": PlannedGroup(1, 7), "db": PlannedGroup(4, 1)})
    holder = make_holder(state, {"web": 10.6})
    assert holder.expire(10.0) == [Revoke("db", 4, english("lease.expired"))]
    assert send_keepalive(holder, 10.0).held == (("web", 1),)
    assert holder.permit_state("web", 1, 10.0) == "permitted"
    assert holder.on_grant(grant_for(send_keepalive(holder, 10.1), ("web", 1, 7)), 10.1) == [
        LeaseValidityChanged(True),
        Extend({"web": approx(11.05)}),
    ]
    with pytest.raises(StaleEpoch):
        holder.register_plan("old", 9, 1, 10.1)


def test_persistent_state_consists_of_released_epochs_and_plans() -> None:
    holder = holder_with_web()
    holder.on_released("db", 3, 10.0)
    assert (holder.epochs.released_epochs, holder.epochs.plans) == ({"db": 3}, {"web": PlannedGroup(1, 7)})


def test_keepalive_size_is_bounded_however_many_groups_were_released() -> None:
    holder = make_holder()
    names = [f"{n:063}" for n in range(3_000)]
    for epoch, name in enumerate(names, start=1):
        holder.on_released(name, epoch, 10.0)
    released = send_keepalive(holder, 10.0).released
    assert len(encode(send_keepalive(holder, 10.1), bytes(32))) < MAX_DATAGRAM_BYTES
    assert released[-1] == (names[-1], 3_000)
    assert len(released) > 200
    assert list(holder.epochs.released_epochs.items())[-len(released) :] == list(released)
    assert len(holder.epochs.released_epochs) <= 512


def test_group_released_again_becomes_newest_released_epoch_entry() -> None:
    holder = make_holder()
    for epoch, name in enumerate(["old", *(f"g{n}" for n in range(500)), "old", *(f"h{n}" for n in range(300))]):
        holder.on_released(name, epoch, 10.0)
    assert holder.epochs.released_epochs["old"] == 501


def test_give_up_revokes_one_group_or_all() -> None:
    holder = holder_with_web()
    assert holder.revoke_group("db", "x") == []
    assert holder.revoke_group("web", "its gate failed") == [Revoke("web", 1, "its gate failed")]
    holder = holder_with_web()
    assert holder.revoke_all_groups("no agent") == [Revoke("web", 1, "no agent")]


def test_lease_changed_is_emitted_when_lease_starts_and_ends() -> None:
    holder = make_holder()
    assert holder.on_grant(grant_for(send_keepalive(holder, 10.0)), 10.0) == [LeaseValidityChanged(True)]
    holder.make_keepalive(10.9)
    assert holder.next_wakeup(10.94) == approx(10.95)
    assert holder.expire(10.95) == [LeaseValidityChanged(False)]
    assert holder.schedule.leader == "n2"


def test_new_epoch_that_continues_held_epoch_stops_nothing() -> None:
    holder = holder_with_web()
    effects = holder.on_grant(
        grant_for(send_keepalive(holder, 10.2), ("web", 3, 7), version=2, continued=(("web", 1),)), 10.2
    )
    assert [type(e) for e in effects] == [Extend]
    assert holder.held_groups()["web"].epoch == 3
    assert holder.is_carried_over("web")
    assert holder.permit_state("web", 3, 10.3) == "pending", "the agent has not planned it"
    state, effects = holder.register_plan("web", 3, 7, 10.3)
    assert state == "permitted"
    assert [type(e) for e in effects] == [Permit]
    assert not holder.is_carried_over("web")
