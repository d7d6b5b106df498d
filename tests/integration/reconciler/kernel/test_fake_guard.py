"""Test the fake guard that the agent's tests use."""

import asyncio
import json
import socket
from pathlib import Path

import pytest

from hasys.guard import protocol
from hasys.guard.protocol import Hello
from tests.support.lab.agent_harness import FakeGuard

pytestmark = pytest.mark.anyio


async def test_agent_killed_with_unread_responses_only_ends_its_connection(tmp_path: Path) -> None:
    guard = FakeGuard()
    ended = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await guard.serve(reader, writer)
        ended.set()

    async with await asyncio.start_unix_server(serve, tmp_path / "guard.sock"):
        with socket.socket(socket.AF_UNIX) as agent:
            agent.connect(str(tmp_path / "guard.sock"))
            agent.sendall(json.dumps({"id": 1, **protocol.request_to_json(Hello(1, "/agent"))}).encode() + b"\n")
            await guard.changed.wait()
        async with asyncio.timeout(10):
            await ended.wait()
