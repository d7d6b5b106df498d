"""Tests that the web UI shows no outdated report as current and no group name that the user may not see."""

import pytest

from hasys.api.client.status_delta_merger import StatusMerger
from hasys.api.schema.prose_fields import set_prose
from hasys.manager.cluster_state import ClusterState, SentRevisions
from hasys.manager.outages.no_quorum_polling import merge_responses
from hasys.manager.outages.tracker import OutageTracker
from hasys.model.coded_messages import encode_codes, msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.support.manager.event_builders import T0, event
from tests.support.manager.statuses import with_majority, without_majority


def _add_objects(cluster_state: ClusterState, *stored: objects.Object) -> None:
    cluster_state.apply_object_changes(api.Change(type=api.WatchResponse.ADDED, object=item) for item in stored)


def test_outage_start_is_time_of_stop_and_not_of_assignment() -> None:
    cluster_state, tracker = ClusterState(), OutageTracker(0.0, T0)
    for second in range(200):
        tracker.observe(with_majority() if second <= 100 else without_majority("n2"), second)
    cluster_state.apply_status(merge_responses(tracker.recent_responses()), tracker.serving_change_times())
    assert cluster_state.groups()[0].since.ToSeconds() == T0 + 100

    failed = objects.Group(metadata=objects.Metadata(name="web"), status=objects.GroupStatus(phase="Failed"))
    failed.status.phase_since.FromSeconds(T0 + 7)
    _add_objects(cluster_state, objects.Object(group=failed))
    cluster_state.apply_status(with_majority(phase="Failed"), {"web": (T0 + 500) * 10**6})  # The manager started later.
    assert cluster_state.groups()[0].since.ToSeconds() == T0 + 7


@pytest.mark.parametrize(("active", "cause"), [("n1", "first start"), ("n2", "")])
def test_cause_of_an_assignment_is_not_shown_for_an_unrecorded_takeover(active: str, cause: str) -> None:
    cluster_state, assignment = ClusterState(), objects.Assignment(node="n1", cause="first start")
    _add_objects(
        cluster_state, objects.Object(group={"metadata": {"name": "web"}, "status": {"assignment": assignment}})
    )
    cluster_state.apply_status(api.StatusResponse(groups=[api.GroupView(name="web", active=active)]), {})
    assert cluster_state.groups()[0].cause == cause


def test_lost_node_has_no_metrics() -> None:
    merger, ready = StatusMerger(), api.StatusResponse(nodes=[api.NodeView(name="n1", state="Ready")])
    ready.figures["n1"].traffic["eth0"].sent = 1
    assert merger.merge(ready).nodes[0].HasField("figures")
    lost = api.StatusResponse(changes=True, nodes=[api.NodeView(name="n1", state="Lost")])
    assert not merger.merge(lost).nodes[0].HasField("figures")


@pytest.mark.parametrize("state", ["Lost", "NotReady"])
def test_old_primary_is_not_shown_as_primary_after_failover(state: str) -> None:
    database = objects.Object()
    database.postgresql.metadata.name, database.postgresql.metadata.group = "pg", "web"
    for node in ("n1", "n2"):
        database.postgresql.status.copies[node].state = "Primary"
    status = with_majority(node="n2")
    status.nodes.add(name="n1", state=state)
    status.groups[0].resources.add(kind="PostgreSQL", name="pg", node="n2")
    cluster_state = ClusterState()
    _add_objects(cluster_state, database)
    cluster_state.apply_status(status)
    assert dict(cluster_state.groups()[0].replication) == {"pg/n1": "Unknown", "pg/n2": "Primary"}


