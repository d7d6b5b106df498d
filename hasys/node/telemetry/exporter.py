"""Convert the cluster's status and events to OpenTelemetry. This is the only module that uses its SDK.

Reading the status puts load on the leader, so it is read only on demand: for a scrape, and once per OTLP interval.
Events are watched continuously, which costs nothing while nothing happens.
"""

import logging
import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from opentelemetry import trace
from opentelemetry.metrics import CallbackOptions, Observation
from opentelemetry.sdk import metrics as sdk
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import MetricReader, PeriodicExportingMetricReader
from opentelemetry.sdk.metrics.view import ExplicitBucketHistogramAggregation, View
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter
from opentelemetry.sdk.trace.id_generator import IdGenerator

from hasys.api.schema.failover_timeline import Timeline
from hasys.api.schema.protobuf_time_conversion import now
from hasys.model.event_catalog import CATALOG
from hasys.node.telemetry.metrics import (
    ALL_METRICS,
    CERTIFICATES,
    DETECTIONS,
    EVENTS,
    FAILOVER_COUNT,
    FAILOVERS,
    UP,
    Metric,
    MetricType,
)
from hasys.node.telemetry.traces import Span, build_move_spans, build_reconcile_spans
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger("hasys.telemetry")

HISTOGRAM_BUCKETS = (0.05, 0.1, 0.2, 0.3, 0.5, 0.75, 1.0, 1.25, 1.5, 2.0, 3.0, 5.0, 10.0, 30.0, 60.0, 300.0)
"""The upper bounds of the histogram buckets in seconds."""
LATE_SECONDS = 300.0
"""A member that was cut off learns of a failover when it is back. Counting it then would raise the alert again."""
MAX_SERIES = 100_000
"""Maximum number of series per metric. It is enough for 256 groups on 100 nodes."""
CARDINALITY_LIMITS: dict[type[Any], int] = dict.fromkeys(
    (sdk.ObservableGauge, sdk.ObservableCounter, sdk.Counter, sdk.Histogram), MAX_SERIES
)


def create_otlp_reader(endpoint: str) -> MetricReader:
    """Return an OTLP metric reader that exports only when it is flushed."""
    from opentelemetry.exporter.otlp.proto.grpc.metric_exporter import OTLPMetricExporter

    exporter = OTLPMetricExporter(endpoint=endpoint)
    return PeriodicExportingMetricReader(exporter, export_interval_millis=math.inf)


def create_span_exporter(endpoint: str) -> SpanExporter:
    from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter

    return OTLPSpanExporter(endpoint=endpoint)


def create_prometheus_reader() -> tuple[MetricReader, Callable[[], bytes]]:
    """Return a Prometheus metric reader, and a function that renders the page that Prometheus scrapes."""
    from opentelemetry.exporter.prometheus import PrometheusMetricReader
    from prometheus_client import CollectorRegistry, generate_latest

    registry = CollectorRegistry()
    reader = PrometheusMetricReader(
        disable_target_info=True, scope_info_enabled=False, registry=registry, cardinality_limits=CARDINALITY_LIMITS
    )
    return reader, lambda: generate_latest(registry)


