"""Test each rule of quorum overrides, on the guard's side and on the leader's.

Times are seconds on the clock of the side under test.

See docs/development/architecture/leases.md.
"""

import itertools
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from hasys.config import ALONE_ALLOWED, ARBITER, GATEWAY
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Extend, OverrideRenewalStopped, Permit, Revoke, StaleEpoch
from hasys.lease.holder_state import HolderState, PlannedGroup, QuorumOverride
from hasys.lease.wire import Grant, KeepAlive, decode, encode
from hasys.model.errors import Refused
from hasys.model.timing import LEGACY_PROFILES, add_clock_drift_margin
from hasys.store.interfaces import LeadershipProof
from tests.support.messages import pattern

TIMING = LEGACY_PROFILES["default"]
"""Round numbers that never change, so that the times written out in these tests stay correct."""

PERMITTED_AT = 10.0 + add_clock_drift_margin(TIMING.ttl)
"""The time at which an override that was started at 10.0 is permitted."""


def make_holder(restored: HolderState | None = None, remaining: Mapping[str, float] | None = None) -> LeaseHolder:
    nonces = itertools.count(100)
    return LeaseHolder("c", "n1", ("n1", "n2", "w"), TIMING, "boot", lambda: next(nonces), restored, remaining)


def tick(holder: LeaseHolder, now: float) -> KeepAlive:
    """Do what the guard does when a keep-alive is due, and leave the effects in ``holder.effects``."""
    effects = holder.expire(now)
    message, _ = holder.make_keepalive(now)
    holder.effects = [*effects, *holder.self_renew(now)]  # type: ignore[attr-defined]
    return message


def run_keepalives(holder: LeaseHolder, since: float, until: float) -> KeepAlive:
    """Send keep-alives at the regular interval and return the last one."""
    message = tick(holder, since)
    while since + TIMING.keepalive <= until:
        since += TIMING.keepalive
        message = tick(holder, since)
    return message


def holder_with_override(until: float = PERMITTED_AT) -> LeaseHolder:
    """Return a holder that started an override of ``web`` at 10.0 and has run until ``until``.

    The override has epoch 5 and its plan has version 7.
    """
    holder = make_holder()
    holder.start_override("web", 5, 10.0)
    holder.register_plan("web", 5, 7, 10.0)
    run_keepalives(holder, 10.0, until - TIMING.keepalive / 2)
    tick(holder, until)
    return holder


def grant_for(keepalive: KeepAlive, *groups: tuple[str, int, int], **changes: object) -> Grant:
    grant = Grant("c", "n2", 1, "n1", keepalive.seq, keepalive.nonce, 1, 0.0, TIMING.ttl, groups)
    return replace(grant, **changes)  # type: ignore[arg-type]


# ---------------------------------------------------------------------- guard


def test_override_starts_only_after_all_earlier_leases_have_expired() -> None:
    holder = make_holder()
    holder.start_override("web", 5, 10.0)
    holder.register_plan("web", 5, 7, 10.0)
    run_keepalives(holder, 10.0, PERMITTED_AT - 0.09)
    assert holder.permit_state("web", 5, PERMITTED_AT - 0.09) == "pending"
    tick(holder, PERMITTED_AT)
    assert Permit("web", 5, 7, PERMITTED_AT + TIMING.ttl) in holder.effects  # type: ignore[attr-defined]
    assert holder.permit_state("web", 5, PERMITTED_AT) == "permitted"


def test_each_keepalive_reports_override_and_then_renews_it_by_one_ttl() -> None:
    holder = holder_with_override()
    message = tick(holder, 11.2)
    assert message.overrides == (("web", 5, True),)
    assert message.held == ()
    assert holder.effects == [Extend({"web": 11.2 + TIMING.ttl})]  # type: ignore[attr-defined]


