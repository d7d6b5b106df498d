"""Test that the limit on TLS read buffers takes effect, because it depends on an undocumented attribute of asyncio."""

import asyncio
import ssl
from asyncio.sslproto import SSLProtocol

from hasys.store.log.connections import TLS_READ_BYTES, limit_tls_read_buffers


def test_connection_allocates_no_more_than_the_limit() -> None:
    async def buffer_size() -> int:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        protocol = SSLProtocol(asyncio.get_running_loop(), asyncio.Protocol(), context, None, server_hostname="n1")
        size = len(protocol.get_buffer(-1))
        protocol.connection_lost(None)
        return size

    limit_tls_read_buffers()
    assert asyncio.run(buffer_size()) == TLS_READ_BYTES