class Exporter:
    """Owns the instruments for all metrics, and the tracer. The next collection reads its values from ``status``."""

    def __init__(
        self, cluster: str, node: str, version: str, readers: Iterable[MetricReader], spans: SpanExporter | None
    ) -> None:
        self.status: api.StatusResponse | None = None
        self.certificate_expiry: dict[str, float] = {}
        """The Unix time at which each of the node's certificates expires."""
        self._cluster, self._node = cluster, node
        self._failovers: Counter[str] = Counter()
        resource = Resource.create({
            "service.name": "hasys", "service.namespace": cluster, "service.instance.id": node,
            "service.version": version,
        })  # fmt: skip
        views = [View(instrument_name="*_seconds", instrument_type=sdk.Histogram,
                      aggregation=ExplicitBucketHistogramAggregation(HISTOGRAM_BUCKETS))]  # fmt: skip
        all_readers = list(readers)
        self._push_readers = [reader for reader in all_readers if isinstance(reader, PeriodicExportingMetricReader)]
        self._meter_provider = MeterProvider(all_readers, resource=resource, views=views, shutdown_on_exit=False)
        meter = self._meter_provider.get_meter("hasys", version)
        self._event_instruments: dict[str, Any] = {}
        for metric in ALL_METRICS:
            if metric.kind is MetricType.HISTOGRAM:
                self._event_instruments[metric.name] = meter.create_histogram(
                    metric.name, metric.unit, metric.description
                )
            elif metric is EVENTS:
                self._event_instruments[metric.name] = meter.create_counter(metric.name, "", metric.description)
                for name, reason in CATALOG.items():  # Prometheus sees no increase in the first sample of a series.
                    self._event_instruments[metric.name].add(0, {"type": str(reason.severity), "reason": name})
            else:
                create = meter.create_observable_gauge
                if metric.kind is MetricType.COUNTER:
                    create = meter.create_observable_counter  # type: ignore[assignment]  # same signature
                create(metric.name, [self._make_observer(metric)], metric.unit, metric.description)
        self._ids = _PresetIdGenerator()
        self._tracer_provider = TracerProvider(resource=resource, id_generator=self._ids, shutdown_on_exit=False)
        self._tracer = self._tracer_provider.get_tracer("hasys", version)
        self._exports_spans = spans is not None
        if spans is not None:
            self._tracer_provider.add_span_processor(BatchSpanProcessor(spans))

    def _make_observer(self, metric: Metric) -> Callable[[CallbackOptions], Iterable[Observation]]:
        def observe(_: CallbackOptions) -> Iterable[Observation]:
            status = self.status
            if metric is UP:
                return [Observation(float(status is not None))]
            if metric is CERTIFICATES:
                expiry = list(self.certificate_expiry.items())  # An OTLP export runs in another thread.
                return [Observation(end, {"node": self._node, "certificate": name}) for name, end in expiry]
            if status is None:
                return []
            if metric.read is None:
                assert metric is FAILOVER_COUNT
                return [Observation(self._failovers[group.name], {"group": group.name}) for group in status.groups]
            return [Observation(value, dict(zip(metric.labels, labels, strict=True)))
                    for labels, value in metric.read(status)]  # fmt: skip

        return observe

    # ------------------------------------------------------------ events
    def count_event(self, event: pb.Event) -> None:
        """Count an event that the cluster has recorded."""
        self._event_instruments[EVENTS.name].add(1, {"type": event.type, "reason": event.reason})

    def record_move(self, timeline: Timeline) -> None:
        """Record the metrics and the trace of a group's completed move."""
        attributes = {"group": timeline.group, "what": timeline.kind}
        if timeline.ended_at is not None:
            age = (now().ToNanoseconds() - timeline.start_ns) / 1e9 - timeline.ended_at
            if _is_failover(timeline) and age < LATE_SECONDS:
                self._failovers[timeline.group] += 1
            self._event_instruments[FAILOVERS.name].record(
                timeline.ended_at, {**attributes, "served": str(timeline.succeeded).lower()}
            )
        self._event_instruments[DETECTIONS.name].record(timeline.decided, attributes)
        for span in build_move_spans(timeline, self._cluster) if self._exports_spans else ():
            self._export_span(span)

    def record_reconcile(self, steps: Sequence[pb.Event]) -> None:
        """Record the trace of the steps that a node performed for a group that did not move."""
        for span in build_reconcile_spans(steps, self._cluster) if self._exports_spans else ():
            self._export_span(span)

    def _export_span(self, span: Span) -> None:
        self._ids.next_ids = span.trace, span.id
        context = trace.set_span_in_context(trace.INVALID_SPAN)
        if span.parent:
            parent = trace.SpanContext(span.trace, span.parent, False, trace.TraceFlags(trace.TraceFlags.SAMPLED))
            context = trace.set_span_in_context(trace.NonRecordingSpan(parent))
        sdk_span = self._tracer.start_span(span.name, context, attributes=span.attributes, start_time=span.begin)
        for text, timestamp in span.events:
            sdk_span.add_event(text, timestamp=timestamp)
        if span.failed:
            sdk_span.set_status(trace.StatusCode.ERROR)
        sdk_span.end(span.end)

    # ------------------------------------------------------------ lifecycle
    def flush(self, timeout: float) -> None:
        """Export the pending data. This blocks; a collector that does not respond only causes a log message.

        Only the push readers are flushed. The Prometheus reader would keep every collection until the next scrape and
        then show all of them.
        """
        for reader in self._push_readers:
            with _log_export_errors():
                reader.force_flush(round(timeout * 1000))
        self._tracer_provider.force_flush(round(timeout * 1000))

    def close(self) -> None:
        """Export the remaining data and shut down. This blocks; data that cannot be sent only causes a log message."""
        with _log_export_errors():
            self._meter_provider.shutdown(2_000)
        self._tracer_provider.shutdown()


def _is_failover(timeline: Timeline) -> bool:
    """After the failure of a resource or monitor, the group leaves gracefully, which the events call a move."""
    failures = (mark for mark in timeline.marks if mark.reason in ("ResourceFailed", "MonitorFailed"))
    has_failed = any(mark.end <= timeline.decided for mark in failures)
    return timeline.kind == "failover" or (has_failed and (timeline.kind, timeline.actor) == ("move", "controller"))


@contextmanager
def _log_export_errors() -> Iterator[None]:
    """Log and suppress export errors. The SDK raises a plain ``Exception`` when a reader times out."""
    try:
        yield
    except Exception as e:
        log.warning("telemetry export incomplete: %s", " ".join(str(e).split()))


class _PresetIdGenerator(IdGenerator):
    """Makes OpenTelemetry use the trace and span IDs that hasys derived for the span that is being created."""

    next_ids: tuple[int, int] = (1, 1)

    def generate_trace_id(self) -> int:
        return self.next_ids[0]

    def generate_span_id(self) -> int:
        return self.next_ids[1]