def test_override_is_renewed_by_ttl_of_newest_grant_when_shorter() -> None:
    """The next leader waits only for the TTL of that grant."""
    holder = make_holder()
    holder.on_grant(grant_for(tick(holder, 1.0), ttl=0.5), 1.0)
    holder.start_override("web", 5, 10.0)
    holder.register_plan("web", 5, 7, 10.0)
    run_keepalives(holder, 10.0, PERMITTED_AT)
    tick(holder, PERMITTED_AT + 0.1)
    tick(holder, PERMITTED_AT + 0.2)
    assert holder.effects == [Extend({"web": PERMITTED_AT + 0.2 + 0.5})]  # type: ignore[attr-defined]


def test_override_is_refused_while_leader_answers() -> None:
    holder = make_holder()
    holder.on_grant(grant_for(tick(holder, 10.0)), 10.0)
    with pytest.raises(Refused, match=pattern("lease.quorum_exists")):
        holder.start_override("web", 5, 10.5)
    holder.expire(12.0)
    holder.start_override("web", 5, 12.0)


def test_override_is_refused_at_released_epoch() -> None:
    holder = make_holder(HolderState({"web": 5}, {}))
    with pytest.raises(StaleEpoch):
        holder.start_override("web", 5, 10.0)


def test_override_is_revoked_when_node_wakes_too_late() -> None:
    holder = holder_with_override(until=12.0)
    effects = holder.expire(14.0)
    assert [(e.group, e.epoch) for e in effects if isinstance(e, Revoke)] == [("web", 5)]
    assert holder.overrides() == {}
    assert tick(holder, 14.0).overrides == ()
    with pytest.raises(StaleEpoch):
        holder.permit_state("web", 5, 14.0)


def test_pending_override_is_dropped_when_node_wakes_too_late() -> None:
    holder = make_holder()
    holder.start_override("web", 5, 10.0)
    holder.register_plan("web", 5, 7, 10.0)
    holder.expire(20.0)
    tick(holder, 20.0)
    assert holder.overrides() == {}
    assert not [e for e in holder.effects if isinstance(e, Permit)]  # type: ignore[attr-defined]


def test_first_reply_from_leader_ends_self_renewal() -> None:
    holder = holder_with_override()
    keepalive = tick(holder, 11.2)
    effects = holder.on_grant(grant_for(keepalive, continued=(("web", 5),), probe=True), 11.25)
    assert OverrideRenewalStopped("web", 5) in effects
    assert not [e for e in effects if isinstance(e, Revoke)]
    run_keepalives(holder, 11.3, 12.0)
    assert holder.held_groups()["web"].until == 11.2 + TIMING.ttl
    assert [e for e in holder.expire(11.2 + TIMING.ttl - TIMING.fence_budget) if isinstance(e, Revoke)]


def test_followers_learn_of_override_end_after_its_last_renewal_expires() -> None:
    holder = holder_with_override()
    holder.on_grant(grant_for(tick(holder, 11.2), continued=(("web", 5),), probe=True), 11.2)
    expires, broadcasts = holder.held_groups()["web"].until, []
    for version, now in enumerate((11.5, 11.8, 12.1, 12.4, 12.7, 13.0), start=2):
        message, stores = holder.make_keepalive(now)
        holder.on_grant(grant_for(message, continued=(("web", 5),), version=version), now)
        if len(stores) > 1:
            broadcasts.append((now >= expires, message.overrides))
    assert broadcasts == [(True, (("web", 5, False),))]


def test_adopted_override_is_extended_by_leader_grants() -> None:
    holder = holder_with_override()
    holder.on_grant(grant_for(tick(holder, 11.2), continued=(("web", 5),), probe=True), 11.2)
    effects = holder.on_grant(grant_for(tick(holder, 11.5), continued=(("web", 5),), version=2), 11.5)
    assert effects == [Extend({"web": 11.5 + TIMING.ttl})]


@pytest.mark.parametrize(
    "changes", [{}, {"probe": True}, {"withheld": (("web", 6),)}], ids=["grant", "probe", "withheld"]
)
def test_reply_that_does_not_adopt_override_revokes_it_immediately(changes: dict[str, object]) -> None:
    holder = holder_with_override()
    effects = holder.on_grant(grant_for(tick(holder, 11.2), **changes), 11.2)
    assert [(e.group, e.epoch) for e in effects if isinstance(e, Revoke)] == [("web", 5)]


