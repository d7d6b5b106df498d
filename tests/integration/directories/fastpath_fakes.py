"""Fakes for the tests of the native fast path."""

import random
import socket
import struct
from types import SimpleNamespace

from hasys.model.in_sync_set import ReplicaMetadata
from tests.sim.directories.metadata import MetadataDirectory


class FakeTls:
    """A stand-in for TLS that produces records without encrypting them. It is also one end of a connection."""

    def __init__(self) -> None:
        self.local, self.remote = socket.socketpair()
        self.unsent_bytes, self.unsent = 0, b""
        self._in, self._out = b"", b""
        self.tls = SimpleNamespace(write=self._encrypt, read=self._decrypt)
        self.incoming = SimpleNamespace(write=self._feed, read=lambda: b"")
        self.outgoing = SimpleNamespace(read=self._drain)
        self.lock = SimpleNamespace(acquire=lambda: True, release=lambda: None)

    def fileno(self) -> int:
        return self.local.fileno()

    def keep(self, rest: bytes) -> None:
        self.unsent += rest

    def close(self) -> None:
        self.local.close()
        self.remote.close()

    def _encrypt(self, data: memoryview) -> None:
        for offset in range(0, len(data), 16384):
            self._out += tls_record(data[offset : offset + 16384])

    def _drain(self) -> bytes:
        out, self._out = self._out, b""
        return out

    def _feed(self, data: memoryview) -> None:
        self._in += data

    def _decrypt(self, max_bytes: int, buffer: memoryview) -> int:
        (size,) = struct.unpack_from(">H", self._in, 3)
        assert size <= max_bytes
        buffer[:size] = self._in[5 : 5 + size]
        self._in = self._in[5 + size :]
        return int(size)


def tls_record(data: bytes | memoryview) -> bytes:
    return b"\x17\x03\x03" + struct.pack(">H", len(data)) + data


def make_metadata_dir() -> MetadataDirectory:
    directory = MetadataDirectory(random.Random(1))
    directory.apply("notes", ReplicaMetadata("shop"))
    return directory
