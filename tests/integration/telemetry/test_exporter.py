"""Test the real exporters: OTLP to a collector, and a scrape that is read by Prometheus's own parser."""

import subprocess
import sys
import time
from collections.abc import Sequence

import pytest
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from prometheus_client.parser import text_string_to_metric_families

from hasys.node.telemetry.exporter import (
    LATE_SECONDS,
    Exporter,
    create_otlp_reader,
    create_prometheus_reader,
    create_span_exporter,
)
from hasys.node.telemetry.metrics import ALL_METRICS, Metric, MetricType
from hasys.node.telemetry.traces import build_move_spans, trace_id
from tests.proofs import proves
from tests.support.api.failover_events import START_SECONDS, event, failover_timeline
from tests.support.telemetry.collector import running_collector
from tests.support.telemetry.exporter_data import TIMELINE, populate
from tests.support.telemetry.sample_status import sample_status


@proves("I6")
def test_page_has_every_metric_under_its_name() -> None:
    reader, page = create_prometheus_reader()
    exporter = Exporter("demo", "n1", "1", [reader], None)
    populate(exporter)
    families = {family.name: family for family in text_string_to_metric_families(page().decode())}
    exporter.close()
    assert sorted(families) == sorted(metric.name.removesuffix("_total") for metric in ALL_METRICS)
    for metric in ALL_METRICS:
        family = families[metric.name.removesuffix("_total")]
        assert (family.type, family.documentation) == (metric.kind.value, metric.description)
        assert labels_of(family.samples, metric) <= {*metric.labels, "le"}


def labels_of(samples: Sequence[object], metric: Metric) -> set[str]:
    label_sets = [set(sample.labels) for sample in samples]  # type: ignore[attr-defined]
    assert all(set(metric.labels) <= labels for labels in label_sets)
    return set().union(*label_sets)


def test_page_values_match_status() -> None:
    reader, page = create_prometheus_reader()
    exporter = Exporter("demo", "n1", "1", [reader], None)
    populate(exporter)
    samples = {
        (s.name, *sorted(s.labels.values())): s.value
        for family in text_string_to_metric_families(page().decode())
        for s in family.samples
    }
    exporter.close()
    assert samples["hasys_up",] == 1
    assert samples["hasys_group_active", "n1", "web"] == 1
    assert samples["hasys_raft_commits_total", "n2"] == 100
    assert samples["hasys_failover_duration_seconds_count", "failover", "true", "web"] == 1
    assert samples["hasys_failover_duration_seconds_sum", "failover", "true", "web"] == pytest.approx(1.2)
    assert samples["hasys_failover_duration_seconds_bucket", "1.25", "failover", "true", "web"] == 1
    assert samples["hasys_failover_duration_seconds_bucket", "1.0", "failover", "true", "web"] == 0


def test_page_reports_down_without_cluster_status() -> None:
    reader, page = create_prometheus_reader()
    exporter = Exporter("demo", "n1", "1", [reader], None)
    lines = page().decode().splitlines()
    exporter.close()
    assert [line for line in lines if not line.startswith(("#", "hasys_events_total"))] == ["hasys_up 0.0"]
    assert 'hasys_events_total{reason="FailoverStarted",type="Warning"} 0.0' in lines


@pytest.mark.parametrize(
    ("causes", "start", "actor", "age", "count"),
    [
        ((), "FailoverStarted", "controller", 10, 1),
        ((), "FailoverStarted", "controller", LATE_SECONDS + 10, 0),
        (("MonitorFailed",), "MoveStarted", "controller", 10, 1),
        (("MonitorFailed",), "MoveStarted", "kim", 10, 0),
        ((), "MoveStarted", "controller", 10, 0),
    ],
    ids=["lost node", "learned late", "failed monitor", "switchover", "drain"],
)
def test_failovers_are_counted_from_zero(
    causes: tuple[str, ...], start: str, actor: str, age: float, count: int
) -> None:
    reader, page = create_prometheus_reader()
    exporter, at = Exporter("demo", "n1", "1", [reader], None), time.time() - START_SECONDS - age
    exporter.status = sample_status()
    assert b'hasys_failovers_total{group="web"} 0.0' in page()
    before = [event("GroupRunning", at - 100, 1, node="n1"), *(event(c, at - 1, 1, node="n1") for c in causes)]
    exporter.record_move(failover_timeline([*before, event(start, at, actor=actor), event("GroupRunning", at + 1)]))
    assert f'hasys_failovers_total{{group="web"}} {count}.0' in page().decode()
    exporter.close()


