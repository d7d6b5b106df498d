"""Tests for commands that open several client sessions."""

import asyncio
import contextlib

import pytest

from hasys.cli import cluster_connection


def test_only_grpc_error_from_earlier_session_is_suppressed(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(cluster_connection, "connect", contextlib.nullcontext)
    closed, message = RuntimeError("Event loop is closed"), "Exception in callback PollerCompletionQueue._handle_events"

    async def report_errors(cluster: object) -> None:
        loop = asyncio.get_running_loop()
        loop.call_exception_handler({"message": message, "exception": closed})
        loop.call_exception_handler({"message": "Exception in callback ours()", "exception": closed})

    cluster_connection.run_with_client(report_errors)
    assert [record.message.splitlines()[0] for record in caplog.records] == ["Exception in callback ours()"]
