"""Sample data for the metrics exporter."""

from hasys.node.telemetry.exporter import Exporter
from hasys.v1 import objects_pb2 as pb
from tests.support.api.failover_events import failover_timeline, lost_node_events
from tests.support.telemetry.sample_status import sample_status

TIMELINE = failover_timeline(lost_node_events())


def populate(exporter: Exporter) -> None:
    exporter.status = sample_status()
    exporter.certificate_expiry["member"] = 4e9
    exporter.count_event(pb.Event(type="Warning", reason="FailoverStarted"))
    exporter.record_move(TIMELINE)