@proves("I6")
def test_otlp_exports_same_metrics_and_one_trace() -> None:
    with running_collector() as collector:
        spans = create_span_exporter(collector.endpoint)
        exporter = Exporter("demo", "n1", "1", [create_otlp_reader(collector.endpoint)], spans)
        populate(exporter)
        exporter.flush(10)
        exporter.close()
    exported = collector.latest_metrics()
    assert sorted(exported) == sorted(metric.name for metric in ALL_METRICS)
    assert {m.name for m in ALL_METRICS if m.kind is MetricType.HISTOGRAM} == {
        n for n, m in exported.items() if m.HasField("histogram")
    }
    resource = {a.key: a.value.string_value for a in collector.metrics[-1].resource_metrics[0].resource.attributes}
    assert (resource["service.namespace"], resource["service.instance.id"]) == ("demo", "n1")
    sent = {int.from_bytes(span.span_id, "big"): span for span in collector.spans()}
    expected_spans = {span.id: span for span in build_move_spans(TIMELINE, "demo")}
    assert sent.keys() == expected_spans.keys()
    for span_id, span in sent.items():
        expected = expected_spans[span_id]
        assert int.from_bytes(span.trace_id, "big") == trace_id("demo", "web", 2)
        assert int.from_bytes(span.parent_span_id, "big") == expected.parent
        assert (span.name, span.start_time_unix_nano, span.end_time_unix_nano) == (
            expected.name,
            expected.begin,
            expected.end,
        )


def test_otlp_export_leaves_no_stale_values_on_page() -> None:
    reader, page = create_prometheus_reader()
    with running_collector() as collector:
        exporter = Exporter("demo", "n1", "1", [reader, create_otlp_reader(collector.endpoint)], None)
        for _ in range(3):
            exporter.flush(10)
        populate(exporter)
        text = page().decode()
        exporter.close()
    assert [line for line in text.splitlines() if line.startswith("hasys_up ")] == ["hasys_up 1.0"]
    assert len(collector.metrics) >= 3


def test_unreachable_collector_does_not_stop_exporter(caplog: pytest.LogCaptureFixture) -> None:
    exporter = Exporter("demo", "n1", "1", [create_otlp_reader("http://127.0.0.1:9")], None)
    populate(exporter)
    exporter.flush(0.2)
    exporter.close()
    assert exporter.status is not None


def test_flush_that_times_out_before_collection_does_not_raise() -> None:
    exporter = Exporter("demo", "n1", "1", [create_otlp_reader("http://127.0.0.1:9")], None)
    populate(exporter)
    exporter.flush(1e-9)
    exporter.close()


@pytest.mark.parametrize("module", ["hasys.guard.main", "hasys.store.main", "hasys.reconciler.main", "hasys.cli.main"])
def test_other_processes_do_not_import_telemetry_libraries(module: str) -> None:
    script = f"import sys, {module}; print([m for m in sys.modules if m.startswith(('opentelemetry', 'prometheus'))])"
    result = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert result.stdout == "[]\n"


def test_reconcile_is_exported_as_spans_when_tracing_is_enabled() -> None:
    span_exporter = InMemorySpanExporter()
    exporter = Exporter("demo", "n1", "1", [], span_exporter)
    exporter.record_reconcile([event("ResourceStarted", 5.0, resource="web-app", elapsed=0.5)])
    exporter.flush(10)
    exporter.close()
    assert sorted(span.name for span in span_exporter.get_finished_spans()) == ["reconcile web on n2", "web-app starts"]
