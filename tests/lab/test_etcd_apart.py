"""The members ask etcd over a network of its own: one that is cut from the others still reaches etcd."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from tests.lab.etcds import ETCD, MEMBERS, EtcdCluster, EtcdLab
from tests.lab.stage import Act, Stage, lab_or_skip, pause, stage_of

pytestmark = [pytest.mark.lab, pytest.mark.long]

TTL = 5.0
WORST = 9.0
"""Seconds: until the others take the lead, then a lease, then the start."""


@pytest.fixture(scope="module", params=["w", None], ids=["with a witness", "two members"])
def stage(request: pytest.FixtureRequest) -> Iterator[Stage]:
    with lab_or_skip(EtcdLab) as lab:
        yield stage_of(EtcdCluster(lab, networks=[ETCD], witness=request.param))


def cut_off_as_leader(act: Act, name: str, how: str) -> float:
    if how == "silently" and act.stage.cluster.witness is None:
        pytest.skip("of two that hear nothing of each other, nothing tells who is cut off")
    act.stage.make_leader(name)
    struck, machine = time.monotonic(), act.stage.machine(name)
    if how == "silently":
        machine.drop(networks=MEMBERS)
    else:
        machine.cable(plugged=False, networks=MEMBERS)
    return struck


@pytest.mark.parametrize("how", ["silently", "by its cables"])
def test_an_active_that_leads_and_is_cut_off_loses_the_lead_and_the_group(act: Act, how: str) -> None:
    struck = cut_off_as_leader(act, act.active, how)
    act.stage.wait_holder(act.standby, 3 * WORST)
    act.stage.assert_felt_at_most(struck, WORST)


@pytest.mark.parametrize("how", ["silently", "by its cables"])
def test_a_standby_that_leads_and_is_cut_off_loses_the_lead_before_the_lease_of_the_active_ends(
    act: Act, how: str
) -> None:
    term = act.stage.cluster.status()["cluster"]["term"]
    struck = cut_off_as_leader(act, act.standby, how)
    taken = act.stage.cluster.wait(lambda s: s["cluster"]["leader"] not in ("", act.standby), WORST, "another leader")
    pause(2 * TTL)
    act.assert_unmoved(struck)
    assert act.stage.cluster.status()["cluster"]["term"] == taken["cluster"]["term"] > term, "the lead stays there"


def test_an_active_that_leads_and_is_cut_from_etcd_too_loses_the_group(act: Act) -> None:
    act.stage.make_leader(act.active)
    struck = time.monotonic()
    act.stage.machine(act.active).drop()
    act.stage.wait_holder(act.standby, 3 * WORST)
    act.stage.assert_felt_at_most(struck, WORST)


def test_a_member_that_is_cut_off_does_not_take_the_lead(act: Act) -> None:
    act.stage.make_leader(act.active)
    struck, term = time.monotonic(), act.stage.cluster.status()["cluster"]["term"]
    act.stage.machine(act.standby).drop(networks=MEMBERS)
    pause(2 * TTL)
    act.assert_unmoved(struck)
    assert act.stage.cluster.status()["cluster"]["term"] == term
