"""Test the rules of a policy change that the simulation does not reach: a third server, programs and farms."""

import itertools
from dataclasses import replace

import pytest

from hasys.config.policy_mode import DISARMED, Mode
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.bucket_ownership import BucketTracker
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Revoke, TokenDropped
from hasys.lease.holder_state import HolderState, PlannedGroup
from hasys.lease.policy_change import LEASES_MODE, MAJORITY_MODE, SAFE_MODE, TOKENS_MODE, PolicyRecord, next_mode
from hasys.lease.wire import DatagramRefused, KeepAlive
from hasys.model.errors import Refused
from hasys.model.timing import PROFILES
from hasys.store.interfaces import LeadershipProof

TIMING = PROFILES["default"]
PAIR = ("n1", "n2")
ARBITER_A, ARBITER_B = (Mode("arbiter", settings={"arbiter": path}) for path in ("/dev/a", "/dev/b"))


def test_every_change_passes_through_safe() -> None:
    def path(mode: Mode, target: Mode) -> list[Mode]:
        return [mode] if mode == target else [mode, *path(next_mode(mode, target), target)]

    disarmed_a, disarmed_b = (replace(mode, stage=DISARMED) for mode in (ARBITER_A, ARBITER_B))
    assert path(ARBITER_A, ARBITER_B) == [ARBITER_A, disarmed_a, SAFE_MODE, disarmed_b, ARBITER_B]
    assert path(MAJORITY_MODE, SAFE_MODE) == [MAJORITY_MODE, LEASES_MODE, TOKENS_MODE, SAFE_MODE]


class Leader:
    """The grantor of three servers, of which n3 is joining or leaving."""

    def __init__(self, assignment: GroupAssignment) -> None:
        self.grantor = Grantor("c", "n1", (*PAIR, "n3"), TIMING)
        self.assignments, self._seqs = Assignments({"web": assignment}), itertools.count(1)
        self._confirmed: dict[str, int] = {}

    def grants_web(self, node: str, now: float, mode: Mode) -> bool:
        """Deliver two keep-alives of a guard in this mode that holds nothing, the second confirming the first."""
        holder = LeaseHolder("c", node, PAIR, TIMING, "b", lambda: 0, policy=mode.policy, stage=mode.stage)
        for _ in range(2):
            seq, confirmed = next(self._seqs), (5, self._confirmed.get(node, 0))
            message: KeepAlive = replace(holder.make_keepalive(now)[0], seq=seq, confirmed=confirmed, confirmed_age=0.0)
            grant = self.grantor.on_keepalive(message, now, LeadershipProof(5, 1, now, 0.0), self.assignments)
            self._confirmed[node] = seq
        return grant is not None and bool(grant.groups)


def test_third_server_gets_no_group_before_the_majority_and_blocks_none() -> None:
    leader = Leader(GroupAssignment("n3", 1))
    leader.grantor.follow(PolicyRecord(SAFE_MODE), PAIR)
    with pytest.raises(DatagramRefused, match="other-policy"):
        leader.grants_web("n3", 100, MAJORITY_MODE)
    leader.grantor.follow(PolicyRecord(LEASES_MODE), PAIR)
    assert not any(leader.grants_web(node, 100, LEASES_MODE) for node in PAIR)
    assert not leader.grants_web("n3", 100, MAJORITY_MODE)
    leader.grantor.follow(PolicyRecord(MAJORITY_MODE), PAIR)
    assert leader.grants_web("n3", 100, MAJORITY_MODE)

    leader = Leader(GroupAssignment("n1", 1))
    leader.grantor.follow(PolicyRecord(ARBITER_A), PAIR)
    leader.grants_web("n2", 100, ARBITER_A)
    assert leader.grants_web("n1", 100, ARBITER_A)


