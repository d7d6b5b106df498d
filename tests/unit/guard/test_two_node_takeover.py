"""Test when the guard of a two-node cluster takes a group over under ``alone-allowed``, and what prevents it."""

import json
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.guard.fence_plan_entries import Address, AddressEntry
from hasys.guard.protocol import Plan, Standby, StandbyGroup, parse_request, request_to_json
from hasys.guard.state import GuardState
from hasys.guard.state_file import PersistentState, StateFile, StoredOverride
from hasys.guard.two_node_takeover import TwoNodeTakeover
from hasys.lease.arbiter_locks import ArbiterLocks
from hasys.lease.disk_lock import ClaimBlock, DiskRound, LockClaim
from hasys.lease.holder import ISOLATION_TTLS
from hasys.lease.wire import LeaderHint, encode
from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.model.node_fault import NodeFault
from tests.proofs import proves
from tests.support.guard.fakes import KEY, TIMING
from tests.support.guard.token_harness import TokenHarness

ISOLATION_SECONDS = ISOLATION_TTLS * TIMING.ttl
PUBLIC = Address("eth0", "10.77.0.100")


@pytest.fixture
def standby() -> TokenHarness:
    """Return a node that has seen its peer, would take ``web`` over above epoch 4, and receives no further replies."""
    harness = TokenHarness({}, policy="alone-allowed")
    harness.guard.set_extra_filtered_addresses(frozenset({PUBLIC}))
    harness.guard.networks = ()
    harness.guard.takeover.standbys = {"web": StandbyGroup(5)}
    harness.advance(1.0)
    return harness


def overrides(harness: TokenHarness) -> dict[str, StoredOverride]:
    return dict(harness.guard.persistent_state.overrides)


def test_takeover_starts_after_isolation_timeout_and_survives_power_loss(
    standby: TokenHarness,
) -> None:
    standby.advance_isolated(ISOLATION_SECONDS - 1.0)
    assert not overrides(standby)
    standby.advance_isolated(2.0)
    assert overrides(standby)["web"].by_policy
    assert "policy alone-allowed" in standby.guard.persistent_state.reports[-1].cause
    epoch = overrides(standby)["web"].epoch
    assert epoch >= 5
    standby.guard.plan(Plan("web", epoch, 1, (AddressEntry("eth0", "10.77.0.100", "web-ip"),)))
    standby.advance_isolated(2 * TIMING.ttl)
    assert standby.guard.permit_state("web", epoch) == "permitted"
    assert standby.guard.persistent_state.tokens == {"web": epoch}
    standby.disk.complete()
    assert standby.disk.content == {"web": epoch}


def test_takeover_by_the_arbiter_is_announced_with_its_true_time() -> None:
    harness = TokenHarness({}, policy="arbiter")
    locks = ArbiterLocks(harness.holder, up_to_date=True)
    takeover = TwoNodeTakeover(GuardState(PersistentState(), Mock(), lambda state: None), harness.holder, locks)
    takeover.standbys, locks.standbys = {"web": StandbyGroup(5)}, {"web": 0.0}
    peer = ClaimBlock("n2", 1, 1, locks.claim_table.lifetime, {"web": LockClaim(1, owned=True)})
    announced = []
    for _ in range(200):
        harness.advance_isolated(0.1 * TIMING.ttl)
        block = locks.next_claims_to_write(now := harness.loop.time)
        locks.on_round(DiskRound(block, now, block, peer), now)
        if locks.won_groups(now):
            break
        announced += [now + seconds for seconds in takeover.estimate_starts(now).values()]
    assert (min(announced), max(announced)) == pytest.approx((now, now), abs=TIMING.ttl)


def test_takeover_from_a_peer_that_yields_is_announced_and_dated_from_its_fault() -> None:
    harness = TokenHarness({}, policy="arbiter")
    locks, began = ArbiterLocks(harness.holder), harness.loop.time
    takeover = TwoNodeTakeover(GuardState(PersistentState(), Mock(), lambda state: None), harness.holder, locks)
    takeover.standbys, locks.yields.ready = {"web": StandbyGroup(5)}, {"web"}
    harness.holder.answered_at = began
    peer = ClaimBlock(
        "n2", 1, 1, locks.claim_table.lifetime, {"web": LockClaim(1, owned=True)}, fault=NodeFault.SERVICE
    )
    announced = []
    for seq in range(200):
        harness.advance_isolated(0.1 * TIMING.ttl)
        block = locks.next_claims_to_write(now := harness.loop.time)
        peer = replace(peer, seq=seq, yielded=frozenset(["web"] * (now - began > 3)))
        locks.on_round(DiskRound(block, now, block, peer), now)
        if takeover.check(now, can_serve=True):
            break
        announced.append(now + takeover.estimate_starts(now)["web"])
    assert (min(announced), max(announced)) == pytest.approx((now, now), abs=TIMING.ttl)
    assert takeover.measure_outage(now) == pytest.approx(now - began, abs=TIMING.ttl)


