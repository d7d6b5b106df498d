"""A site move starts a group only on a complete replica, and a recovery on the best one that the site has."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hasys.model.records import Phase
from hasys.store.handover import destinations_at, preparation, waits_for
from tests.proofs import proves
from tests.unit.placement.decided import decide
from tests.unit.store.two_sites import NOW, TwoSites

pytestmark = proves("A25")


def starts_on(sites: TwoSites) -> str:
    return decide(sites.view(), NOW).groups.get("db", sites.record).assignment.node


def obstacles(sites: TwoSites, site: str, *, prepared: bool = False) -> list[str]:
    return list(waits_for(site, sites.view(), groups_run=True, prepared=prepared))


def prepare(sites: TwoSites, site: str) -> None:
    assert sites.apply(*preparation(sites.machine, site, sites.view())).done


def after_a_disaster() -> TwoSites:
    """dr1 has taken over. n2 is in sync again, and the preferred n1 still has the database from before."""
    sites = TwoSites("n1", "n2", "dr1", active="dr1", home="busan")
    sites.postgresql("n2", n1="Broken", n2="InStep")
    return sites


def test_moving_home_starts_on_the_complete_replica_and_not_on_the_preferred_node() -> None:
    sites = after_a_disaster()
    assert destinations_at("", sites.view()) == {"db": "n2"}
    sites.stop()
    sites.take_over("n1", planned=True)
    assert starts_on(sites) == "n2"
    assert sites.record.copies["pg"].given_up == 0


def test_moving_home_is_refused_while_an_earlier_version_would_choose_by_priority() -> None:
    view = replace(after_a_disaster().view(), prepares_moves=False)
    assert list(waits_for("", view, groups_run=True, prepared=True)) == [
        "db: n1: pg: only the copy on dr1 and n2 has everything"
    ]


def test_a_group_that_an_operator_stopped_keeps_its_complete_replicas() -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.postgresql("n2", dr1="Following")
    sites.directory("n1", "n2", dr1=20)
    sites.stop(for_the_move=False)
    sites.take_over("dr1", planned=True)
    assert [name for name in ("n1", "n2", "dr1") if not sites.record.outdated(name)] == ["n1", "n2"]
    assert set(sites.record.directories.members) == {"n1", "n2"}
    assert starts_on(sites) == ""


def test_a_group_without_a_node_at_the_new_site_starts_again_where_it_was() -> None:
    sites = TwoSites("n1", "n2", active="n2")
    sites.postgresql("n1")
    sites.stop()
    sites.take_over("dr1", planned=True)
    assert starts_on(sites) == "n2"


def test_a_paused_group_that_was_running_starts_at_the_new_site_and_stays_paused() -> None:
    sites = TwoSites("n1", "dr1")
    sites.change(paused=True)
    sites.stop()
    sites.take_over("dr1", planned=True)
    record = decide(sites.view(), NOW).groups["db"]
    assert (record.assignment.node, record.paused, record.destination) == ("dr1", True, "")


def test_a_streaming_database_replica_is_an_obstacle_until_it_is_the_synchronous_standby() -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.postgresql("n2", dr1="Following")
    assert obstacles(sites, "busan", prepared=True) == []
    prepare(sites, "busan")
    assert sites.record.destination == "dr1"
    assert obstacles(sites, "busan") == ["db: dr1: pg: only the copy on n1 and n2 has everything"]
    sites.change(copies={"pg": replace(sites.record.copies["pg"], partner="dr1")})
    assert obstacles(sites, "busan") == []
    assert preparation(sites.machine, "busan", sites.view()) == []
    assert preparation(sites.machine, "busan", sites.view(at=NOW + 10)) != []


@pytest.mark.parametrize("state", ["Broken", "Copying", "Starting"])
def test_a_database_replica_that_does_not_stream_cannot_be_prepared(state: str) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.postgresql("n2", dr1=state)
    assert obstacles(sites, "busan", prepared=True) != []
    assert preparation(sites.machine, "busan", sites.view()) == []


def test_the_last_batch_of_a_directory_goes_to_a_live_node_when_the_preferred_one_is_lost() -> None:
    sites = TwoSites("n1", "n2", "dr1", active="dr1", home="busan")
    sites.directory("dr1", n2=20)
    sites.lost.add("n1")
    assert obstacles(sites, "") != [], "without a destination the writer would send it to n1"
    prepare(sites, "")
    assert (sites.record.destination, obstacles(sites, "")) == ("n2", [])


def test_a_directory_replica_that_missed_the_last_batch_prevents_the_move() -> None:
    """The writer's last report still says that the replica follows."""
    sites = TwoSites("n1", "n2", "dr1")
    sites.directory("n1", "n2", dr1=20)
    sites.stop()
    assert list(waits_for("busan", sites.view(), groups_run=False)) == [
        "db: dr1: only the copy of its directories on n1 and n2 has everything"
    ]


def test_a_blocked_group_does_not_prevent_the_move_by_which_its_node_rejoins() -> None:
    """After `hasys site yield`, dr1 is lost until the first site has moved to itself."""
    sites = TwoSites("n1", "n2", "dr1", active="dr1")
    sites.directory("dr1", n1=20, n2=20)
    sites.lost.add("dr1")
    assert obstacles(sites, "", prepared=True) == obstacles(sites, "") == []
    sites.stop()
    assert list(waits_for("", sites.view(), groups_run=False)) == []
    sites.take_over("n1", planned=True)
    assert set(sites.record.directories.members) == {"dr1"}
    assert starts_on(sites) == ""
    sites.lost.clear()
    assert starts_on(sites) == "dr1"


def test_a_directory_replica_that_lags_far_behind_prevents_the_stop() -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.directory("n1", "n2", dr1=600)
    assert "lags too far behind" in obstacles(sites, "busan", prepared=True)[0]


@pytest.mark.parametrize(
    ("partner", "states", "without", "expected"),
    [
        pytest.param("n2", ("Following", "Following"), (), "dr2", id="the local replica before the preferred node"),
        pytest.param("dr1", ("InStep", "Following"), (), "dr1", id="a complete replica before the local one"),
        pytest.param("n2", ("Following", "Broken"), (), "dr1", id="a streaming replica before a broken one"),
        pytest.param("n2", ("Following", "Following"), ("db",), "dr1", id="another node if the local one has no data"),
        pytest.param("n2", ("Copying", "Following"), ("db",), "", id="no node if none has a usable replica"),
    ],
)
def test_recovery_on_dr2_chooses(
    partner: str, states: tuple[str, str], without: tuple[str, ...], expected: str
) -> None:
    sites = TwoSites("n1", "n2", "dr1", "dr2")
    sites.postgresql(partner, dr1=states[0], dr2=states[1])
    sites.lost |= {"n1", "n2"}
    sites.take_over("dr2", planned=False, without=without)
    record = decide(sites.view(), NOW).groups["db"]
    assert (record.assignment.node, record.phase is Phase.BLOCKED) == (expected, not expected)
