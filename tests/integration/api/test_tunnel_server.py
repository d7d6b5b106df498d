"""Test the socket of the API tunnel's private server."""

import asyncio
import secrets
import stat
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import grpc
import pytest

from hasys.api.server import tunnel_server
from tests.support import waiting

pytestmark = pytest.mark.anyio


def _list_modes(directory: Path) -> list[int]:
    return [stat.S_IMODE(path.stat().st_mode) for path in directory.iterdir()]


async def test_socket_is_private_and_works_below_a_long_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def identify(request: bytes, context: Any) -> bytes:
        return tunnel.auth_context(context)["x509_subject"][0]

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await tunnel._serve((reader, writer), {"x509_subject": (b"n2",)})

    monkeypatch.setattr(tunnel_server, "TlsIdentity", Mock())
    run_dir, name = tmp_path / ("x" * 120), secrets.token_hex(16)
    handler = grpc.method_handlers_generic_handler("test", {"Identify": grpc.unary_unary_rpc_method_handler(identify)})
    tunnel = tunnel_server.TunnelServer(Mock(run_dir=run_dir), Mock(), lambda: grpc.aio.server(handlers=[handler]))
    async with await asyncio.start_unix_server(serve, f"\0{name}"):
        try:
            async with grpc.aio.insecure_channel(f"unix-abstract:{name}") as channel:
                assert await channel.unary_unary("/test/Identify")(b"", timeout=waiting.LIMIT_SECONDS) == b"n2"
            assert _list_modes(run_dir) == [0o700]
        finally:
            await tunnel.close(0)
    assert _list_modes(run_dir) == []
