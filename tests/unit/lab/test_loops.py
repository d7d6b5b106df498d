"""Tests for the event loop class that the test suite uses."""

import asyncio

import pytest
from grpc._cython import cygrpc  # type: ignore[attr-defined]

from tests.support.loops import GrpcTolerantLoop


def closed_loop() -> asyncio.AbstractEventLoop:
    """Return a loop that was created and closed in the same way as the loop of any test."""
    loop = asyncio.new_event_loop()
    loop.close()
    return loop


def test_new_event_loop_uses_test_loop_class() -> None:
    assert isinstance(closed_loop(), GrpcTolerantLoop)


def test_grpc_callback_on_closed_loop_is_dropped() -> None:
    """Use the real gRPC function, because its errors would reappear if gRPC renamed it."""
    assert closed_loop().call_soon_threadsafe(cygrpc._handle_callback_wrapper, None, 1).cancelled()


def test_other_callback_on_closed_loop_is_rejected() -> None:
    with pytest.raises(RuntimeError, match="closed"):
        closed_loop().call_soon_threadsafe(print)