def test_grant_to_same_node_replaces_override_without_gap() -> None:
    holder = holder_with_override()
    holder.on_grant(grant_for(tick(holder, 11.2), continued=(("web", 5),), probe=True), 11.2)
    effects = holder.on_grant(grant_for(tick(holder, 11.3), ("web", 6, 7), version=2), 11.3)
    assert Extend({"web": 11.3 + TIMING.ttl}) in effects
    assert not [e for e in effects if isinstance(e, Revoke)]
    assert holder.permit_state("web", 6, 11.3) == "pending"
    state, effects = holder.register_plan("web", 6, 7, 11.35)
    assert (state, effects) == ("permitted", [Permit("web", 6, 7, 11.3 + TIMING.ttl)])
    assert tick(holder, 11.4).held == (("web", 6),)


def test_plan_for_leader_epoch_before_its_grant_stops_nothing() -> None:
    holder = holder_with_override()
    holder.on_grant(grant_for(tick(holder, 11.2), continued=(("web", 5),), probe=True), 11.2)
    assert holder.register_plan("web", 6, 7, 11.25) == ("pending", [])
    assert tick(holder, 11.26).held == ()
    effects = holder.on_grant(grant_for(tick(holder, 11.3), ("web", 6, 7), version=2), 11.3)
    assert Permit("web", 6, 7, 11.3 + TIMING.ttl) in effects


@pytest.mark.parametrize("late_probe", [False, True])
def test_delayed_reply_that_adopted_override_is_ignored_after_replacing_grant(*, late_probe: bool) -> None:
    holder = holder_with_override()
    holder.on_grant(grant_for(tick(holder, 11.2), continued=(("web", 5),), probe=True), 11.2)
    keepalive = tick(holder, 11.3)
    holder.register_plan("web", 6, 7, 11.3)
    holder.on_grant(grant_for(keepalive, ("web", 6, 7), version=2), 11.31)
    delayed = grant_for(keepalive, continued=(("web", 5),), withheld=(("web", 6),), version=2, probe=late_probe)
    assert holder.on_grant(delayed, 11.32) == []
    assert holder.permit_state("web", 6, 11.32) == "permitted"


def test_restarted_holder_keeps_override_only_while_live_in_kernel() -> None:
    state = HolderState({}, {"web": PlannedGroup(5, 7)}, {"web": QuorumOverride(5, 9.0)})
    holder = make_holder(state, {"web": 10.5})
    assert tick(holder, 10.2).overrides == (("web", 5, True),)
    assert holder.held_groups()["web"].until == 10.2 + TIMING.ttl
    late = make_holder(state, {})
    assert [e for e in late.expire(10.2) if isinstance(e, Revoke)]
    assert tick(late, 10.2).overrides == ()


def test_release_ends_override() -> None:
    holder = holder_with_override()
    holder.on_released("web", 5, 11.2)
    assert holder.overrides() == {}
    assert tick(holder, 11.2).released == (("web", 5),)


def test_overrides_round_trip_in_datagrams() -> None:
    message = KeepAlive("c", "n1", "b", 1, 2, None, None, overrides=(("web", 5, True),))
    assert decode(encode(message, bytes(32)), "c", lambda _: bytes(32)) == message
    grant = Grant("c", "n2", 1, "n1", 1, 2, 3, 0.0, 1.0, continued=(("web", 5),))
    assert decode(encode(grant, bytes(32)), "c", lambda _: bytes(32)) == grant


# ---------------------------------------------------------------------- leader

LATE = 100.0
"""A time long after all grants of earlier leaders have expired."""
WEB = GroupAssignment("n2", 4, version=7, candidates=frozenset({"n1", "n2", "n3"}))


