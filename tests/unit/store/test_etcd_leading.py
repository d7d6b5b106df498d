"""When a member takes the key of another: the rules in ``hasys.store.etcd.leading`` that keep an outage short."""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

from hasys.model.timing import PROFILES
from hasys.store.etcd.client import OWING, Etcd
from hasys.store.etcd.leading import Ask, Kind, Leader, Leadership

WAN = PROFILES["wan"]


def follower(*, gone: bool) -> Leadership:
    """Saw n1 write at 0.0, and nothing since."""
    tokens = iter(range(100))
    found = Leadership("n2", WAN, lambda: str(next(tokens)))
    found.gone = lambda name: gone
    found.saw(0.0, 7, Leader(1, "n1", "x"))
    return found


def asked(one: Leadership, since: float, until: float) -> list[tuple[float, Ask]]:
    """What it sends to an etcd that answers nothing."""
    found, now = [], since
    while now < until:
        found += [(now, ask) for ask in one.due(now)]
        now += 0.05
    return found


def test_a_member_that_is_gone_gets_no_turn_after_an_outage_of_etcd() -> None:
    claims = [(at, ask) for at, ask in asked(follower(gone=True), 0.0, 4.0) if ask.kind is Kind.CLAIM]
    assert claims[0][0] == pytest.approx(WAN.election_min, abs=0.1)
    gaps = [later - sooner for (sooner, _), (later, _) in pairwise(claims)]
    assert max(gaps) <= WAN.heartbeat, "whenever etcd is back, a claim is on its way"


def test_a_member_that_is_there_leads_on_after_an_outage_of_etcd() -> None:
    """Nobody takes the key before etcd has answered for as long as its leader needs to write again."""
    one = follower(gone=False)
    assert {ask.kind for _, ask in asked(one, 0.0, 10.0)} == {Kind.LOOK}
    back, now = 10.0, 10.0
    while True:
        for ask in one.due(now):
            if ask.kind is Kind.CLAIM:
                assert now - back >= 2 * WAN.heartbeat
                return
            one.done(now, ask, 7)
        now += 0.05


@pytest.mark.parametrize("cut_off", [True, False])
def test_a_leader_that_writes_is_replaced_only_if_cut_off_and_counts_until_its_last_write(
    cut_off: bool,
) -> None:
    one = follower(gone=True)
    one.cut_off = lambda name: cut_off and name == "n1"
    one.saw(9.0, 30, Leader(1, "n1", "x"))
    claims = [(ask.revision, ask.silent_since) for ask in one.due(9.1) if ask.kind is Kind.CLAIM]
    assert claims == [(30, 9.0)] * cut_off


def test_a_claim_whose_answer_was_lost_still_leads() -> None:
    one = follower(gone=True)
    first, second = [ask for _, ask in asked(one, 0.0, 2.0) if ask.kind is Kind.CLAIM][:2]
    one.saw(2.0, 8, first.leader)  # the watch tells of it first
    one.done(2.1, second, 8)
    assert one.proves(2.1, 8)
    assert one.t_q == first.sent


@pytest.mark.anyio
async def test_a_server_that_owes_an_answer_is_asked_nothing_more() -> None:
    etcd, long_ago = Etcd(["a:1", "b:1", "c:1"]), asyncio.get_running_loop().time() - 2 * OWING
    etcd.asked["b:1"].append(long_ago)
    assert {etcd.next_place() for _ in range(6)} == {"a:1", "c:1"}
    for place in etcd.places:
        etcd.asked[place].append(long_ago)
    assert {etcd.next_place() for _ in range(6)} == {"a:1", "b:1", "c:1"}, "if all do, each has its turn"
