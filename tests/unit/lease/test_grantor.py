"""Test each rule of the leader's side of the lease protocol. All times are seconds on the leader's clock."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

import pytest

from hasys.conversion.placement_input import observation_of
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.grantor import Grantor
from hasys.lease.heartbeat_alignment import aligned_period
from hasys.lease.wire import DatagramRefused, Grant, GuardHealth, KeepAlive
from hasys.model.timing import LEGACY_PROFILES, PROFILES, RHO, add_clock_drift_margin
from hasys.store.interfaces import LeadershipProof
from tests.proofs import proves

TIMING = LEGACY_PROFILES["default"]
"""Round numbers that never change, so that the times written out in these tests stay correct."""

LATE = 100.0
"""A time long after all grants of earlier leaders have expired."""


@dataclass
class LeaderHarness:
    """A grantor together with its inputs, so that each test specifies only the inputs that matter to it."""

    grantor: Grantor
    assignments: Assignments
    term: int = 5
    silent_since: float = 0.0
    seq: int = 0

    def proof(self, now: float) -> LeadershipProof:
        return LeadershipProof(self.term, 42, now - 0.01, self.silent_since)

    def receive(
        self,
        node: str,
        now: float,
        held: Mapping[str, int] | None = None,
        released: Mapping[str, int] | None = None,
        *,
        boot: str = "b1",
        age: float | None = 0.05,
        term: int | None = None,
        health: GuardHealth = GuardHealth(),  # noqa: B008
        lingering: Mapping[str, bool] | None = None,
    ) -> Grant:
        """Deliver a keep-alive from ``node`` and return the grant that answers it."""
        self.seq += 1
        keepalive = KeepAlive(
            "c", node, boot, self.seq, 1000 + self.seq, None if age is None else (term or self.term, 1), age,
            tuple((held or {}).items()), tuple((released or {}).items()), health,
            lingering=tuple((group, 1, ending) for group, ending in (lingering or {}).items()),
        )  # fmt: skip
        grant = self.grantor.on_keepalive(keepalive, now, self.proof(now), self.assignments)
        assert grant is not None
        return grant

    def assign(self, **groups: GroupAssignment) -> None:
        self.assignments = Assignments({**self.assignments.groups, **groups}, self.assignments.fenced)

    def due_grants(self, now: float) -> list[Grant]:
        return self.grantor.due_grants(now, self.proof(now), self.assignments)


def make_leader(**groups: GroupAssignment) -> LeaderHarness:
    return LeaderHarness(Grantor("c", "n1", ("n1", "n2", "n3"), TIMING), Assignments(groups))


def assigned_to(node: str, epoch: int = 1, **changes: object) -> GroupAssignment:
    return replace(GroupAssignment(node, epoch, version=7), **changes)  # type: ignore[arg-type]


def moved_to_n2(*, revoked: bool) -> GroupAssignment:
    return assigned_to("n2", 2, previous_node="n1", previous_epoch=1, revoked=revoked)


def granted(grant: Grant) -> list[tuple[str, int]]:
    return [(group, epoch) for group, epoch, _ in grant.groups]


def test_grant_contains_assigned_groups_version_age_and_echo() -> None:
    leader = make_leader(web=assigned_to("n1", 3), db=assigned_to("n2", 4))
    grant = leader.receive("n1", LATE)
    assert grant.groups == (("web", 3, 7),)
    assert (grant.nonce, grant.seq, grant.version, grant.epoch) == (1001, 1, 42, 5)
    assert grant.age == pytest.approx(0.01)
    assert grant.ttl == TIMING.ttl


def test_no_grant_without_fresh_leadership_proof() -> None:
    leader = make_leader(web=assigned_to("n1"))
    keepalive = KeepAlive("c", "n1", "b", 1, 1, (5, 1), 0.0)
    assert leader.grantor.on_keepalive(keepalive, LATE, None, leader.assignments) is None
    stale = LeadershipProof(5, 42, LATE - TIMING.ttl, 0.0)
    assert leader.grantor.on_keepalive(replace(keepalive, seq=2), LATE, stale, leader.assignments) is None


@proves("S4", "T28")
def test_replayed_late_and_unknown_node_keepalives_are_refused() -> None:
    leader = make_leader()
    keepalive = KeepAlive("c", "n1", "b", 5, 1, (5, 1), 0.0)
    leader.grantor.on_keepalive(keepalive, LATE, leader.proof(LATE), leader.assignments)
    for seq, node, reason in ((5, "n1", "replayed"), (4, "n1", "replayed"), (9, "n9", "unknown-node")):
        with pytest.raises(DatagramRefused) as refused:
            leader.grantor.on_keepalive(
                replace(keepalive, seq=seq, node=node), LATE, leader.proof(LATE), leader.assignments
            )  # fmt: skip
        assert refused.value.reason == reason


@proves("T28")
def test_keepalive_from_replaced_boot_is_refused() -> None:
    leader = make_leader()
    leader.receive("n1", LATE, boot="b1")
    leader.receive("n1", LATE, boot="b2")
    with pytest.raises(DatagramRefused, match="replayed"):
        leader.receive("n1", LATE, boot="b1")


def test_node_without_recent_confirmation_is_probed_and_groups_are_withheld() -> None:
    leader = make_leader(web=assigned_to("n1"))
    for age in (None, TIMING.leader_fallback + 0.01):
        grant = leader.receive("n1", LATE, age=age)
        assert grant.probe
        assert grant.groups == ()
        assert grant.withheld == (("web", 1),)


def test_report_from_earlier_term_is_ignored() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.silent_since = LATE
    grant = leader.receive("n1", LATE, held={"web": 1}, released={"db": 9}, term=4)
    assert grant.probe
    assert leader.grantor.facts(LATE)["n1"].released == {}
    assert leader.receive("n1", LATE, held={"web": 1}).groups == (("web", 1, 7),)


def test_new_leader_waits_for_earlier_grants_unless_group_is_reported_held() -> None:
    leader = make_leader(web=assigned_to("n1"), db=assigned_to("n1"))
    leader.silent_since = LATE
    assert granted(leader.receive("n1", LATE + 0.5, held={"db": 1})) == [("db", 1)]
    ready = LATE + add_clock_drift_margin(TIMING.ttl)
    assert leader.grantor.next_grantable_at(LATE + 0.5, leader.assignments) == pytest.approx(ready)
    leader.receive("n1", ready - 0.001, held={"db": 1})
    assert leader.due_grants(ready - 0.001) == []
    assert [granted(g) for g in leader.due_grants(ready)] == [[("web", 1), ("db", 1)]]


def test_release_does_not_shorten_wait_for_earlier_leaders() -> None:
    leader = make_leader(web=moved_to_n2(revoked=True))
    leader.silent_since = LATE
    leader.receive("n1", LATE + 0.1, released={"web": 1})
    assert granted(leader.receive("n2", LATE + 0.1)) == []


def new_leader_stopping_web(**changes: object) -> LeaderHarness:
    """Return a leader that is stopping ``web`` on n1 while the grants of earlier leaders are still valid."""
    leader = make_leader(web=assigned_to("", 2, previous_node="n1", previous_epoch=1, **changes))
    leader.silent_since = LATE
    leader.receive("n1", LATE + 0.1, held={"web": 1})
    return leader


def test_release_completes_stop_before_grants_of_earlier_leaders_expire() -> None:
    leader = new_leader_stopping_web()
    assert "n1" in leader.grantor.possible_holders("web", LATE + 0.1)
    leader.receive("n1", LATE + 0.2, released={"web": 1})
    assert leader.grantor.possible_holders("web", LATE + 0.2) == {"n2", "n3"}

    leader.assign(web=assigned_to("n2", 3))
    assert granted(leader.receive("n2", LATE + 0.3)) == [], "the next start still waits for the earlier leaders"


def test_release_does_not_complete_stop_while_something_may_remain() -> None:
    leader = new_leader_stopping_web()
    leader.receive("n1", LATE + 0.2, released={"web": 1}, lingering={"web": True})
    assert "n1" in leader.grantor.possible_holders("web", LATE + 0.2)

    leader = new_leader_stopping_web(earlier=(("n2", 0),))
    leader.receive("n1", LATE + 0.2, released={"web": 1})
    assert leader.grantor.possible_holders("web", LATE + 0.2) == {"n1", "n2", "n3"}


def test_next_holder_waits_until_last_grant_of_revoked_holder_expires() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE)
    leader.assign(web=moved_to_n2(revoked=True))
    expires_at = LATE - 0.01 + add_clock_drift_margin(TIMING.ttl)
    assert granted(leader.receive("n2", expires_at - 0.01)) == []
    assert leader.grantor.next_grantable_at(expires_at - 0.01, leader.assignments) == pytest.approx(expires_at)
    assert leader.grantor.possible_holders("web", expires_at - 0.01) == {"n1"}
    assert [granted(g) for g in leader.due_grants(expires_at)] == [[("web", 2)]]


def test_revocation_is_pushed_to_holder() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE)
    leader.assign(web=moved_to_n2(revoked=True))
    (push,) = leader.due_grants(LATE + 0.01)
    assert (push.node, push.groups, push.withheld, push.seq) == ("n1", (), (), 1)


def test_switchover_waits_for_release_and_ends_with_one_push() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE)
    leader.receive("n2", LATE)
    leader.assign(web=moved_to_n2(revoked=False))
    assert granted(leader.receive("n1", LATE + 0.05, held={"web": 1})) == [("web", 1)]
    assert leader.due_grants(LATE + 0.05) == []
    leader.receive("n1", LATE + 0.06, released={"web": 1})
    assert [(g.node, granted(g)) for g in leader.due_grants(LATE + 0.06)] == [("n2", [("web", 2)])]


def test_previous_and_new_node_are_never_granted_together() -> None:
    leader = make_leader(web=moved_to_n2(revoked=False))
    leader.receive("n1", LATE, released={"web": 1}, boot="b1")
    assert granted(leader.receive("n2", LATE)) == [("web", 2)]
    assert granted(leader.receive("n1", LATE + 0.1, held={"web": 1}, boot="b2")) == []


def test_grant_expiry_frees_nothing_without_committed_revocation() -> None:
    leader = make_leader(web=moved_to_n2(revoked=False))
    leader.receive("n1", LATE, held={"web": 1})
    assert granted(leader.receive("n2", LATE + 50)) == []
    leader.assign(web=moved_to_n2(revoked=True))
    assert granted(leader.receive("n2", LATE + 50.1)) == [("web", 2)]


def test_release_counts_only_from_the_boot_that_was_granted() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE, boot="b1")
    leader.assign(web=moved_to_n2(revoked=True))
    leader.receive("n1", LATE + 0.1, released={"web": 1}, boot="b2")
    assert granted(leader.receive("n2", LATE + 0.2)) == []


def test_group_is_not_granted_at_epoch_that_its_node_released() -> None:
    leader = make_leader(web=assigned_to("n1", 3))
    grant = leader.receive("n1", LATE, released={"web": 3})
    assert grant.groups == ()
    assert leader.grantor.facts(LATE)["n1"].released == {"web": 3}


def test_fence_confirmation_ends_grants_of_node() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE, boot="b1")
    leader.assignments = Assignments({"web": moved_to_n2(revoked=True)}, {"n1": "b1"})
    assert granted(leader.receive("n2", LATE + 0.1)) == [("web", 2)]


@proves("S1b")
def test_watchdog_overrun_delays_next_holder() -> None:
    leader = make_leader(web=assigned_to("n1", overrun=5.5))
    leader.receive("n1", LATE)
    leader.assign(web=replace(moved_to_n2(revoked=True), overrun=5.5))
    assert granted(leader.receive("n2", LATE + 5.4)) == []
    assert granted(leader.receive("n2", LATE - 0.01 + add_clock_drift_margin(5.5))) == [("web", 2)]


def test_overrun_of_lost_node_delays_next_holder_but_its_own_does_not() -> None:
    leader = make_leader(web=assigned_to("n1", node_overruns={"n1": 5.5}))
    leader.receive("n1", LATE)
    leader.assign(web=replace(moved_to_n2(revoked=True), node_overruns={"n1": 5.5, "n2": 3600.0}))
    assert granted(leader.receive("n2", LATE + 5.4)) == []
    assert granted(leader.receive("n2", LATE - 0.01 + add_clock_drift_margin(5.5))) == [("web", 2)]


@proves("S1b")
def test_new_leader_waits_for_overrun_of_unseen_node_unless_it_is_fenced() -> None:
    leader = make_leader(web=replace(moved_to_n2(revoked=True), node_overruns={"n1": 3600.0, "n2": 3600.0}))
    leader.silent_since = LATE
    later = LATE + add_clock_drift_margin(TIMING.ttl)
    assert granted(leader.receive("n2", later)) == []
    leader.assignments = Assignments(leader.assignments.groups, {"n1": ""})  # confirmed off or fenced; boot unknown
    assert granted(leader.receive("n2", later - 0.1)) == [], (
        "what an earlier leader granted to anybody ends with the lease"
    )
    assert granted(leader.receive("n2", later)) == [("web", 2)]


def test_fence_of_a_node_ends_its_grant_although_no_other_node_waited_for_the_group() -> None:
    overruns = {"n1": 3600.0, "n2": 3600.0}
    leader = make_leader(web=assigned_to("n1", node_overruns=overruns))
    leader.receive("n1", LATE)
    stopped = {"web": assigned_to("", 2, previous_node="n1", previous_epoch=1, revoked=True, node_overruns=overruns)}
    leader.assignments = Assignments(stopped, {"n1": "b1"})
    leader.receive("n2", LATE + 5)
    leader.assignments = Assignments(stopped)  # The confirmation is withdrawn when the node returns.
    leader.receive("n1", LATE + 60, boot="b2")
    leader.assign(web=assigned_to("n2", 3, node_overruns=overruns))
    assert granted(leader.receive("n2", LATE + 61)) == [("web", 3)]


def moved_twice() -> GroupAssignment:
    return assigned_to(
        "n3",
        3,
        previous_node="n2",
        previous_epoch=2,
        revoked=True,
        earlier=(("n1", 1),),
        node_overruns={"n1": 10.5, "n3": 99.0},
    )


@proves("S1b")
def test_new_leader_waits_for_overrun_of_holder_before_the_previous_one() -> None:
    leader = make_leader(web=moved_twice())
    leader.silent_since = LATE
    assert granted(leader.receive("n3", LATE + add_clock_drift_margin(10.5) - 0.1)) == []
    assert leader.grantor.possible_holders("web", LATE + add_clock_drift_margin(10.5) - 0.1) == {"n1"}, (
        "the lease of n2 is over"
    )
    assert leader.grantor.next_grantable_at(LATE + 5.0, leader.assignments) == LATE + add_clock_drift_margin(10.5)
    assert granted(leader.receive("n3", LATE + add_clock_drift_margin(10.5))) == [("web", 3)]
    assert leader.grantor.possible_holders("web", LATE + add_clock_drift_margin(10.5)) == {"n3"}


def test_overrun_of_earlier_holder_ends_with_its_release_or_fence() -> None:
    later = LATE + add_clock_drift_margin(TIMING.ttl)
    for released, epoch, fenced, freed in (
        ({}, 0, {}, False),
        ({"n1": 1}, 0, {}, False),
        ({}, 1, {}, True),
        ({}, 0, {"n1": ""}, True),
    ):
        leader = make_leader(web=moved_twice())
        leader.silent_since = LATE
        leader.assignments = Assignments(leader.assignments.groups, fenced)
        leader.receive("n1", LATE + 0.2, released={"web": epoch, **released})
        assert granted(leader.receive("n3", later)) == ([("web", 3)] if freed else [])
        assert ("n1" in leader.grantor.possible_holders("web", later)) is not freed


def test_release_reported_in_earlier_term_does_not_end_overrun() -> None:
    leader = make_leader(web=moved_twice())
    leader.silent_since = LATE
    leader.receive("n1", LATE + 0.2, released={"web": 1}, term=4)
    assert granted(leader.receive("n3", LATE + add_clock_drift_margin(TIMING.ttl))) == []


def test_revoking_one_group_leaves_the_others_granted() -> None:
    leader = make_leader(web=assigned_to("n1"), db=assigned_to("n1"))
    leader.receive("n1", LATE)
    leader.assign(web=moved_to_n2(revoked=True))
    (push,) = leader.due_grants(LATE + 0.01)
    assert granted(push) == [("db", 1)]


def test_changed_plan_version_is_pushed() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE)
    leader.assign(web=replace(assigned_to("n1"), version=8))
    assert [g.groups for g in leader.due_grants(LATE + 0.01)] == [(("web", 1, 8),)]


def test_step_down_discards_reports_and_grants_nothing() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE)
    leader.grantor.step_down()
    assert leader.grantor.next_grantable_at(LATE, leader.assignments) is None
    assert leader.grantor.possible_holders("web", LATE) == {"n1", "n2", "n3"}
    leader.term, leader.silent_since = 6, LATE
    assert leader.due_grants(LATE + 0.1) == []
    assert granted(leader.receive("n1", LATE + 0.1)) == []


def test_time_since_contact_counts_from_last_keepalive_or_earlier_leader() -> None:
    leader = make_leader()
    leader.silent_since = LATE - 0.5
    leader.receive("n1", LATE)
    facts = leader.grantor.facts(LATE + 0.2)
    assert facts["n1"].since_contact == pytest.approx(0.2)
    assert facts["n2"].since_contact == pytest.approx(0.7)
    assert (facts["n1"].last_seen, facts["n2"].last_seen) == (LATE, None)
    assert facts["n1"].lease_valid
    assert facts["n1"].remaining == pytest.approx(TIMING.ttl - 0.21)
    assert (facts["n1"].lease_epoch, facts["n1"].boot) == (5, "b1")


def test_facts_changed_is_set_only_for_changes_that_affect_placement() -> None:
    leader = make_leader(web=assigned_to("n1"))
    for changed, report in (
        (True, {}),
        (False, {}),
        (True, {"held": {"web": 1}}),
        (False, {"held": {"web": 1}}),
        (True, {"released": {"web": 1}}),
        (True, {"released": {"web": 1}, "health": GuardHealth(agent_connected=True)}),
        (False, {"released": {"web": 1}, "health": GuardHealth(agent_connected=True, lag=0.3)}),
    ):
        leader.grantor.pop_guard_state_changed() if changed and not report else None
        leader.receive("n1", LATE, **report)
        assert leader.grantor.pop_guard_state_changed() is changed, report


@proves("row-40")
def test_timing_change_settles_only_after_grants_with_old_ttl_expire() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE)
    assert leader.grantor.is_timing_settled(LATE)
    leader.grantor.set_timing(PROFILES["fast"], TIMING.ttl)
    expires_at = LATE - 0.01 + add_clock_drift_margin(TIMING.ttl)
    assert leader.receive("n1", LATE + 0.3, held={"web": 1}).ttl == PROFILES["fast"].ttl
    assert not leader.grantor.is_timing_settled(expires_at - 0.001)
    assert leader.grantor.is_timing_settled(expires_at)


def test_empty_grants_also_delay_settling_of_timing_change() -> None:
    """An empty grant also makes a guard keep the longer periods, so the shorter ones must not yet apply to it."""
    leader = make_leader()
    leader.receive("n1", LATE)
    leader.grantor.set_timing(PROFILES["fast"], TIMING.ttl)
    assert not leader.grantor.is_timing_settled(LATE + 0.1)
    assert leader.grantor.is_timing_settled(LATE + add_clock_drift_margin(TIMING.ttl))


def test_keepalive_period_is_aligned_to_just_before_heartbeat() -> None:
    leader, timing = make_leader(web=assigned_to("n1")), PROFILES["default"]
    leader.grantor.set_timing(timing, TIMING.ttl)
    since = LATE - leader.proof(LATE).t_q
    for slot, node in enumerate(("n1", "n2")):
        assert leader.receive(node, LATE).keepalive == aligned_period(timing, since, slot) < timing.keepalive


def test_guard_on_old_longer_period_is_granted_until_old_grants_expire() -> None:
    leader, fast = make_leader(web=assigned_to("n1")), PROFILES["fast"]
    leader.receive("n1", LATE)
    leader.grantor.set_timing(fast, TIMING.ttl)
    assert TIMING.keepalive > fast.leader_fallback
    grant = leader.receive("n1", LATE + TIMING.keepalive, held={"web": 1}, age=TIMING.keepalive)
    assert granted(grant) == [("web", 1)]
    leader.grantor.set_timing(fast, fast.ttl)
    assert leader.receive("n1", LATE + 2 * TIMING.keepalive, held={"web": 1}, age=TIMING.keepalive).probe


def test_wait_covers_worst_case_clock_drift() -> None:
    """A guard whose clock is slow by RHO holds for ttl / (1 - RHO), and a leader with a fast clock waits least."""
    held = TIMING.ttl / (1 - RHO)
    waited = add_clock_drift_margin(TIMING.ttl) / (1 + RHO)
    assert waited >= held - 1e-12
    assert TIMING.ttl * (1 + 2 * RHO) / (1 + RHO) < held


def test_handover_is_recorded_for_first_grant_but_not_for_renewals() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE)
    leader.receive("n1", LATE + 0.1, held={"web": 1})
    assert list(leader.grantor.handovers) == [("web", "n1", 1, LATE)]
    leader.assign(web=moved_to_n2(revoked=False))
    leader.receive("n2", LATE + 0.2)
    assert len(leader.grantor.handovers) == 1, "the old holder has not released the group"
    leader.receive("n1", LATE + 0.3, released={"web": 1})
    leader.receive("n2", LATE + 0.4)
    assert list(leader.grantor.handovers)[1:] == [("web", "n2", 2, LATE + 0.4)]


def test_new_leader_records_no_handover_for_continuing_holder() -> None:
    leader = make_leader(web=assigned_to("n1"))
    leader.receive("n1", LATE, held={"web": 1})
    assert list(leader.grantor.handovers) == []


# ---------------------------------------------------------------------- reports of lingering processes and disks


def leader_after_revocation(overrun: float = 0.0) -> LeaderHarness:
    """Return a leader that has had contact with n1, the holder of ``web``, and has revoked the group from it."""
    leader = make_leader(web=assigned_to("n1", overrun=overrun))
    leader.receive("n1", LATE, {"web": 1}, lingering={"web": False})
    leader.assign(web=replace(moved_to_n2(revoked=True), overrun=overrun))
    return leader


@proves("S1b")
def test_grant_is_withheld_indefinitely_while_old_holder_reports_lingering() -> None:
    leader = leader_after_revocation()
    now = LATE
    while now < LATE + 100:
        now += 0.2
        leader.receive("n1", now, lingering={"web": True})
        assert granted(leader.receive("n2", now)) == []
        assert "n1" in leader.grantor.possible_holders("web", now)
    assert granted(leader.receive("n2", now + 0.1)) == []
    leader.receive("n1", now + 0.1, released={"web": 1})
    assert granted(leader.receive("n2", now + 0.1)) == [("web", 2)]


def test_lingering_report_from_restarted_guard_is_honored() -> None:
    leader = leader_after_revocation()
    leader.receive("n1", LATE + 5, lingering={"web": False}, boot="b2")
    assert granted(leader.receive("n2", LATE + 5)) == []


def test_overrun_counts_from_last_report_of_node_lost_during_unmount() -> None:
    leader = leader_after_revocation(overrun=7.0)
    leader.receive("n1", LATE + 50, lingering={"web": True})
    end = LATE + 50 + add_clock_drift_margin(7.0)
    assert granted(leader.receive("n2", end - 0.01)) == []
    assert granted(leader.receive("n2", end)) == [("web", 2)]


def test_lost_node_with_only_processes_is_waited_for_one_ttl() -> None:
    leader = leader_after_revocation()
    end = LATE - 0.01 + add_clock_drift_margin(TIMING.ttl)
    assert granted(leader.receive("n2", end - 0.02)) == []
    assert granted(leader.receive("n2", end)) == [("web", 2)]


def test_lingering_report_received_as_follower_is_honored() -> None:
    leader = make_leader(web=moved_to_n2(revoked=True))
    keepalive = KeepAlive("c", "n1", "b1", 1, 1, (4, 1), 0.0, lingering=(("web", 1, True),))
    assert leader.grantor.on_keepalive(keepalive, LATE, None, leader.assignments) is None
    assert granted(leader.receive("n2", LATE + 0.1)) == []
    assert granted(leader.receive("n2", LATE + add_clock_drift_margin(TIMING.ttl))) == [("web", 2)]


def test_fence_confirmation_overrides_lingering_report() -> None:
    leader = leader_after_revocation(overrun=7.0)
    leader.receive("n1", LATE + 1, lingering={"web": True})
    leader.assignments = Assignments(leader.assignments.groups, {"n1": "b1"})
    assert granted(leader.receive("n2", LATE + 1.1)) == [("web", 2)]


@proves("A27")
def test_fence_confirmation_overrides_lingering_report_received_as_follower() -> None:
    leader = make_leader(web=moved_to_n2(revoked=True))
    leader.assign(web=replace(moved_to_n2(revoked=True), node_overruns={"n1": 3600.0}))
    keepalive = KeepAlive("c", "n1", "b1", 1, 1, (4, 1), 0.0, lingering=(("web", 1, False),))
    assert leader.grantor.on_keepalive(keepalive, LATE, None, leader.assignments) is None
    assert granted(leader.receive("n2", LATE + 100)) == []
    fenced_boot = observation_of(leader.grantor.facts(LATE + 100)["n1"]).last_boot
    leader.assignments = Assignments(leader.assignments.groups, {"n1": fenced_boot})
    assert granted(leader.receive("n2", LATE + 100)) == [("web", 2)]


def test_fence_confirmation_covers_guard_that_restarted_and_became_unreachable() -> None:
    leader = make_leader(web=assigned_to("n1", node_overruns={"n1": 3600.0}))
    leader.receive("n1", LATE, {"web": 1}, lingering={"web": False})
    leader.receive("n1", LATE + 1, lingering={"web": False}, boot="b2", age=None)
    leader.assign(web=replace(moved_to_n2(revoked=True), node_overruns={"n1": 3600.0}))
    assert granted(leader.receive("n2", LATE + 100)) == []
    fenced_boot = observation_of(leader.grantor.facts(LATE + 100)["n1"]).last_boot
    leader.assignments = Assignments(leader.assignments.groups, {"n1": fenced_boot})
    assert granted(leader.receive("n2", LATE + 100)) == [("web", 2)]


def test_group_returning_to_node_that_never_stopped_it_is_granted_both_epochs() -> None:
    leader = make_leader(web=assigned_to("n1", 3, previous_node="n2", previous_epoch=2, revoked=True, carried=1))
    grant = leader.receive("n1", LATE, {"web": 1}, lingering={"web": False})
    assert (grant.groups, grant.continued) == ((("web", 3, 7),), (("web", 1),))
    assert leader.grantor.facts(LATE)["n1"].adopted_overrides == {}, "no operator swore anything"
    grant = leader.receive("n1", LATE + 0.2, {"web": 3}, lingering={"web": False})
    assert grant.continued == ()
