"""Test how the timeline of a failover is built from recorded events."""

from hasys.v1 import objects_pb2 as pb
from tests.support.api.failover_events import START_SECONDS, event, failover_timeline, lost_node_events
from tests.support.messages import english


def test_failover_lasts_from_last_keepalive_to_group_running() -> None:
    timeline = failover_timeline(lost_node_events())
    assert (timeline.kind, timeline.previous, timeline.node, timeline.actor) == ("failover", "n1", "n2", "controller")
    assert (timeline.start_ns, round(timeline.decided, 6)) == (START_SECONDS * 10**9, 0.7)
    assert (round(timeline.ended_at or 0, 6), timeline.succeeded, timeline.clocks) == (1.2, True, ("n3",))


def test_each_phase_has_its_time_and_observing_node() -> None:
    marks = [
        (round(m.begin, 6), round(m.duration, 6), m.node, m.label) for m in failover_timeline(lost_node_events()).marks
    ]
    assert marks == [
        (0.0, 0.7, "n3", "detected: n1 is lost: no keep-alive"),
        (0.7, 0.0, "n3", "decided: failover from n1 to n2"),
        (1.0, 0.0, "n3", "granted: the lease of n1 is over"),
        (1.01, 0.0, "n2", "permitted"),
        (1.01, 0.05, "n2", english("failover_timeline.resource_started", name="web-ip")),
        (1.2, 0.0, "n3", "running"),
        (1.3, 0.0, "n2", english("failover_timeline.first_response", name="web-http")),
        (9.0, 0.0, "n1", "fenced"),
    ]


def test_timeline_is_independent_of_event_order() -> None:
    assert failover_timeline(lost_node_events()[::-1]) == failover_timeline(lost_node_events())


def test_timeline_lists_clocks_of_all_leaders_involved() -> None:
    assert set(failover_timeline(lost_node_events(clock="n2")).clocks) == {"n3", "n2"}


def test_switchover_starts_at_decision_and_shows_resource_stop() -> None:
    timeline = failover_timeline(
        [
            event("GroupAssigned", -100, 1, node="n1"),
            event("MoveStarted", 0, cause="switchover by admin", actor="admin"),
            event("ResourceStopped", 0.3, 1, node="n1", resource="web-ip", elapsed=0.2, actor="agent/n1"),
            event("GroupGranted", 0.31, cause="n1 released it"),
        ]
    )
    marks = [(round(m.begin, 6), m.label) for m in timeline.marks]
    assert marks == [
        (0.0, "decided: move from n1 to n2: switchover by admin"),
        (0.1, english("failover_timeline.resource_stopped", name="web-ip")),
        (0.31, "granted: n1 released it"),
    ]
    assert timeline.ended_at is None


def test_timeline_starts_at_resource_failure_that_caused_move() -> None:
    timeline = failover_timeline(
        [
            event("GroupRunning", -100, 1, node="n1"),
            event("MonitorFailed", -50, 1, node="n1", resource="disk", cause="full", actor="agent/n1"),
            event("ResourceFailed", -0.2, 1, node="n1", resource="app", cause="exit status 1", actor="agent/n1"),
            event("MoveStarted", 0, cause="app failed on n1"),
            event("GroupFailed", 1, cause="app failed on n2"),
        ]
    )
    assert [m.label for m in timeline.marks] == [
        english("failover_timeline.resource_failed", name="app") + ": exit status 1",
        "decided: move from n1 to n2: app failed on n1",
        "failed: app failed on n2",
    ]
    assert round(timeline.decided, 6) == 0.2
    assert timeline.ended_at is not None
    assert not timeline.succeeded


def test_events_of_other_groups_and_nodes_are_ignored() -> None:
    other = event("ResourceStarted", 1.0, resource="x")
    other.regarding.group = "db"
    node = pb.Event(reason="NodeLost", node="n1", regarding=pb.Key(kind="Node", name="web"))
    assert failover_timeline([*lost_node_events(), other, node]) == failover_timeline(lost_node_events())