def test_start_after_a_boot_is_announced_from_the_first_moment() -> None:
    harness = TokenHarness({"web": 1}, policy="safe")
    harness.guard.start()
    assert harness.guard.takeover.estimate_starts(harness.loop.time).keys() == {"web"}


def test_standby_is_ready_only_after_it_has_met_a_leader(standby: TokenHarness) -> None:
    assert standby.guard.takeover.ready_groups(standby.loop.time) == ("web",)
    booted = TokenHarness({}, policy="alone-allowed")
    booted.guard.takeover.standbys = {"web": StandbyGroup(5)}
    booted.advance_isolated(1.0)
    assert booted.guard.takeover.ready_groups(booted.loop.time) == ()


def test_operator_override_leaves_no_ownership_token() -> None:
    harness = TokenHarness({}, policy="alone-allowed")
    epoch = harness.guard.start_override("web", 5, "by root")
    harness.guard.plan(Plan("web", epoch, 1, (AddressEntry("eth0", "10.77.0.100", "web-ip"),)))
    harness.advance_isolated(2 * TIMING.ttl)
    assert harness.guard.permit_state("web", epoch) == "permitted"
    assert not harness.guard.persistent_state.tokens


def test_safe_policy_never_takes_over() -> None:
    harness = TokenHarness({})
    harness.guard.takeover.standbys = {"web": StandbyGroup(5)}
    harness.advance(1.0)
    harness.advance_isolated(3 * ISOLATION_SECONDS)
    assert not overrides(harness)


@proves("alone-4")
def test_node_that_has_not_seen_peer_since_boot_takes_only_its_own_groups() -> None:
    """A group is the node's own if it last ran there, as its ownership token shows."""
    harness = TokenHarness({"db": 3}, policy="alone-allowed")
    harness.guard.networks = ()
    harness.guard.takeover.standbys = {"web": StandbyGroup(5), "db": StandbyGroup(4)}
    harness.advance_isolated(2 * ISOLATION_SECONDS)
    assert set(overrides(harness)) == {"db"}


def test_restarted_guard_remembers_peer_contact(standby: TokenHarness, tmp_path: Path) -> None:
    assert standby.guard.persistent_state.up_to_date
    state_file = StateFile(tmp_path)
    state_file.save(standby.guard.persistent_state)
    restarted = TokenHarness({}, state_file.load(), policy="alone-allowed")
    restarted.guard.networks = ()
    restarted.guard.takeover.standbys = {"web": StandbyGroup(5)}
    restarted.advance_isolated(ISOLATION_SECONDS + 1.0)
    assert "web" in overrides(restarted)


@proves("S1b")
def test_takeover_waits_for_peer_overrun_counted_from_guard_start(standby: TokenHarness, tmp_path: Path) -> None:
    """Resources may outlive the peer's lease.

    A restarted guard does not know when it last had contact with the peer.
    """
    standby.guard.takeover.standbys = {"web": StandbyGroup(5, 5 * ISOLATION_SECONDS)}
    standby.advance_isolated(4 * ISOLATION_SECONDS)
    assert not overrides(standby)
    state_file = StateFile(tmp_path)
    state_file.save(standby.guard.persistent_state)
    restarted = TokenHarness({}, state_file.load(), policy="alone-allowed")
    restarted.guard.networks = ()
    restarted.guard.takeover.standbys = {"web": StandbyGroup(5, 5 * ISOLATION_SECONDS)}
    restarted.advance_isolated(4 * ISOLATION_SECONDS)
    assert not overrides(restarted), "it does not know when the other node was last seen"
    restarted.advance_isolated(2 * ISOLATION_SECONDS)
    assert "web" in overrides(restarted)


@proves("S1b")
def test_grants_from_local_leader_count_as_peer_contact(standby: TokenHarness) -> None:
    standby.guard.takeover.standbys = {"web": StandbyGroup(5, 3 * ISOLATION_SECONDS)}
    standby.advance(4 * ISOLATION_SECONDS)
    standby.advance_isolated(2 * ISOLATION_SECONDS)
    assert not overrides(standby)
    standby.advance_isolated(ISOLATION_SECONDS + 1.0)
    assert "web" in overrides(standby)


def test_takeover_skips_peer_overrun_when_group_last_ran_here() -> None:
    harness = TokenHarness({"db": 3}, policy="alone-allowed")
    harness.guard.networks = ()
    harness.guard.takeover.standbys = {"db": StandbyGroup(4, 5 * ISOLATION_SECONDS)}
    harness.advance_isolated(ISOLATION_SECONDS + 1.0)
    assert "db" in overrides(harness)


@proves("alone-6")
@pytest.mark.parametrize("is_local_first", [False, True])
def test_reply_from_remote_store_counts_as_peer_contact(standby: TokenHarness, is_local_first: bool) -> None:
    for _ in range(30):
        standby.advance_isolated(ISOLATION_SECONDS / 10)
        last = standby.sockets.sent[-1]
        hint = encode(LeaderHint("demo", "n1", last.seq, last.nonce, ""), KEY)
        if is_local_first:
            standby.guard.on_datagram(hint)
        standby.guard.on_datagram(hint, remote=True)
    assert not overrides(standby)
    standby.advance_isolated(ISOLATION_SECONDS + 1.0)
    assert "web" in overrides(standby)


