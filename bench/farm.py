"""Compare a farm of three nodes with HAProxy in front of the same three servers, in the same run.

    python -m bench.farm [--rounds 5] [--seconds 3] [--json FILE]

Requires root, nginx, haproxy and wrk. The clients, the servers and HAProxy are network namespaces that share this
machine's CPUs, so the setup that does less work is faster. The packet filters are those that the guard installs, but no
hasys process runs.

In a second comparison, one node serves all clients, with the relay first on that node and then on another. The
difference is the cost of the hop through the relay. All values and ratios are medians over the rounds.
"""

import argparse
import json
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median

from bench.failover import describe_host, format_table
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from tests.support.lab.farm import VIP4, Farm
from tests.support.lab.guard_rig import Namespace, until

PORT = 8090
TRANSFER_BYTES = 1 << 20
"""The size of one download or upload."""
HAPROXY_ADDRESS = "10.88.0.9"
NGINX_CONFIG = """\
user root; daemon off; worker_processes 1; pid {directory}/{name}.pid; error_log /dev/null crit;
events {{ worker_connections 4096; }}
http {{ access_log off; client_max_body_size 0; sendfile on; keepalive_requests 1000000;
  client_body_temp_path {directory}; proxy_temp_path {directory}; fastcgi_temp_path {directory};
  uwsgi_temp_path {directory}; scgi_temp_path {directory};
  server {{ listen {port} backlog=4096; root {directory}/files; location = /name {{ return 200 "{name}"; }}
    location /new/ {{ dav_methods PUT; }} }} }}
"""
HAPROXY_CONFIG = """\
defaults
  mode tcp
  timeout connect 5s
  timeout client 60s
  timeout server 60s
listen shop
  bind :{port}
  balance roundrobin
"""
UPLOAD_SCRIPT = f'wrk.method = "PUT"; wrk.body = string.rep("x", {TRANSFER_BYTES})\n'
WORKLOADS: Mapping[str, tuple[str, str, float]] = {
    "new connections": ("/s", "-c 32 -H 'Connection: close' {at}/name", 1),
    "download": ("MB/s", "-c 8 {at}/big", TRANSFER_BYTES / 1e6),
    "upload": ("MB/s", "-c 8 -s {directory}/upload.lua {at}/new/file", TRANSFER_BYTES / 1e6),
}
"""For each workload: the unit, the arguments for wrk, and the value of one request in that unit."""


def run_wrk(client: Namespace, directory: Path, address: str, workload: str, seconds: float) -> float:
    """Run a workload with wrk and return the throughput. Exit if wrk reports no completed request."""
    _, wrk_args, units_per_request = WORKLOADS[workload]
    output = client.run(
        f"wrk -t 1 -d {seconds:g}s --timeout 5s {wrk_args.format(at=f'http://{address}:{PORT}', directory=directory)}"
    )
    match = re.search(r"Requests/sec:\s+([\d.]+)", output)
    if match is None or float(match[1]) == 0:
        raise SystemExit(f"{workload} at {address}: {output}")
    return float(match[1]) * units_per_request


@contextmanager
def _running(ns: Namespace, *argv: str) -> Iterator[None]:
    child = ns.spawn(*argv)
    try:
        yield
    finally:
        child.terminate()
        child.wait()


@contextmanager
def farm_environment(directory: Path) -> Iterator[Farm]:
    """Yield a farm of three nodes that each run a web server, with HAProxy on another machine of the same switch."""
    with ExitStack() as stack:
        farm = stack.enter_context(Farm(Path(stack.enter_context(tempfile.TemporaryDirectory(dir=directory)))))
        for node in farm.nodes:
            config = directory / f"{node.name}.conf"
            config.write_text(NGINX_CONFIG.format(directory=directory, name=node.name, port=PORT))
            stack.enter_context(_running(node.ns, "nginx", "-c", str(config)))
        haproxy_ns = Namespace()
        stack.callback(haproxy_ns.close)
        farm.switch.run(
            f"ip link add port9 type veth peer name eth0 netns {haproxy_ns.pid}; ip link set port9 master br0 up"
        )
        haproxy_ns.run(f"ip link set lo up; ip link set eth0 up; ip addr add {HAPROXY_ADDRESS}/16 dev eth0")
        config = directory / "haproxy.cfg"
        servers = "".join(f"  server {node.name} 10.88.0.{node.number}:{PORT}\n" for node in farm.nodes)
        config.write_text(HAPROXY_CONFIG.format(port=PORT) + servers)
        stack.enter_context(_running(haproxy_ns, "haproxy", "-db", "-f", str(config)))
        for address in (HAPROXY_ADDRESS, *(f"10.88.0.{node.number}" for node in farm.nodes)):
            until(partial(farm.client.call, partial(_is_responding, address)), f"an answer of {address}", 30)
        yield farm


