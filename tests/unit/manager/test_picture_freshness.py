"""The page shows no outdated report as current, and no name of a group that its user may not see."""

from __future__ import annotations

import pytest

from hasys.api.client.statuses import Whole
from hasys.manager.outages.probe import merge_answers
from hasys.manager.outages.tracker import OutageTracker
from hasys.manager.picture import Picture, Told
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.unit.manager.statuses import with_majority, without_majority
from tests.unit.manager.told import T0, event


def _learn(picture: Picture, *stored: objects.Object) -> None:
    picture.learn(api.Change(type=api.WatchResponse.ADDED, object=one) for one in stored)


def test_a_group_runs_nowhere_since_it_stopped_and_not_since_it_was_assigned() -> None:
    picture, tracker = Picture(), OutageTracker(0.0, T0)
    for second in range(200):
        tracker.see(with_majority() if second <= 100 else without_majority("n2"), second)
    picture.see(merge_answers(tracker.answers()), tracker.changed_at())
    assert picture.groups()[0].since.ToSeconds() == T0 + 100

    failed = objects.Group(metadata=objects.Metadata(name="web"), status=objects.GroupStatus(phase="Failed"))
    failed.status.phase_since.FromSeconds(T0 + 7)
    _learn(picture, objects.Object(group=failed))
    picture.see(with_majority(phase="Failed"), {"web": (T0 + 500) * 10**6})  # the manager started later
    assert picture.groups()[0].since.ToSeconds() == T0 + 7


def test_a_lost_node_has_no_figures() -> None:
    whole, ready = Whole(), api.StatusResponse(nodes=[api.NodeView(name="n1", state="Ready")])
    ready.figures["n1"].traffic["eth0"].sent = 1
    assert whole.merge(ready).nodes[0].HasField("figures")
    lost = api.StatusResponse(changes=True, nodes=[api.NodeView(name="n1", state="Lost")])
    assert not whole.merge(lost).nodes[0].HasField("figures")


@pytest.mark.parametrize("state", ["Lost", "NotReady"])
def test_the_old_primary_is_not_shown_as_primary_after_a_failover(state: str) -> None:
    database = objects.Object()
    database.postgresql.metadata.name, database.postgresql.metadata.group = "pg", "web"
    for node in ("n1", "n2"):
        database.postgresql.status.copies[node].state = "Primary"
    status = with_majority(node="n2")
    status.nodes.add(name="n1", state=state)
    status.groups[0].resources.add(kind="PostgreSQL", name="pg", node="n2")
    picture = Picture()
    _learn(picture, database)
    picture.see(status)
    assert dict(picture.groups()[0].replication) == {"pg/n1": "Unknown", "pg/n2": "Primary"}


def test_the_live_view_does_not_name_a_hidden_group() -> None:
    status = with_majority()
    status.groups.add(name="payroll").resources.add(name="salaries")
    status.nodes[0].message = "salaries of payroll does not stop"
    status.nodes[0].figures.monitors.add(group="payroll")
    picture = Picture()
    picture.see(status)
    events = [event(1, "NodeDrained", cause="for payroll"), event(2, "OperationFailed", cause="payroll stays on n1")]
    _learn(picture, *(objects.Object(event=one) for one in events))
    news = picture.news(Told(), lambda group: group.view.name == "web")
    assert news is not None
    assert [one.reason for one in news.events] == ["NodeDrained"]
    assert "payroll" not in str(news)
    assert "salaries" not in str(news)