def test_reply_from_local_store_does_not_count_as_peer_contact(standby: TokenHarness) -> None:
    for _ in range(15):
        standby.advance_isolated(ISOLATION_SECONDS / 10)
        last = standby.sockets.sent[-1]
        standby.guard.on_datagram(encode(LeaderHint("demo", "n1", last.seq, last.nonce, ""), KEY))
    assert "web" in overrides(standby)


@proves("arbiter-6", "alone-5")
@pytest.mark.parametrize(
    ("fault", "blocked"),
    [
        (InterfaceFault("eth0", FaultLevel.LINK, "eth0 has no carrier"), True),
        (InterfaceFault("eth0", FaultLevel.GATEWAY, "the gateway is not reached"), True),
        (InterfaceFault("eth0", FaultLevel.SILENT, "nobody answers", ("n2",), gateway=True), True),
        (InterfaceFault("eth0", FaultLevel.SILENT, "n2 does not answer", ("n2",)), False),
        (InterfaceFault("eth1", FaultLevel.LINK, "eth1 has no carrier"), False),
    ],
)
def test_takeover_is_blocked_while_node_is_cut_off_from_clients(
    standby: TokenHarness, fault: InterfaceFault, blocked: bool
) -> None:
    standby.guard.networks = (fault,)
    standby.advance_isolated(2 * ISOLATION_SECONDS)
    assert bool(overrides(standby)) is not blocked


def test_takeover_is_blocked_without_agent(standby: TokenHarness) -> None:
    standby.guard.agent_connected = False
    standby.advance_isolated(2 * ISOLATION_SECONDS)
    assert not overrides(standby)


def test_takeover_ended_by_operator_is_not_repeated_until_leader_answers(standby: TokenHarness) -> None:
    standby.advance_isolated(ISOLATION_SECONDS + 1.0)
    epoch = overrides(standby)["web"].epoch
    standby.guard.end_override("web", "by root: not here")
    assert standby.guard.release("web", epoch) == []
    standby.advance_isolated(3 * ISOLATION_SECONDS)
    assert not overrides(standby)
    standby.advance(1.0)
    standby.advance_isolated(ISOLATION_SECONDS + 1.0)
    assert overrides(standby)["web"].epoch > epoch


def test_suspended_node_waits_for_isolation_timeout_before_serving_again(standby: TokenHarness) -> None:
    standby.advance_isolated(ISOLATION_SECONDS + 1.0)
    epoch = overrides(standby)["web"].epoch
    standby.guard.plan(Plan("web", epoch, 1, (AddressEntry("eth0", "10.77.0.100", "web-ip"),)))
    standby.advance_isolated(2 * TIMING.ttl)
    standby.loop.time += 5.0
    standby.advance_isolated(ISOLATION_SECONDS / 2)
    assert not overrides(standby)
    standby.advance_isolated(ISOLATION_SECONDS)
    assert overrides(standby)["web"].epoch > epoch


def test_standby_request_round_trips() -> None:
    request = Standby({"web": StandbyGroup(5, 5.5), "db": StandbyGroup(1)})
    assert parse_request(json.dumps({"id": 1, **request_to_json(request)}).encode()) == (1, request)


def test_override_stored_by_older_version_is_loaded_as_operator_override(tmp_path: Path) -> None:
    state_file = StateFile(tmp_path)
    state_file.save(PersistentState(overrides={"web": StoredOverride(5, 1.0)}))
    text = (tmp_path / "plan.json").read_text()
    (tmp_path / "plan.json").write_text(text.replace('true,false,false,0.0,""]', "true,false]"))
    assert "[5,1.0,true,false]" in (tmp_path / "plan.json").read_text()
    assert state_file.load().overrides == {"web": StoredOverride(5, 1.0)}


def test_override_end_report_has_start_time_and_reason_after_restart(tmp_path: Path) -> None:
    state_file = StateFile(tmp_path)
    state_file.save(PersistentState().with_override("web", StoredOverride(5, 1.0), "policy x: silence", 100.0))
    state = state_file.load()
    state = state.with_override("web", replace(state.overrides["web"], self_renewing=False))
    end_report = state.with_override("web", None, "revoked", 160.0).reports[-1]
    assert (end_report.begun, end_report.time, end_report.since, end_report.cause, end_report.why) == (
        False, 160.0, 100.0, "revoked", "policy x: silence",
    )  # fmt: skip
    state_file.save(state.with_override("web", None, "revoked", 160.0))
    assert state_file.load().reports[-1] == end_report


def test_keepalive_carries_policy_name_except_for_safe(standby: TokenHarness) -> None:
    assert standby.sockets.sent[-1].policy == "alone-allowed"
    assert TokenHarness({}).sockets.sent[-1].policy == ""