class LeaderHarness:
    """A grantor on n3 together with its inputs."""

    def __init__(self, web: GroupAssignment = WEB, silent_since: float = 0.0) -> None:
        self.grantor = Grantor("c", "n3", ("n1", "n2", "n3"), TIMING)
        self.assignments = Assignments({"web": web})
        self.silent_since = silent_since
        self.seq = itertools.count(1)

    def assign(self, web: GroupAssignment, fenced: Mapping[str, str] | None = None) -> None:
        self.assignments = Assignments({"web": web}, fenced or {})

    def proof(self, now: float) -> LeadershipProof:
        return LeadershipProof(5, 42, now, self.silent_since)

    def receive(
        self, node: str, now: float, *, override: int = 0, held: int = 0, term: int | None = 5, **changes: object
    ) -> Grant:
        """Deliver a keep-alive from ``node`` and return the grant that answers it.

        ``override`` and ``held`` are the epochs at which the node reports ``web``. If ``term`` is ``None``, the node
        has confirmed no grant and still renews its override itself.
        """
        seq = next(self.seq)
        message = KeepAlive(
            "c", node, "b", seq, seq, None if term is None else (term, 1), None if term is None else 0.0,
            (("web", held),) if held else (), overrides=(("web", override, term is None),) if override else (),
        )  # fmt: skip
        message = replace(message, **changes)  # type: ignore[arg-type]
        grant = self.grantor.on_keepalive(message, now, self.proof(now), self.assignments)
        assert grant is not None
        return grant


def test_override_is_adopted_when_no_other_node_runs_group() -> None:
    leader = LeaderHarness()
    assert leader.receive("n1", LATE, override=5, term=None).continued == (("web", 5),)
    assert leader.receive("n1", LATE + 0.1, override=5).continued == (("web", 5),)
    assert leader.grantor.facts(LATE + 0.1)["n1"].adopted_overrides == {"web": 5}


@pytest.mark.parametrize("web", [replace(WEB, candidates=frozenset({"n2"})), replace(WEB, candidates=frozenset())])
def test_override_is_not_adopted_for_non_candidate_or_deleted_group(web: GroupAssignment) -> None:
    assert LeaderHarness(web).receive("n1", LATE, override=5).continued == ()


def test_override_is_not_adopted_when_another_node_holds_group_by_grant() -> None:
    leader = LeaderHarness()
    leader.receive("n2", LATE, held=4)
    assert leader.receive("n1", LATE + 0.1, override=5).continued == ()


def test_override_of_assigned_node_wins_over_another_override() -> None:
    leader = LeaderHarness()
    leader.receive("n2", LATE, override=5)
    assert leader.receive("n1", LATE + 0.1, override=5).continued == ()
    assert leader.receive("n2", LATE + 0.2, override=5).continued == (("web", 5),)


class DisputedTakeover:
    """The leader of a pair in which n2 reports ``web`` at its assigned epoch, and n1 reports a takeover."""

    def __init__(self, policy: str, web: GroupAssignment = WEB) -> None:
        self.grantor = Grantor("c", "n2", ("n1", "n2"), TIMING, policy=policy, seed_ttl=TIMING.ttl)
        self.policy, self.assignments, self.seq = policy, Assignments({"web": web}), itertools.count(1)
        self.confirmed: dict[str, tuple[int, int]] = {}

    def is_spared(self, now: float, *, term: int = 5, self_renewing: bool = True, **peer: object) -> bool:
        """Exchange keep-alives until the reports are fresh, and return whether n1's grant spares the takeover."""
        reports = {
            "n2": {"held": (("web", 4),), "retained": (("web", 4),), **peer},
            "n1": {"overrides": (("web", 5, self_renewing),), "retained": (("web", 5),)},
        }
        for node, report in [*reports.items()] * 3:
            seq = next(self.seq)
            message = KeepAlive("c", node, "b", seq, seq, self.confirmed.get(node), 0.0, policy=self.policy, **report)  # type: ignore[arg-type]
            grant = self.grantor.on_keepalive(message, now, LeadershipProof(term, 42, now, 0.0), self.assignments)
            assert grant is not None
            self.confirmed[node] = term, seq
        assert (grant.probe, grant.groups) == (False, ())
        return ("web", 5) in (*grant.withheld, *grant.continued)


