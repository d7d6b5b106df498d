"""Test that a leader commits an event once, although the agent repeats its report after a lost reply."""

import pytest

from hasys.api.server.agent_reports import _list_new_events
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb


@pytest.mark.parametrize(
    ("age", "later_events"), [({"nanos": 100_000_000}, 50), ({"seconds": 90}, 2_000), (None, 2_000)]
)
def test_repeated_event_is_left_out(age, later_events) -> None:
    ids = ["committed", *[""] * later_events]
    stored = [pb.Object(event={"id": id, "metadata": {"name": f"e{n}"}}) for n, id in enumerate(ids, start=1)]
    machine = ClusterStateMachine()
    machine.restore(1, store_pb2.Snapshot(objects=stored).SerializeToString())
    request = api_pb2.ReportRequest(events=[{"id": id, "age": age} for id in ("committed", "new", "")])
    assert [event.id for event in _list_new_events(request, machine)] == ["new", ""]
