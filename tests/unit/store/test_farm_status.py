"""Test the status of a farm."""

from dataclasses import replace

from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.store.leader import farm_status
from hasys.v1 import api_pb2 as api
from tests.support.placement.farms import EVEN_SHARES, make_view


def instance_view(node: str, state: str = "Running") -> api.GroupView:
    """Return the status of the farm instance on ``node``."""
    status = api.GroupView(name=f"web@{node}", phase="Running" if state == "Running" else "Failed")
    status.resources.add(kind="Application", name="nginx", node=node, state=state)
    status.monitors.add(name="page", state="Ok")
    return status


def farm_view() -> api.GroupView:
    farm = api.GroupView(name="web", active="n1")
    farm.resources.add(kind="Application", name="nginx", node="n1", state="Unknown")
    return farm


def test_each_instance_shows_its_client_share_or_a_reason() -> None:
    shares = {"n1": EVEN_SHARES["n1"], "n3": ALL_BUCKETS & ~EVEN_SHARES["n1"]}
    cluster_view, farm = make_view(shares, "n2"), farm_view()
    farm_status.add_instance_statuses(
        farm,
        cluster_view.groups["web"],
        cluster_view,
        {"n1": instance_view("n1"), "n2": instance_view("n2", "Failed"), "n3": instance_view("n3")},
    )
    assert [(s.node, s.percent, s.relay) for s in farm.seats] == [
        ("n1", 34, True),
        ("n2", 0, False),
        ("n3", 66, False),
    ]
    assert [s.why for s in farm.seats] == ["", "nginx is Failed", ""]


def test_resource_is_running_if_it_runs_anywhere_and_failed_nodes_are_named() -> None:
    cluster_view, farm = make_view(EVEN_SHARES, "n2"), farm_view()
    farm_status.add_instance_statuses(
        farm, cluster_view.groups["web"], cluster_view, {"n1": instance_view("n1"), "n2": instance_view("n2", "Failed")}
    )
    (resource,) = farm.resources
    assert (resource.node, resource.state, resource.message) == ("", "Running", "n2: Failed")
    assert [(m.name, m.node) for m in farm.monitors] == [("page", "n1"), ("page", "n2")]


def test_new_node_without_instance_group_is_listed_as_stopped() -> None:
    cluster_view, farm = make_view(EVEN_SHARES), farm_view()
    groups = {name: group for name, group in cluster_view.groups.items() if name != "web@n3"}
    farm_status.add_instance_statuses(
        farm, cluster_view.groups["web"], replace(cluster_view, groups=groups), {"n1": instance_view("n1")}
    )
    assert [s.phase for s in farm.seats] == ["Running", "Stopped", "Stopped"]