@pytest.mark.parametrize(("policy", "ttls"), [(ARBITER, 6), (GATEWAY, 2)])
def test_takeover_is_withheld_until_a_paused_holder_must_have_stopped(policy: str, ttls: int) -> None:
    leader, ends_at = DisputedTakeover(policy), LATE + add_clock_drift_margin(ttls * TIMING.ttl)
    assert leader.is_spared(LATE)
    assert leader.grantor.facts(LATE)["n1"].adopted_overrides == {}
    assert leader.is_spared(ends_at - 0.01)
    assert not leader.is_spared(ends_at + 0.01)
    assert leader.is_spared(ends_at + 0.02, held=()), "the peer is giving the group up"
    assert leader.is_spared(ends_at + 0.03, term=6), "the peer may have been paused again"


@pytest.mark.parametrize("policy", [ARBITER, GATEWAY])
@pytest.mark.parametrize(
    "report",
    [
        {"self_renewing": False},
        {"held": (("web", 5),), "retained": (("web", 5),)},
        {"held": (), "overrides": (("web", 4, False),)},
    ],
    ids=["override of an operator", "peer has no older epoch", "peer has an override"],
)
def test_only_a_takeover_from_an_older_epoch_is_spared(policy: str, report: dict[str, Any]) -> None:
    assert not DisputedTakeover(policy).is_spared(LATE, **report)


def test_takeover_is_not_withheld_without_a_tiebreaker_or_for_a_non_candidate() -> None:
    assert not DisputedTakeover(ALONE_ALLOWED).is_spared(LATE)
    assert not DisputedTakeover(ARBITER, replace(WEB, candidates=frozenset({"n2"}))).is_spared(LATE)


def test_no_other_node_is_granted_while_unbounded_override_is_known() -> None:
    leader = LeaderHarness()
    leader.receive("n1", LATE, override=5, term=None)
    assert leader.receive("n2", LATE + 50.0).groups == ()
    assert "n1" in leader.grantor.possible_holders("web", LATE + 50.0)


@pytest.mark.parametrize("seed_ttl", [0.0, 3.0])
def test_override_lasts_for_renewal_ttl_of_guard_that_never_reached_leader(seed_ttl: float) -> None:
    leader = LeaderHarness()
    leader.grantor.seed_ttl = seed_ttl
    leader.receive("n1", LATE, override=5, term=None)
    leader.assign(replace(WEB, candidates=frozenset({"n2"})))
    leader.receive("n1", LATE + 0.1, override=5)
    expires_at = LATE + 0.1 + add_clock_drift_margin(max(TIMING.ttl, seed_ttl))
    assert leader.receive("n2", expires_at - 0.01).groups == ()
    assert leader.receive("n2", expires_at + 0.01).groups == (("web", 4, 7),)


def test_adopted_override_expires_with_its_last_grant() -> None:
    leader = LeaderHarness()
    leader.receive("n1", LATE, override=5, term=None)
    leader.receive("n1", LATE + 0.1, override=5)
    expires_at = LATE + 0.1 + add_clock_drift_margin(TIMING.ttl)
    assert leader.receive("n2", expires_at - 0.01).groups == ()
    assert leader.receive("n2", expires_at + 0.01).groups == (("web", 4, 7),)


@pytest.mark.parametrize("candidates", [{"n1", "n2"}, {"n2"}], ids=["still a candidate", "no longer a candidate"])
def test_overrun_is_waited_for_after_override_ends(candidates: set[str]) -> None:
    leader = LeaderHarness(replace(WEB, node_overruns={"n1": 10.5}, candidates=frozenset(candidates)))
    leader.receive("n1", LATE, override=5, term=None)
    leader.receive("n1", LATE + 0.1, override=5)
    expires_at = LATE + 0.1 + add_clock_drift_margin(10.5)
    assert leader.receive("n2", expires_at - 0.01).groups == ()
    assert leader.receive("n2", expires_at + 0.01).groups == (("web", 4, 7),)


