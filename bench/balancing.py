"""What a load balancer costs: connections to a server itself and through IPVS of a guest, one run (root, QEMU,
the packages of ``make vm-test``).

    python -m bench.balancing [--rounds 5] [--json FILE]

By direct routing only what clients send goes through the guest. Client and server are namespaces of this machine. The
ratio is the median of the rounds, the figures are the best of them. Without KVM the guest is emulated, which makes each
of its instructions about ten times slower.
"""

from __future__ import annotations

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

from bench.failover import machine_line, table
from tests.vm.guests import NET, SLOW, VIP, missing
from tests.vm.test_load_balancer import PORT, Directors, RealServer

SERVER = f"{NET}.11"
UPLOAD = 32 << 20


class Sink(socketserver.StreamRequestHandler):
    """Takes so many bytes as the first line says, and confirms them."""

    def handle(self) -> None:
        with suppress(OSError, ValueError):
            left = int(self.rfile.readline())
            while left:
                left -= len(self.rfile.read(min(left, 1 << 16)))
            self.wfile.write(b"\n")


def sent(address: str, size: int) -> None:
    """One connection that brings so many bytes."""
    with socket.create_connection((address, PORT), timeout=SLOW) as connection:
        connection.sendall(b"%d\n" % size + bytes(size))
        assert connection.recv(1) == b"\n"


def rate(work: Callable[[], object], times: int = 1) -> float:
    """So often in a second."""
    began = time.perf_counter()
    for _ in range(times):
        work()
    return times / (time.perf_counter() - began)


LOADS: dict[str, tuple[str, Callable[[str], float]]] = {
    "connections, one after the other": ("/s", lambda address: rate(lambda: sent(address, 0), 300)),
    "upload": ("MB/s", lambda address: rate(lambda: sent(address, UPLOAD)) * UPLOAD / 1e6),
}


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--json", type=Path)
    args = parser.parse_args(arguments)
    if lack := missing():
        sys.exit(lack)
    rows, found = [], {}
    with tempfile.TemporaryDirectory() as folder:
        stage = Directors(Path(folder))
        server = RealServer("s1", SERVER, Sink)
        try:
            server.up()
            stage.guests["n1"].start()
            stage.wait_boot("n1")
            stage.serve("n1")
            stage.balance("n1", SERVER)
            for load, (unit, run) in LOADS.items():
                rounds = [{"itself": run(SERVER), "balanced": run(VIP)} for _ in range(args.rounds)]
                best = {name: max(one[name] for one in rounds) for name in rounds[0]}
                ratio = median(one["balanced"] / one["itself"] for one in rounds)
                rows.append((load, unit, f"{best['itself']:,.0f}", f"{best['balanced']:,.0f}", f"{ratio:.2f}"))
                found[load] = rounds
        finally:
            server.close()
            stage.close()
    print(machine_line())
    print(table(("load", "unit", "the server itself", "through IPVS", "ratio"), rows))
    if args.json:
        args.json.write_text(json.dumps(found, indent=2))
    return 0


if __name__ == "__main__":
    sys.exit(main())
