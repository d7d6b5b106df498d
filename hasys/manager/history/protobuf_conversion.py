"""Convert moves and availability records to the protobuf messages of the manager's API."""

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.manager.history.availability_calculation import AvailabilityRecord, ServingInterval
from hasys.manager.history.failover_timelines import end_reason, outage_range
from hasys.manager.history.group_history import MoveRecord
from hasys.manager.notifications.manager_event_reasons import GROUP_RECOVERED
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes


def move_to_proto(record: MoveRecord) -> pb.Move:
    timeline = record.timeline
    message = pb.Move(
        cluster=record.cluster, group=timeline.group, epoch=timeline.epoch,
        begin=timestamp_from_micros(timeline.start_ns // 1000), kind=timeline.kind,
        source=timeline.previous, target=timeline.node, cause=timeline.cause, actor=timeline.actor,
        ended=end_reason(timeline), codes=encode_codes(timeline.cause),
        marks=[
            pb.Mark(
                begin=duration_from_micros(round(mark.begin * 1e6)), end=duration_from_micros(round(mark.end * 1e6)),
                node=mark.node, what=mark.label, reason=mark.reason, codes=encode_codes(mark.label),
            )
            for mark in timeline.marks
        ],
    )  # fmt: skip
    downtime = outage_range(timeline)
    if timeline.kind == "outage" and not record.is_ongoing:
        message.ended = GROUP_RECOVERED
    if record.downtime is not None:
        message.outage.CopyFrom(duration_from_micros(record.downtime))
    elif downtime is not None and downtime[1] is not None:
        message.outage.CopyFrom(duration_from_micros(round((downtime[1] - downtime[0]) * 1e6)))
    return message


def availability_to_proto(cluster: str, group: str, record: AvailabilityRecord) -> pb.GroupAvailability:
    return pb.GroupAvailability(
        cluster=cluster, group=group, known=duration_from_micros(record.known_time),
        down=duration_from_micros(record.downtime),
        planned=duration_from_micros(record.planned_downtime), unobserved=duration_from_micros(record.unobserved_time),
        interruptions=map(interruption_to_proto, record.interruptions),
    )  # fmt: skip


def interruption_to_proto(interval: ServingInterval) -> pb.Interruption:
    return pb.Interruption(
        begin=timestamp_from_micros(interval.begin),
        lasted=duration_from_micros(interval.duration),
        cause=interval.cause,
        planned=interval.planned,
        codes=encode_codes(interval.cause),
    )


def timestamp_from_micros(micros: int) -> Timestamp:
    message = Timestamp()
    message.FromMicroseconds(micros)
    return message


def duration_from_micros(micros: int) -> Duration:
    message = Duration()
    message.FromMicroseconds(micros)
    return message
