"""Test when a member claims the leader key: the rules in ``hasys.store.etcd.election`` that keep outages short."""

import asyncio
from itertools import pairwise

import pytest

from hasys.model.timing import PROFILES
from hasys.store.etcd.client import SLOW_SERVER_SECONDS, EtcdClient
from hasys.store.etcd.election import Election, ElectionTxn, LeaderRecord, TxnKind

WAN = PROFILES["wan"]


def follower(*, leader_unreachable: bool) -> Election:
    """Return the election state of n2, which saw n1 write the key at time 0 and nothing since."""
    tokens = iter(range(100))
    election = Election("n2", WAN, lambda: str(next(tokens)))
    election.is_unreachable = lambda name: leader_unreachable
    election.on_leader_key(0.0, 7, LeaderRecord(1, "n1", "x"))
    return election


def sent_txns(election: Election, since: float, until: float) -> list[tuple[float, ElectionTxn]]:
    """Return the transactions that ``election`` sends to an etcd that never responds, each with its time."""
    sent, now = [], since
    while now < until:
        sent += [(now, txn) for txn in election.due_txns(now)]
        now += 0.05
    return sent


def test_unreachable_leader_gets_no_grace_period_after_etcd_outage() -> None:
    claims = [
        (sent_at, txn)
        for sent_at, txn in sent_txns(follower(leader_unreachable=True), 0.0, 4.0)
        if txn.kind is TxnKind.CLAIM
    ]
    assert claims[0][0] == pytest.approx(WAN.election_min, abs=0.1)
    gaps = [later - sooner for (sooner, _), (later, _) in pairwise(claims)]
    assert max(gaps) <= WAN.heartbeat, "whenever etcd is back, a claim is on its way"


def test_reachable_leader_keeps_key_after_etcd_outage() -> None:
    """No member claims the key until etcd has been back for long enough that the leader could write again."""
    election = follower(leader_unreachable=False)
    assert {txn.kind for _, txn in sent_txns(election, 0.0, 10.0)} == {TxnKind.POLL}
    recovered_at, now = 10.0, 10.0
    while True:
        for txn in election.due_txns(now):
            if txn.kind is TxnKind.CLAIM:
                assert now - recovered_at >= 2 * WAN.heartbeat
                return
            election.on_success(now, txn, 7)
        now += 0.05


@pytest.mark.parametrize("partitioned", [True, False])
def test_live_leader_is_replaced_only_if_partitioned_counting_from_last_write(
    partitioned: bool,
) -> None:
    election = follower(leader_unreachable=True)
    election.is_partitioned = lambda name: partitioned and name == "n1"
    election.on_leader_key(9.0, 30, LeaderRecord(1, "n1", "x"))
    claims = [(txn.revision, txn.silent_since) for txn in election.due_txns(9.1) if txn.kind is TxnKind.CLAIM]
    assert claims == [(30, 9.0)] * partitioned


def test_claim_succeeds_when_its_response_is_lost() -> None:
    election = follower(leader_unreachable=True)
    first, second = [txn for _, txn in sent_txns(election, 0.0, 2.0) if txn.kind is TxnKind.CLAIM][:2]
    election.on_leader_key(2.0, 8, first.leader)  # the watch reports the claim first
    election.on_success(2.1, second, 8)
    assert election.has_proof(2.1, 8)
    assert election.t_q == first.sent_at


@pytest.mark.anyio
async def test_endpoint_with_overdue_response_is_skipped() -> None:
    etcd, long_ago = EtcdClient(["a:1", "b:1", "c:1"]), asyncio.get_running_loop().time() - 2 * SLOW_SERVER_SECONDS
    etcd.in_flight["b:1"].append(long_ago)
    assert {etcd.next_endpoint() for _ in range(6)} == {"a:1", "c:1"}
    for endpoint in etcd.endpoints:
        etcd.in_flight[endpoint].append(long_ago)
    assert {etcd.next_endpoint() for _ in range(6)} == {"a:1", "b:1", "c:1"}, "if all do, each has its turn"
