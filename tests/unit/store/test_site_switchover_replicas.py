"""Test that a site switchover starts a group only on a complete replica, and a recovery on the site's best one."""

from dataclasses import replace

import pytest

from hasys.model.placement_records import Phase
from hasys.store.sites.switchover import build_destination_writes, destinations_at, list_blockers
from tests.proofs import proves
from tests.support.messages import english, has_message
from tests.support.placement.decisions import decide
from tests.support.store.two_sites import NOW, TwoSites

pytestmark = proves("A25")


def start_node(sites: TwoSites) -> str:
    return decide(sites.view(), NOW).groups.get("db", sites.record).assignment.node


def blockers(sites: TwoSites, site: str, *, prepared: bool = False) -> list[str]:
    return list(list_blockers(site, sites.view(), groups_run=True, prepared=prepared))


def prepare(sites: TwoSites, site: str) -> None:
    assert sites.apply(*build_destination_writes(sites.machine, site, sites.view())).done


def after_disaster() -> TwoSites:
    """dr1 has taken over. n2 is in sync again, and the preferred n1 still has the database from before."""
    sites = TwoSites("n1", "n2", "dr1", active="dr1", primary_site="busan")
    sites.add_database("n2", n1="Broken", n2="InStep")
    return sites


def test_move_to_original_site_prefers_complete_replica_to_preferred_node() -> None:
    sites = after_disaster()
    assert destinations_at("", sites.view()) == {"db": "n2"}
    sites.stop()
    sites.take_over("n1", planned=True)
    assert start_node(sites) == "n2"
    assert sites.record.copies["pg"].given_up == 0


def test_group_stopped_by_operator_keeps_its_complete_replicas() -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_database("n2", dr1="Following")
    sites.add_directory("n1", "n2", dr1=20)
    sites.stop(for_move=False)
    sites.take_over("dr1", planned=True)
    assert [name for name in ("n1", "n2", "dr1") if not sites.record.outdated_reason(name)] == ["n1", "n2"]
    assert set(sites.record.directories.members) == {"n1", "n2"}
    assert start_node(sites) == ""


def test_group_without_node_at_new_site_restarts_on_its_last_node() -> None:
    sites = TwoSites("n1", "n2", active="n2")
    sites.add_database("n1")
    sites.stop()
    sites.take_over("dr1", planned=True)
    assert start_node(sites) == "n2"


def test_paused_running_group_starts_at_new_site_and_stays_paused() -> None:
    sites = TwoSites("n1", "dr1")
    sites.change(paused=True)
    sites.stop()
    sites.take_over("dr1", planned=True)
    record = decide(sites.view(), NOW).groups["db"]
    assert (record.assignment.node, record.paused, record.destination) == ("dr1", True, "")


def test_streaming_replica_blocks_move_until_it_is_synchronous_standby() -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_database("n2", dr1="Following")
    assert blockers(sites, "busan", prepared=True) == []
    prepare(sites, "busan")
    assert sites.record.destination == "dr1"
    assert blockers(sites, "busan") == [
        "db: dr1: pg: " + english("placement.only_replicas_in_sync", primary="n1", standby="n2")
    ]
    sites.change(copies={"pg": replace(sites.record.copies["pg"], partner="dr1")})
    assert blockers(sites, "busan") == []
    assert build_destination_writes(sites.machine, "busan", sites.view()) == []
    assert build_destination_writes(sites.machine, "busan", sites.view(at=NOW + 10)) != []


@pytest.mark.parametrize("state", ["Broken", "Copying", "Starting"])
def test_database_replica_that_does_not_stream_cannot_be_prepared(state: str) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_database("n2", dr1=state)
    assert blockers(sites, "busan", prepared=True) != []
    assert build_destination_writes(sites.machine, "busan", sites.view()) == []


def test_last_directory_batch_goes_to_live_node_when_preferred_one_is_lost() -> None:
    sites = TwoSites("n1", "n2", "dr1", active="dr1", primary_site="busan")
    sites.add_directory("dr1", n2=20)
    sites.lost.add("n1")
    assert blockers(sites, "") != [], "without a destination the writer would send it to n1"
    prepare(sites, "")
    assert (sites.record.destination, blockers(sites, "")) == ("n2", [])


def test_directory_replica_that_missed_last_batch_blocks_move() -> None:
    """The primary's last report still shows the replica as following."""
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_directory("n1", "n2", dr1=20)
    sites.stop()
    assert list(list_blockers("busan", sites.view(), groups_run=False)) == [
        "db: dr1: " + english("placement.directories_in_sync_only_on", names="n1, n2")
    ]


def test_blocked_group_does_not_block_move_that_lets_its_node_rejoin() -> None:
    """After ``hasys cluster site yield``, dr1 is lost until the first site has done a switchover to itself."""
    sites = TwoSites("n1", "n2", "dr1", active="dr1")
    sites.add_directory("dr1", n1=20, n2=20)
    sites.lost.add("dr1")
    assert blockers(sites, "", prepared=True) == blockers(sites, "") == []
    sites.stop()
    assert list(list_blockers("", sites.view(), groups_run=False)) == []
    sites.take_over("n1", planned=True)
    assert set(sites.record.directories.members) == {"dr1"}
    assert start_node(sites) == ""
    sites.lost.clear()
    assert start_node(sites) == "dr1"


def test_directory_replica_with_large_lag_blocks_move_before_stop() -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_directory("n1", "n2", dr1=600)
    assert has_message(blockers(sites, "busan", prepared=True)[0], "placement.directory_replica_lagging")


@pytest.mark.parametrize(
    ("sync_standby", "states", "without", "expected"),
    [
        pytest.param("n2", ("Following", "Following"), (), "dr2", id="the local replica before the preferred node"),
        pytest.param("dr1", ("InStep", "Following"), (), "dr1", id="a complete replica before the local one"),
        pytest.param("n2", ("Following", "Broken"), (), "dr1", id="a streaming replica before a broken one"),
        pytest.param("n2", ("Following", "Following"), ("db",), "dr1", id="another node if the local one has no data"),
        pytest.param("n2", ("Copying", "Following"), ("db",), "", id="no node if none has a usable replica"),
    ],
)
def test_site_recovery_chooses_best_replica(
    sync_standby: str, states: tuple[str, str], without: tuple[str, ...], expected: str
) -> None:
    sites = TwoSites("n1", "n2", "dr1", "dr2")
    sites.add_database(sync_standby, dr1=states[0], dr2=states[1])
    sites.lost |= {"n1", "n2"}
    sites.take_over("dr2", planned=False, without=without)
    record = decide(sites.view(), NOW).groups["db"]
    assert (record.assignment.node, record.phase is Phase.BLOCKED) == (expected, not expected)