def test_fence_confirmation_ends_unbounded_override() -> None:
    leader = LeaderHarness()
    leader.receive("n1", LATE, override=5, term=None)
    leader.assign(WEB, {"n1": "b"})
    assert leader.receive("n2", LATE + 2.0).groups == (("web", 4, 7),)


def test_release_of_override_frees_group_immediately() -> None:
    leader = LeaderHarness()
    leader.receive("n1", LATE, override=5, term=None)
    leader.receive("n1", LATE + 0.1, override=5)
    leader.receive("n1", LATE + 0.2, released=(("web", 5),))
    assert leader.receive("n2", LATE + 0.3).groups == (("web", 4, 7),)


def test_grant_of_adopted_epoch_no_longer_continues_override() -> None:
    leader = LeaderHarness()
    leader.receive("n1", LATE, override=5, term=None)
    leader.assign(replace(WEB, node="n1", epoch=6, previous_node="n2", previous_epoch=4, revoked=True))
    grant = leader.receive("n1", LATE + 0.1, override=5)
    assert grant.groups == (("web", 6, 7),)
    assert grant.continued == ()
    assert leader.grantor.facts(LATE + 0.1)["n1"].adopted_overrides == {"web": 5}, (
        "nothing says yet that the grant arrived"
    )
    leader.receive("n1", LATE + 0.2, held=6)
    assert leader.grantor.facts(LATE + 0.2)["n1"].adopted_overrides == {}


def test_override_is_continued_until_adopted_epoch_can_be_granted() -> None:
    leader = LeaderHarness(silent_since=LATE - 0.5)
    leader.receive("n1", LATE, override=5, term=None)
    leader.assign(replace(WEB, node="n1", epoch=6, previous_node="n2", previous_epoch=4, revoked=True))
    grant = leader.receive("n1", LATE + 0.1, override=5)
    assert (grant.groups, grant.continued) == ((), (("web", 5),))
    assert leader.receive("n1", LATE + 0.6, override=5).groups == (("web", 6, 7),)


def test_override_is_revoked_by_push_when_node_stops_being_candidate() -> None:
    leader = LeaderHarness()
    leader.receive("n1", LATE, override=5, term=None)
    leader.receive("n1", LATE + 0.1, override=5)
    leader.assign(replace(WEB, candidates=frozenset({"n2"})))
    (push,) = leader.grantor.due_grants(LATE + 0.15, leader.proof(LATE + 0.15), leader.assignments)
    assert (push.node, push.continued) == ("n1", ())


def test_override_reported_while_store_was_follower_is_honored() -> None:
    leader = LeaderHarness()
    early = KeepAlive("c", "n1", "b", 1, 1, None, None, overrides=(("web", 5, True),))
    assert leader.grantor.on_keepalive(early, LATE, None, leader.assignments) is None
    assert leader.receive("n2", LATE + 2.0).groups == ()


def test_node_with_override_is_not_granted_its_own_older_epoch() -> None:
    """After a reboot the node has no minimum epoch, while the leader still records it as the holder."""
    leader = LeaderHarness(replace(WEB, node="n1"))
    grant = leader.receive("n1", LATE, override=5)
    assert (grant.groups, grant.continued) == ((), (("web", 5),))


def test_unreachable_node_with_override_can_be_fence_confirmed_by_boot_id() -> None:
    leader = LeaderHarness()
    early = KeepAlive("c", "n1", "b7", 1, 1, None, None, overrides=(("web", 5, True),))
    leader.grantor.on_keepalive(early, LATE, None, leader.assignments)
    facts = leader.grantor.facts(LATE)["n1"]
    assert (facts.boot, facts.unbounded_overrides) == ("b7", {"web": 5})
    leader.assign(WEB, {"n1": facts.boot})
    assert leader.receive("n2", LATE + 2.0).groups == (("web", 4, 7),)