def test_grant_to_a_leaving_server_must_expire_before_one_of_the_pair_gets_the_group() -> None:
    leader = Leader(GroupAssignment("n3", 1))
    assert leader.grants_web("n3", 100, MAJORITY_MODE)
    leader.assignments = Assignments({"web": GroupAssignment("n1", 2, "n3", 1, revoked=True)})
    leader.grantor.follow(PolicyRecord(LEASES_MODE, previous=MAJORITY_MODE), PAIR)
    leader.grants_web("n2", 100.1, LEASES_MODE)
    assert not leader.grants_web("n1", 100.1, LEASES_MODE)
    assert leader.grants_web("n1", 102, LEASES_MODE)


def test_report_without_retained_groups_does_not_free_a_group() -> None:
    leader = Leader(GroupAssignment("n1", 1))
    leader.grantor.follow(PolicyRecord(LEASES_MODE, previous=MAJORITY_MODE), PAIR)
    leader.grants_web("n2", 100, MAJORITY_MODE)
    assert not leader.grants_web("n1", 100, LEASES_MODE)
    with pytest.raises(DatagramRefused, match="other-policy"):
        leader.grants_web("n2", 100, SAFE_MODE)


def test_removed_server_that_never_reported_does_not_block_the_buckets_of_a_farm() -> None:
    tracker = BucketTracker(0.0)
    tracker.add_nodes([*PAIR, "n3"])
    for node in PAIR:
        tracker.on_keepalive(node, "b", 0, 0)
    tracker.set_rules(frees_on_expiry=False, excluded={"n3"})
    assert tracker.grantable("n1", 0b11, 100) == 0b11


def holder_with_token(mode: Mode, until: float) -> LeaseHolder:
    return LeaseHolder(
        "c", "n1", PAIR, TIMING, "b", lambda: 0, HolderState({}, {"web": PlannedGroup(3, 1)}), {"web": until},
        policy=mode.policy, stage=mode.stage, tokens={"web": 3},
    )  # fmt: skip


def test_programs_behind_an_expired_token_are_fenced_when_the_token_is_given_up() -> None:
    holder = holder_with_token(TOKENS_MODE, until=10)
    assert holder.expire(20) == []
    assert [type(effect) for effect in holder.set_mode(LEASES_MODE, 20)] == [Revoke, TokenDropped]


def test_guard_that_restarts_without_a_policy_neither_uses_nor_hides_its_old_token() -> None:
    holder = holder_with_token(LEASES_MODE, until=10)
    assert holder.self_renew(9) == []
    assert holder.make_keepalive(9)[0].retained == (("web", 3),)
    assert holder.set_mode(LEASES_MODE, 9) == [TokenDropped("web", 3)]
    assert [type(effect) for effect in holder.expire(10)] == [Revoke]


def test_new_arbiter_is_written_with_the_present_key_generation() -> None:
    """Otherwise the peer's block would make this node believe that it has been replaced."""
    holder = holder_with_token(SAFE_MODE, until=10)
    holder.claim_table.key_generation = 2
    holder.set_mode(replace(ARBITER_A, stage=DISARMED), 9)
    assert holder.claim_table.key_generation == 2


def test_token_never_outlasts_the_wait_of_the_peer_after_the_ttl_was_lowered() -> None:
    holder = holder_with_token(SAFE_MODE, until=10)
    holder.ttl = 12  # The longest TTL that was ever granted.
    holder.set_mode(Mode("alone-allowed", DISARMED, ttl=0.5), 9)
    holder.self_renew(9)
    assert holder.isolation_timeout == 5
    assert 10 < holder.held_groups()["web"].until < 9 + holder.isolation_timeout


def test_takeover_keeps_its_policy_and_a_disarmed_node_starts_none() -> None:
    holder = holder_with_token(Mode("alone-allowed"), until=10)
    holder.take_over("db", 1, 9)
    holder.set_mode(Mode("alone-allowed", DISARMED), 9)
    with pytest.raises(Refused):
        holder.take_over("mail", 1, 9)
    with pytest.raises(Refused):
        holder.set_mode(SAFE_MODE, 9)
    assert holder.policy == "alone-allowed"
