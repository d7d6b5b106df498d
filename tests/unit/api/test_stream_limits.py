"""Test the limits on open streams, in total and per caller."""

from contextlib import ExitStack

import pytest

from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.schema.errors import TooLarge
from hasys.api.server.grpc_server import MAX_CONCURRENT_CALLS
from hasys.api.server.stream_limits import MAX_AGENT_STREAMS, MAX_STREAMS, MAX_STREAMS_PER_CALLER, StreamLimiter
from hasys.config import MAX_MEMBERS
from tests.proofs import proves
from tests.support.messages import pattern


@proves("bounds")
def test_streams_are_limited_per_caller() -> None:
    streams = StreamLimiter(total=10, per_caller=3)
    with ExitStack() as stack:
        for _ in range(3):
            stack.enter_context(streams.hold_stream_slot(Caller("admin", "alice")))
        with pytest.raises(TooLarge, match=pattern("api.too_many_caller_watches", actor="alice", count=3)):
            stack.enter_context(streams.hold_stream_slot(Caller("admin", "alice")))
        stack.enter_context(streams.hold_stream_slot(Caller("node", "alice")))  # a different caller with the same name


@proves("bounds")
def test_total_streams_are_limited_and_closing_one_frees_its_slot() -> None:
    streams = StreamLimiter(total=4, per_caller=3)
    with ExitStack() as others:
        for name in ("a", "b", "c"):
            others.enter_context(streams.hold_stream_slot(Caller("node", name)))
        with (
            streams.hold_stream_slot(Caller("admin", "alice")),
            pytest.raises(TooLarge, match=pattern("api.too_many_watches", count=4)),
        ):
            others.enter_context(streams.hold_stream_slot(Caller("node", "d")))
        others.enter_context(streams.hold_stream_slot(Caller("node", "d")))
    assert not streams._open, "nothing is kept of callers that left"


def test_stream_limits_leave_capacity_for_other_calls() -> None:
    assert MAX_STREAMS_PER_CALLER < MAX_STREAMS < MAX_STREAMS + MAX_AGENT_STREAMS < MAX_CONCURRENT_CALLS
    assert MAX_AGENT_STREAMS > 2 * MAX_MEMBERS
