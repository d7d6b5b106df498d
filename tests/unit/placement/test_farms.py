"""Test which share of a farm's buckets each node gets, and when."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import ClusterView
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.model.monitor_failures import MonitorAction, MonitorFailure
from hasys.model.placement_records import Phase, ResourceState
from hasys.placement import farms
from hasys.placement.bucket_distribution import distribute_buckets
from tests.proofs import proves
from tests.support.messages import has_message
from tests.support.placement.builders import with_changes
from tests.support.placement.decisions import decide
from tests.support.placement.farms import EVEN_SHARES, NODES, NOW, make_instance, make_view


def bucket_counts(view: ClusterView) -> dict[str, int]:
    """Return the number of buckets that each node has after the next reconcile pass."""
    record = decide(view, NOW).groups.get("web")
    shares = record.shares if record is not None else view.groups["web"].record.shares
    assert sum(shares.values()) in (0, ALL_BUCKETS), "each client has one node"
    return {name: buckets.bit_count() for name, buckets in shares.items()}


@proves("E1")
def test_buckets_are_shared_among_serving_nodes_by_weight() -> None:
    assert sorted(bucket_counts(make_view({})).values()) == [85, 85, 86]
    assert bucket_counts(make_view({}, n3=2)) == {"n1": 64, "n2": 64, "n3": 128}
    assert bucket_counts(make_view({}, n3=0)) == {"n1": 128, "n2": 128}


def test_redistribution_event_has_no_duration() -> None:
    (event,) = (event for event in decide(make_view({}), NOW).events if event.reason == "ClientsShared")
    assert event.duration is None, "it is done at once, however long the farm has run"


@proves("E2")
def test_failed_node_loses_its_buckets_immediately_and_others_keep_theirs() -> None:
    after = decide(make_view(EVEN_SHARES, "n2"), NOW).groups["web"].shares
    assert after.keys() == {"n1", "n3"}
    assert all(after[name] & EVEN_SHARES[name] == EVEN_SHARES[name] for name in after)


@pytest.mark.parametrize(("connected", "stops_after"), [(True, 60.0), (False, 3.0)])
def test_draining_node_stops_when_connections_end_or_time_out(connected: bool, stops_after: float) -> None:
    view = make_view(distribute_buckets(EVEN_SHARES, {"n1": 1, "n3": 1}))
    connected_to = frozenset({"web@n2"} if connected else ())
    drained = with_changes(view.nodes["n2"], drained=True, connected_to=connected_to)
    farm = with_changes(view.groups["web"], turned_away={"n2": NOW})
    leaving = replace(view, nodes={**view.nodes, "n2": drained}, groups={**view.groups, "web": farm})
    assert farms.drain_deadline(leaving.groups["web@n2"], leaving) == NOW + stops_after


def test_instance_without_address_serves_once_it_runs_and_stops_without_draining() -> None:
    """The guard reports only the instances that have an address."""
    view = make_view(EVEN_SHARES)
    view = replace(
        view,
        nodes={name: with_changes(node, serving=frozenset()) for name, node in view.nodes.items()},
        groups={name: replace(group, has_address=False) for name, group in view.groups.items()},
    )
    assert farms.is_serving(view.groups["web@n2"], view)
    assert farms.has_drain_time_elapsed(view.groups["web@n2"], view)
    assert not farms.is_serving(replace(make_instance("n2", ResourceState.FAILED), has_address=False), view)


@proves("E2")
def test_returning_node_gets_buckets_after_previous_change_completes() -> None:
    two_nodes = distribute_buckets(EVEN_SHARES, {"n1": 1, "n3": 1})
    view = make_view(two_nodes)
    assert bucket_counts(view)["n2"] == 85
    late = with_changes(view.nodes["n1"], open={"web@n1": EVEN_SHARES["n1"] | EVEN_SHARES["n2"]})
    assert bucket_counts(replace(view, nodes={**view.nodes, "n1": late})).get("n2", 0) == 0


def test_one_node_keeps_serving_when_monitors_fail_on_all_nodes() -> None:
    """A monitor failure never makes a farm serve less than it could."""
    view = make_view(EVEN_SHARES)
    groups = dict(view.groups)
    for name in NODES:
        finding = MonitorFailure("page", name, MonitorAction.FAILOVER, "500", 1, since=0.0)
        groups[f"web@{name}"] = replace(groups[f"web@{name}"], findings=(finding,))
        counts = bucket_counts(replace(view, groups=dict(groups)))
        assert (counts.get(name, 0) == 0) is (name != "n3")


def test_node_with_flapping_monitor_gets_buckets_back_with_growing_backoff() -> None:
    """Otherwise a third of the clients would move back and forth with the monitor."""
    failures = (MonitorFailure("page", "n2", MonitorAction.FAILOVER, "500", 1),)
    now, instance, waits = NOW, make_instance("n2"), []
    for _ in range(12):
        instance = replace(instance, findings=failures).with_change_times(instance, now, 0)
        instance = replace(instance, findings=()).with_change_times(instance, now := now + 2, 0)
        view = replace(make_view(EVEN_SHARES), now=now)
        waits.append(max(0.0, farms.flap_hold_down_end(instance, view) - now))
        now += 3
    assert waits == [0, 5, 10, 20, 40, 80, 160, 300, 300, 300, 300, 300]
    view = replace(make_view(EVEN_SHARES), now=now, groups={**make_view(EVEN_SHARES).groups, "web@n2": instance})
    nodes = {name: with_changes(node, last_heard=now, confirmed=now) for name, node in view.nodes.items()}
    view = replace(view, nodes=nodes)
    assert bucket_counts(view) == {"n1": 128, "n3": 128}
    assert has_message(farms.explain_no_clients(instance, view), "placement.instance_flapping")
    assert decide(view, now).next_check is not None
    assert farms.flap_hold_down_end(instance, replace(view, now=now + farms.FLAP_WINDOW_SECONDS)) < now, (
        "in the end it is forgotten"
    )


@pytest.mark.parametrize("state", [ResourceState.STARTING, ResourceState.FAILED])
def test_change_degrades_farm_only_when_it_fails(state: ResourceState) -> None:
    view = make_view(distribute_buckets(EVEN_SHARES, {"n1": 1, "n3": 1}))
    starting = make_instance("n2", state)
    starting = replace(starting, record=replace(starting.record, phase=Phase.DEGRADED))
    changing = replace(view, groups={**view.groups, "web@n2": starting}, changing_instances=frozenset({"web@n2"}))
    record = decide(changing, NOW).groups.get("web")
    phase = record.phase if record is not None else Phase.RUNNING
    assert phase is (Phase.DEGRADED if state is ResourceState.FAILED else Phase.RUNNING)


@pytest.mark.parametrize("monitors_fail", [False, True])
def test_buckets_leave_node_whose_processes_are_about_to_restart(monitors_fail: bool) -> None:
    """This also holds when monitors fail on the other nodes, because the restart would otherwise wait forever."""
    view = make_view(EVEN_SHARES)
    findings = (MonitorFailure("page", name, MonitorAction.FAILOVER, "500", 1, since=0.0) for name in NODES)
    failing = {
        f"web@{finding.node}": replace(view.groups[f"web@{finding.node}"], findings=(finding,)) for finding in findings
    }
    groups = {**view.groups, **(failing if monitors_fail else {})}
    assert bucket_counts(replace(view, groups=groups, changing_instances=frozenset({"web@n1"}))) == {
        "n2": 128,
        "n3": 128,
    }


@pytest.mark.parametrize(("before", "after"), [(Phase.STARTING, Phase.RUNNING), (Phase.DEGRADED, Phase.DEGRADED)])
def test_starting_farm_is_running_from_its_first_node_unless_degraded(before: Phase, after: Phase) -> None:
    view = make_view(EVEN_SHARES)
    groups = dict(view.groups)
    groups["web"] = replace(groups["web"], record=replace(groups["web"].record, phase=before))
    for name in ("n2", "n3"):
        starting = make_instance(name, ResourceState.STARTING)
        groups[f"web@{name}"] = replace(starting, record=replace(starting.record, phase=Phase.STARTING))
    record = decide(replace(view, groups=groups), NOW).groups.get("web")
    assert (record.phase if record is not None else before) is after


@pytest.mark.parametrize("lost", NODES)
def test_new_leader_leaves_buckets_with_node_it_has_not_seen_yet(lost: str) -> None:
    view = make_view(EVEN_SHARES)
    unseen = with_changes(view.nodes[lost], last_heard=None, confirmed=None, boot_id="", serving=frozenset())
    early = replace(view, nodes={**view.nodes, lost: unseen}, leader_since=NOW, silent_since=NOW)
    assert bucket_counts(early)[lost] == EVEN_SHARES[lost].bit_count()