def _is_responding(address: str) -> bool:
    try:
        with socket.create_connection((address, PORT), timeout=1) as connection:
            connection.sendall(b"GET /name HTTP/1.0\r\n\r\n")
            return b"200 OK" in connection.recv(1024)
    except OSError:
        return False


Measurements = dict[str, dict[str, list[float]]]
"""The throughput of each round, by workload and then by setup."""


def compare(setups: Mapping[str, Callable[[str], float]], rounds: int) -> Measurements:
    """Run every workload on each setup in turn, ``rounds`` times."""
    results: Measurements = {workload: {setup: [] for setup in setups} for workload in WORKLOADS}
    for _ in range(rounds):
        for workload in WORKLOADS:
            for setup, run in setups.items():
                results[workload][setup].append(run(workload))
                print(f"  {workload}, {setup}: {results[workload][setup][-1]:,.0f}", file=sys.stderr, flush=True)
    return results


def build_comparisons(farm: Farm, directory: Path, seconds: float) -> dict[str, dict[str, Callable[[str], float]]]:
    """Return, for each comparison, the functions that run a workload on its two setups."""

    def on_all_nodes(workload: str) -> float:
        farm.reset()
        return run_wrk(farm.client, directory, VIP4, workload, seconds)

    def on_one_node(relay: int) -> Callable[[str], float]:
        def run(workload: str) -> float:
            for node in farm.nodes:
                node.leave()
            farm.nodes[0].serve(ALL_BUCKETS)
            farm.nodes[relay].become_relay()
            return run_wrk(farm.client, directory, VIP4, workload, seconds)

        return run

    return {
        "beside HAProxy": {
            "HAProxy": lambda workload: run_wrk(farm.client, directory, HAPROXY_ADDRESS, workload, seconds),
            "farm": on_all_nodes,
        },
        "over the relay": {"relay on the node that serves": on_one_node(0), "relay on another node": on_one_node(1)},
    }


def table_rows(results: Measurements) -> list[list[str]]:
    """Return one row per workload: its name, the unit, both medians, and the ratio of the second to the first."""
    lines = []
    for workload, by_setup in results.items():
        first, second = by_setup.values()
        ratio = median(b / a for a, b in zip(first, second, strict=True))
        lines.append(
            [workload, WORKLOADS[workload][0], f"{median(first):,.0f}", f"{median(second):,.0f}", f"{ratio:.2f}"]
        )
    return lines


def main(arguments: Sequence[str] | None = None) -> int:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3.0, help="of each measurement")
    parser.add_argument("--json", type=Path)
    args = parser.parse_args(arguments)
    for program in ("nginx", "haproxy", "wrk"):
        if shutil.which(program) is None:
            sys.exit(f"needs {program}: apt install {program}")
    results = {}
    with tempfile.TemporaryDirectory(dir="/dev/shm") as name:  # keep uploads off the disk
        directory = Path(name)
        directory.chmod(0o755)
        (directory / "files" / "new").mkdir(parents=True)
        (directory / "files" / "big").write_bytes(bytes(TRANSFER_BYTES))
        (directory / "upload.lua").write_text(UPLOAD_SCRIPT)
        with farm_environment(directory) as farm:
            for title, setups in build_comparisons(farm, directory, args.seconds).items():
                results[title] = compare(setups, args.rounds)
    print(describe_host(), f"; {subprocess.run(['haproxy', '-v'], capture_output=True, text=True).stdout.split()[2]}")
    for measurements in results.values():
        header = ["load", "unit", *next(iter(measurements.values())), "ratio"]
        print(format_table(header, table_rows(measurements)), end="\n\n")
    if args.json:
        args.json.write_text(json.dumps(results, indent=2))
    return 0


if __name__ == "__main__":
    sys.exit(main())
