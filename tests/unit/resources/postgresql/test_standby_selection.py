"""Tests for the choice of standbys in each replication mode, and for the rules that make a change of them safe."""

from itertools import combinations, product

import pytest

from hasys.model.database_replica_record import StandbySet
from hasys.resources.postgresql.interfaces import Peer
from hasys.resources.postgresql.replication_decisions import StandbyInfo
from hasys.resources.postgresql.standby_observer import REJOIN_SECONDS, StandbyObserver
from hasys.resources.postgresql.standby_selection import Mode, Observation, Policy, quorum_of, select_standbys
from hasys.resources.postgresql.synchronous_standby_names import PrimarySnapshot

NODES = ("n2", "n3", "n4", "n5")
SUBSETS = [names for size in range(1, 5) for names in combinations(NODES, size)]
SETS = [StandbySet(names, count) for names in SUBSETS for count in range(1, len(names) + 1)]
SYNCHRONOUS, QUORUM, ASYNCHRONOUS = (Policy(mode, allow_remote=False) for mode in Mode)
NONE, N2, N3, BOTH = StandbySet(), quorum_of(["n2"]), quorum_of(["n3"]), quorum_of(["n2", "n3"])
PEERS = (Peer("n2", ""), Peer("n3", ""), Peer("dr1", "", is_remote=True))


def select(current, policy, healthy=("n2", "n3", "dr1"), peers=PEERS, **seen):
    return select_standbys(current, policy, Observation(peers, healthy, healthy, healthy, **seen)).standbys


def is_always_found(enforced: StandbySet, recorded: StandbySet) -> bool:
    """Return whether every failover under ``recorded`` finds every commit that ``enforced`` can acknowledge."""
    holders = combinations(enforced.names, enforced.acknowledgements)
    return all(set(a) & set(b) for a, b in product(holders, combinations(recorded.names, recorded.read_quorum)))


def test_one_set_implies_another_exactly_if_no_failover_can_miss_a_commit():
    for enforced, recorded in product(SETS, SETS):
        assert enforced.implies(recorded) == is_always_found(enforced, recorded), (enforced, recorded)


@pytest.mark.parametrize(("standbys", "written", "read"), [(1, 1, 1), (2, 1, 2), (3, 2, 2), (4, 2, 3)])
def test_quorum_is_a_majority_of_the_servers(standbys, written, read):
    quorum = quorum_of(NODES[:standbys])
    assert (quorum.acknowledgements, quorum.read_quorum) == (written, read)


@pytest.mark.parametrize("current", [NONE, N2, BOTH, StandbySet(("n3",))])
@pytest.mark.parametrize(
    ("policy", "expected"), [(SYNCHRONOUS, N2), (QUORUM, BOTH), (ASYNCHRONOUS, StandbySet(("n2", "n3")))]
)
def test_every_state_leads_to_the_set_of_the_mode(current, policy, expected):
    assert select(current, policy) == expected


@pytest.mark.parametrize("policy", [SYNCHRONOUS, QUORUM, ASYNCHRONOUS])
def test_destination_becomes_the_only_synchronous_standby_even_at_a_remote_site(policy):
    peers = (*PEERS[:2], Peer("dr1", "", is_remote=True, is_destination=True))
    chosen = select(select(NONE, policy), policy, peers=peers)
    assert chosen == select(chosen, policy, peers=peers) == quorum_of(["dr1"])
    assert "dr1" not in select(chosen, policy).names


@pytest.mark.parametrize("mode", [Mode.SYNCHRONOUS, Mode.QUORUM])
def test_remote_replica_replaces_a_stalled_standby_only_if_allowed(mode):
    assert select(N2, Policy(mode, allow_remote=False), ("dr1",), stalled=["n2"]) == NONE
    remote = select(N2, Policy(mode), ("dr1",), stalled=["n2"])
    assert remote == quorum_of(["dr1"])
    assert select(remote, Policy(mode), ("n3", "dr1")) == N3


def test_quorum_shrinks_to_the_reachable_members_but_not_to_none():
    assert select(BOTH, QUORUM, ("n3",)) == N3
    assert select(BOTH, QUORUM, peers=(Peer("n2", ""), Peer("n3", "", is_lost=True)), healthy=("n2", "n3")) == N2
    assert select(BOTH, QUORUM, ()) == BOTH
    assert select(BOTH, QUORUM, (), stalled=["n2", "n3"]) == NONE
    assert select(BOTH, Policy(Mode.QUORUM, allow_alone=False), (), stalled=["n2", "n3"]) == BOTH


def test_asynchronous_standbys_lose_the_right_to_take_over_when_the_mode_becomes_synchronous():
    assert select(StandbySet(("n2",)), SYNCHRONOUS, may_retry=False) == NONE


def snapshot(position, **flushed):
    standbys = tuple(StandbyInfo(name, True, 0, value) for name, value in flushed.items())
    return PrimarySnapshot("", False, True, position, frozenset(), (), standbys, False)


@pytest.mark.parametrize("connected", [{"n2": 100}, {}], ids=["stuck", "disconnected"])
def test_asynchronous_standby_is_dropped_when_its_oldest_missing_wal_reaches_the_maximum_lag(connected):
    observer = StandbyObserver()
    observer.observe(snapshot(100, n2=100), PEERS, ASYNCHRONOUS, 0, 0)
    within = [
        second
        for second in range(1, 60)
        if "n2"
        in observer.observe(snapshot(100 + (second >= 30), **connected), PEERS, ASYNCHRONOUS, 0, second).within_lag
    ]
    assert within == list(range(1, 40))


def test_asynchronous_standby_joins_only_above_the_floor_and_after_a_delay():
    observer = StandbyObserver()
    assert not observer.observe(snapshot(100, n2=100), PEERS, ASYNCHRONOUS, 101, 0).joinable
    observer.record_drop("n2", 0)
    assert not observer.observe(snapshot(101, n2=101), PEERS, ASYNCHRONOUS, 101, 1).joinable
    assert observer.observe(snapshot(101, n2=101), PEERS, ASYNCHRONOUS, 101, REJOIN_SECONDS).joinable == {"n2"}


def test_member_of_a_quorum_may_reconnect_but_not_stay_disconnected():
    observer = StandbyObserver()
    observer.observe(snapshot(100, n2=100), PEERS, QUORUM, 0, 0)
    observer.observe(snapshot(100, n2=100), PEERS, QUORUM, 0, 10)
    assert observer.observe(snapshot(100), PEERS, QUORUM, 0, 10.5).within_lag == {"n2"}
    assert not observer.observe(snapshot(100), PEERS, QUORUM, 0, 11).within_lag
