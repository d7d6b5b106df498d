"""Measure load balancer overhead: direct connections compared with connections through IPVS in a guest.

    python -m bench.load_balancer [--rounds 5] [--json FILE]

Requires root, QEMU and the packages of ``make vm-test``. Both paths are measured in the same run.

With direct routing, only the traffic that clients send passes through the guest. The client and the server are network
namespaces on this machine. The ratio is the median over all rounds, and the absolute values are the best of any round.
Without KVM the guest is emulated, which makes its instructions about ten times slower.
"""

import argparse
import json
import socket
import socketserver
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median

from bench.failover import describe_host, format_table
from tests.e2e.vm.director import PORT, DirectorEnv, RealServer
from tests.e2e.vm.guests import NET, SLOW_TIMEOUT, VIP, missing_prerequisite

SERVER_ADDRESS = f"{NET}.11"
UPLOAD_BYTES = 32 << 20


class SinkHandler(socketserver.StreamRequestHandler):
    """A request handler that reads the number of bytes given in the first line and then acknowledges them."""

    def handle(self) -> None:
        with suppress(OSError, ValueError):
            remaining = int(self.rfile.readline())
            while remaining:
                remaining -= len(self.rfile.read(min(remaining, 1 << 16)))
            self.wfile.write(b"\n")


def upload(address: str, size: int) -> None:
    """Open a connection, send ``size`` bytes and wait for the acknowledgment."""
    with socket.create_connection((address, PORT), timeout=SLOW_TIMEOUT) as connection:
        connection.sendall(b"%d\n" % size + bytes(size))
        assert connection.recv(1) == b"\n"


def measure_rate(action: Callable[[], object], count: int = 1) -> float:
    """Call ``action`` ``count`` times and return the number of calls per second."""
    start = time.perf_counter()
    for _ in range(count):
        action()
    return count / (time.perf_counter() - start)


WORKLOADS: dict[str, tuple[str, Callable[[str], float]]] = {
    "connections, one after the other": ("/s", lambda address: measure_rate(lambda: upload(address, 0), 300)),
    "upload": ("MB/s", lambda address: measure_rate(lambda: upload(address, UPLOAD_BYTES)) * UPLOAD_BYTES / 1e6),
}


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--json", type=Path)
    args = parser.parse_args(arguments)
    if missing_requirement := missing_prerequisite():
        sys.exit(missing_requirement)
    rows, results = [], {}
    with tempfile.TemporaryDirectory() as directory:
        directors = DirectorEnv(Path(directory))
        server = RealServer("s1", SERVER_ADDRESS, SinkHandler)
        try:
            server.start()
            directors.guests["n1"].start()
            directors.wait_boot("n1")
            directors.start_step_server("n1")
            directors.start_director("n1", SERVER_ADDRESS)
            for workload, (unit, run) in WORKLOADS.items():
                rounds = [{"itself": run(SERVER_ADDRESS), "balanced": run(VIP)} for _ in range(args.rounds)]
                best = {name: max(sample[name] for sample in rounds) for name in rounds[0]}
                ratio = median(sample["balanced"] / sample["itself"] for sample in rounds)
                rows.append((workload, unit, f"{best['itself']:,.0f}", f"{best['balanced']:,.0f}", f"{ratio:.2f}"))
                results[workload] = rounds
        finally:
            server.close()
            directors.close()
    print(describe_host())
    print(format_table(("load", "unit", "the server itself", "through IPVS", "ratio"), rows))
    if args.json:
        args.json.write_text(json.dumps(results, indent=2))
    return 0


if __name__ == "__main__":
    sys.exit(main())