def test_live_update_does_not_name_hidden_group() -> None:
    status = with_majority()
    status.groups.add(name="payroll").resources.add(name="salaries")
    status.nodes[0].message = "salaries of payroll does not stop"
    status.nodes[0].figures.monitors.add(group="payroll")
    cluster_state = ClusterState()
    cluster_state.apply_status(status)
    events = [event(1, "NodeDrained", cause="for payroll"), event(2, "OperationFailed", cause="payroll stays on n1")]
    _add_objects(cluster_state, *(objects.Object(event=item) for item in events))
    update = cluster_state.take_unsent_changes(SentRevisions(), lambda group: group.view.name == "web")
    assert update is not None
    assert [item.reason for item in update.events] == ["NodeDrained"]
    assert "payroll" not in str(update)
    assert "salaries" not in str(update)


def test_node_metrics_list_unmet_requirements_of_visible_groups_only() -> None:
    visible, hidden = (msg("test.missing", "{path} is missing", path=path) for path in ("/srv/www", "/srv/salaries"))
    status = with_majority()
    status.groups.add(name="payroll")
    set_prose(status.nodes[0].figures, unable={"web": visible, "payroll": hidden, "payroll@n1": hidden})
    cluster_state = ClusterState()
    cluster_state.apply_status(status)
    update = cluster_state.take_unsent_changes(SentRevisions(), lambda group: group.view.name == "web")
    assert update is not None
    metrics = update.nodes[0].figures
    assert dict(metrics.unable) == {"web": visible}
    assert metrics.codes == encode_codes(visible)
    assert "payroll" not in str(update)


@pytest.mark.parametrize(("active", "expected"), [("n1", "192.0.2.1"), ("dr1", "198.51.100.1"), ("", "192.0.2.1")])
def test_address_of_another_site_is_not_listed(active: str, expected: str) -> None:
    status = api.StatusResponse(nodes=[api.NodeView(name="n1"), api.NodeView(name="dr1", site="busan")])
    group, cluster_state = status.groups.add(name="web", active=active), ClusterState()
    for node, address in (("n1", "192.0.2.1/24"), ("dr1", "198.51.100.1/24")):
        group.resources.add(kind="VirtualIP", name=node)
        spec = objects.VirtualIPSpec(address=address, nodes=[node])
        virtual_ip = objects.VirtualIP(metadata=objects.Metadata(name=node, group="web"), spec=spec)
        _add_objects(cluster_state, objects.Object(virtual_ip=virtual_ip))
    cluster_state.apply_status(status)
    assert list(cluster_state.groups()[0].addresses) == [expected]


@pytest.mark.parametrize(
    ("spec", "interfaces"),
    [
        (objects.VirtualIPSpec(interface=objects.Interface(name="eth0")), ["eth0"]),
        (objects.VirtualIPSpec(interface=objects.Interface(name="eth0"), nodes=["n2"]), ["n2/eth0"]),
        (objects.VirtualIPSpec(interface=objects.Interface(per_node={"n1": "a", "n2": "b"})), ["n1/a", "n2/b"]),
    ],
)
def test_group_lists_the_interfaces_of_its_virtual_ips(spec: objects.VirtualIPSpec, interfaces: list[str]) -> None:
    address = objects.VirtualIP(metadata=objects.Metadata(name="ip", group="web"), spec=spec)
    status, cluster_state = with_majority(), ClusterState()
    status.groups[0].resources.add(kind="VirtualIP", name="ip")
    _add_objects(cluster_state, objects.Object(virtual_ip=address))
    cluster_state.apply_status(status)
    assert cluster_state.groups()[0].interfaces == interfaces


def test_nodes_of_a_group_come_from_its_spec_only_if_the_status_lacks_them() -> None:
    spec, cluster_state = objects.GroupSpec(nodes=[objects.GroupNode(name="n2")]), ClusterState()
    _add_objects(cluster_state, objects.Object(group=objects.Group(metadata=objects.Metadata(name="web"), spec=spec)))
    for roles, expected in (({"n2": "Active"}, []), ({}, ["n2"])):
        cluster_state.apply_status(api.StatusResponse(groups=[api.GroupView(name="web", nodes=roles)]))
        assert cluster_state.groups()[0].nodes == expected
