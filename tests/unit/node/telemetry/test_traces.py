"""Test the trace of a failover: every exporter derives the same IDs, and spans lie within their parents."""

from hasys.api.schema.failover_timeline import build_timelines
from hasys.node.telemetry.traces import build_move_spans, build_reconcile_spans, span_id, trace_id
from tests.support.api.failover_events import event, failover_timeline, lost_node_events


def test_trace_id_depends_only_on_cluster_group_and_epoch() -> None:
    assert trace_id("demo", "web", 2) == trace_id("demo", "web", 2)
    others = {trace_id(*key) for key in (("demo", "web", 3), ("demo", "db", 2), ("prod", "web", 2))}
    assert len(others | {trace_id("demo", "web", 2)}) == 4
    assert 0 < trace_id("demo", "web", 2) < 2**128
    assert 0 < span_id(1, "x") < 2**64


def test_two_exporters_build_same_trace() -> None:
    assert build_move_spans(failover_timeline(lost_node_events()), "demo") == build_move_spans(
        failover_timeline(lost_node_events()[::-1]), "demo"
    )


def test_spans_are_failover_phases_nested_within_their_parents() -> None:
    spans = build_move_spans(failover_timeline(lost_node_events()), "demo")
    by_id = {span.id: span for span in spans}
    assert len(by_id) == len(spans)
    assert {span.trace for span in spans} == {trace_id("demo", "web", 2)}
    assert [(span.name, by_id[span.parent].name if span.parent else "") for span in spans] == [
        ("failover web", ""),
        ("detect", "failover web"),
        ("wait for the lease", "failover web"),
        ("reconcile on n2", "failover web"),
        ("web-ip starts", "reconcile on n2"),
    ]
    for span in spans:
        parent = by_id.get(span.parent, span)
        assert parent.begin <= span.begin <= span.end <= parent.end
    (cause,) = [item.cause for item in lost_node_events() if item.reason == "GroupGranted"]
    assert f"granted: {cause}" in [text for text, _ in spans[0].events]


def test_span_events_of_move_have_fixed_names() -> None:
    events = [
        event("GroupAssigned", 10.0),
        event("ResourceAdopted", 10.1, resource="web-ip"),
        event("ResourceStarted", 10.2, resource="web-data"),
        event("ResourceFailed", 10.3, resource="web-app", cause="exit status 1"),
        event("GroupFailed", 10.4),
    ]
    (timeline,) = build_timelines(events)
    assert [name for name, _ in build_move_spans(timeline, "demo")[0].events][1:] == [
        "web-ip is found running",
        "web-data starts",
        "web-app fails: exit status 1",
        "failed",
    ]


def test_reconcile_without_move_is_own_trace_with_cause_and_start_spans() -> None:
    steps = [
        event("ResourceRestarted", 90.0, resource="web-app", cause="exit status 1"),
        event("ResourceStarted", 91.0, resource="web-app", elapsed=0.8),
    ]
    root, start = build_reconcile_spans(steps, "demo")
    assert (root.name, root.parent, root.failed) == ("reconcile web on n2", 0, False)
    assert root.attributes["hasys.cause"] == "exit status 1"
    assert root.events == (("web-app is restarted: exit status 1", root.begin),)
    assert (start.name, start.parent, start.trace) == ("web-app starts", root.id, root.trace)
    assert (start.end - start.begin, root.end) == (800_000_000, start.end)
    assert root.trace not in (trace_id("demo", "web", 2), build_reconcile_spans(steps[1:], "demo")[0].trace)
    assert build_reconcile_spans(steps, "demo") == [root, start]


def test_failed_reconcile_is_marked_as_failed() -> None:
    (root,) = build_reconcile_spans([event("ResourceFailed", 5.0, resource="web-app", cause="exit status 1")], "demo")
    assert root.failed
    assert root.begin == root.end
