"""Measure the minimum cost of a write for any user-space program that keeps two replicas.

    python -m bench.write_overhead [--size 131072] [--rounds 30]

Requires root. A write to a plain directory copies the data into memory once. This benchmark isolates two of the steps
that replication to another node adds. In the first, FUSE passes the data to a server that discards it. In the second,
TLS encrypts and decrypts the data within one process, without a network. The ratio is an upper bound on the throughput
of any such program, relative to the plain directory.
"""

import argparse
import os
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from bench.directories import sequential_write_rate
from bench.failover import describe_host, format_table
from hasys.directories.fuse import mount
from hasys.directories.worker.tls_socket import TLS_RECORD_BYTES
from hasys.util.tls import tls_context
from tests.support.certs import issue, make_ca

SERVER_SCRIPT = """
import os, sys
from hasys.directories.fuse import mount
from hasys.directories.fuse.connection import FuseConnection
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.fuse.protocol import (
    NEGATIVE_ENTRY, ROOT_NODE, WRITE_IN, WRITE_OUT, Op, encode_attr_reply, encode_entry_reply
)
path, loop = sys.argv[1], EventLoop()
directory, file = os.stat(path), os.stat(sys.argv[2])
kernel = FuseConnection(mount.mount(path, os.open(path, os.O_RDONLY), "floor"), loop.stop)
size = lambda body: WRITE_OUT.pack(WRITE_IN.unpack_from(body)[2], 0)
kernel.handlers = {
    Op.GETATTR: lambda unique, node, *_: kernel.reply(
        unique, encode_attr_reply(directory if node == ROOT_NODE else file)
    ),
    Op.LOOKUP: lambda unique, *_: kernel.reply(unique, NEGATIVE_ENTRY),
    Op.UNLINK: lambda unique, *_: kernel.reply(unique),
    Op.MKNOD: lambda unique, *_: kernel.reply(unique, encode_entry_reply(2, file)),
    Op.WRITE: lambda unique, node, body, *_: kernel.reply(unique, size(body)),
}
loop.watch(kernel.fd, kernel.ready)
print("mounted", flush=True)
loop.run()
"""
WRITES_PER_ROUND = 200


class TlsPair:
    """Both ends of a TLS connection between two nodes, connected in memory."""

    def __init__(self, directory: Path) -> None:
        ca, to_server, to_client = make_ca(), ssl.MemoryBIO(), ssl.MemoryBIO()
        identities = [issue(ca, directory / name, name) for name in ("n1", "n2")]
        client_context, server_context = (
            tls_context(f.ca, f.certificate, f.key, server=f is identities[1]) for f in identities
        )
        self._client, self._server = (
            client_context.wrap_bio(to_client, to_server),
            server_context.wrap_bio(to_server, to_client, server_side=True),
        )
        for end in (self._client, self._server) * 2:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue

    def time_transfer(self, size: int) -> float:
        """Return the mean seconds needed to encrypt and decrypt ``size`` bytes."""
        data, buffer = memoryview(os.urandom(size)), bytearray(TLS_RECORD_BYTES)
        start = time.perf_counter()
        for _ in range(WRITES_PER_ROUND):
            for offset in range(0, size, TLS_RECORD_BYTES):
                self._client.write(data[offset : offset + TLS_RECORD_BYTES])
                self._server.read(TLS_RECORD_BYTES, buffer)
        return (time.perf_counter() - start) / WRITES_PER_ROUND


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--size", type=int, default=128 << 10)
    parser.add_argument("--rounds", type=int, default=30)
    args = parser.parse_args(arguments)
    rounds = []
    with tempfile.TemporaryDirectory() as root:
        plain, served = Path(root, "plain"), Path(root, "served")
        plain.mkdir()
        served.mkdir()
        server = subprocess.Popen([sys.executable, "-c", SERVER_SCRIPT, served, __file__], stdout=subprocess.PIPE)
        assert server.stdout is not None
        try:
            assert server.stdout.readline(), "it did not start"
            tls = TlsPair(Path(root))
            for _ in range(args.rounds):
                times = [
                    args.size / sequential_write_rate(str(directory), args.size, WRITES_PER_ROUND * args.size)
                    for directory in (plain, served)
                ]
                rounds.append((*times, tls.time_transfer(args.size)))
        finally:
            for path in mount.mount_points(str(served)):
                mount.force_unmount(path)
            server.wait(10)
    names = ("plain directory", "FUSE, nothing kept", "TLS, no network")
    rows = [
        (name, f"{median(samples) * 1e6:.0f}") for name, samples in zip(names, zip(*rounds, strict=True), strict=True)
    ]
    print(describe_host())
    print(format_table((f"{args.size >> 10} KiB", "µs"), rows))
    serial_ratio = median(baseline / (fuse + crypto) for baseline, fuse, crypto in rounds)
    parallel_ratio = median(baseline / max(fuse, crypto) for baseline, fuse, crypto in rounds)
    print(f"of the plain directory: {serial_ratio:.2f}; if both could be done at the same time, {parallel_ratio:.2f}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
