"""Test that events are timestamped by the leader's clock, despite wrong or jumping wall clocks."""

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema import protobuf_time_conversion
from hasys.api.schema.protobuf_time_conversion import EventClock, duration
from hasys.api.server.agent_reports import ReportContext, plan_report_mutations
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

NS_PER_SECOND = 10**9


DEFAULT_RECEIPT = ReportContext("n3")


def stored_event(event: pb.Event, receipt: ReportContext = DEFAULT_RECEIPT) -> pb.Event:
    request = api_pb2.ReportRequest(node="n1", events=[event])
    _, (mutation,) = plan_report_mutations(request, Caller(NODE, "n1"), ClusterStateMachine(), receipt)
    return mutation.record


def test_event_time_is_leader_time_minus_age_and_transit_delay() -> None:
    event = pb.Event(reason="ResourceStarted", cause="a\nb", age=duration(100.0))
    event.time.FromSeconds(1)  # the reporter's clock is decades off
    before = protobuf_time_conversion.event_time().ToNanoseconds()
    recorded = stored_event(event, ReportContext("n3", delay=20.0))
    after = protobuf_time_conversion.event_time().ToNanoseconds()
    assert before <= recorded.time.ToNanoseconds() + 120 * NS_PER_SECOND <= after
    assert (recorded.clock, recorded.HasField("age"), recorded.cause) == ("n3", False, "a\\nb")


def test_event_without_age_keeps_timestamp_of_its_node() -> None:
    """A node reports such an event after a long period without a leader."""
    event = pb.Event(reason="OathSworn", clock="n3")
    event.time.FromSeconds(7)
    assert (stored_event(event).time.ToSeconds(), stored_event(event).clock) == (7, "")


def test_absurd_event_age_is_clamped() -> None:
    for age in (-5.0, 1e11):
        assert stored_event(pb.Event(reason="X", age=duration(age))).time.ToNanoseconds() > 0


def test_timestamps_in_burst_ignore_wall_clock_jumps() -> None:
    clock = {"wall": 1_000 * NS_PER_SECOND, "monotonic": 5 * NS_PER_SECOND}
    event_clock = EventClock(lambda: clock["wall"], lambda: clock["monotonic"])
    times = [event_clock.next_timestamp().ToNanoseconds()]
    for wall, monotonic in ((-3600 * NS_PER_SECOND, 1), (7200 * NS_PER_SECOND, 2), (0, EventClock.IDLE_NS)):
        clock["wall"] += wall
        clock["monotonic"] += monotonic
        times.append(event_clock.next_timestamp().ToNanoseconds())
    assert times[:3] == [1_000 * NS_PER_SECOND, 1_000 * NS_PER_SECOND + 1, 1_000 * NS_PER_SECOND + 3]
    assert times[3] == clock["wall"], "after a quiet minute it is the wall clock's time again"
