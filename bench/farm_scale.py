"""Measure the per-node cost of a farm of sixteen full nodes, and how quickly clients are redistributed.

    python -m bench.farm_scale [--nodes 16] [--seconds 20] [--rounds 10] [--json FILE]

Requires root. Each node is a lab machine that runs all hasys processes. Two of the nodes and a witness run stores. Real
machines do not share CPUs, so the benchmark raises the scheduling priority of the stores and then of the agents. Guards
always run at raised priority.

``measure_redistribution`` is the time from the decision, as dated by its event, until the kernel of the last affected
node has received its new buckets.
"""

import argparse
import json
import os
import selectors
import socket
import sys
import threading
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from statistics import median
from typing import Any

from bench.failover import describe_host
from bench.idle import measure_processes
from hasys.guard.netlink_events import NETLINK_NETFILTER, NFNL_SUBSYS_NFTABLES, NFNLGRP_NFTABLES
from hasys.lab.cluster import address_manifest
from hasys.lab.feed import Status
from hasys.lab.lab import missing
from hasys.lab.shell import in_netns, until
from hasys.linux.netlink import attributes, messages, read_events
from tests.support.lab.instrumented import Cluster, Lab

NFT_MSG_NEWSETELEM, NFT_MSG_DELSETELEM = 12, 14
"""Message types from linux/netfilter/nf_tables.h."""
NFTA_SET_ELEM_LIST_SET = 2
"""The attribute of a set element message that holds the name of the set."""
TIMEOUT_SECONDS = 120.0
"""The time within which all nodes must be serving."""
SETTLE_SECONDS = 10.0
VOTERS = 3
"""Two nodes and the witness."""
QUIET_SECONDS = 1.0
"""Redistribution counts as complete when no kernel has changed for this long."""


class BucketMonitor:
    """A monitor of nftables events that records when any node last opened or closed buckets."""

    def __init__(self, cluster: Cluster, names: Sequence[str]) -> None:
        self.last_change = 0.0
        """The wall-clock time of the last bucket change."""
        self._selector = selectors.DefaultSelector()
        for name in names:
            self._selector.register(in_netns(cluster.machine(name).netns, _open_event_socket), selectors.EVENT_READ)
        self._stopping = False
        self._thread = threading.Thread(target=self._receive_events)
        self._thread.start()

    def _receive_events(self) -> None:
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(1))
        while not self._stopping:
            for key, _ in self._selector.select(0.2):
                now = time.time()
                assert isinstance(key.fileobj, socket.socket)
                # a list, so that the socket is drained
                matches = [_is_bucket_change(data) for data in read_events(key.fileobj)]
                if any(matches):
                    self.last_change = now

    def wait_quiet(self, since: float) -> float:
        """Wait until the bucket changes that began after ``since`` have stopped, and return the time of the last."""
        deadline = time.time() + TIMEOUT_SECONDS
        while self.last_change < since or time.time() < self.last_change + QUIET_SECONDS:
            if time.time() > deadline:
                raise SystemExit("no node's kernel received new buckets")
            time.sleep(0.05)
        return self.last_change

    def close(self) -> None:
        self._stopping = True
        self._thread.join()
        for key in list(self._selector.get_map().values()):
            assert isinstance(key.fileobj, socket.socket)
            key.fileobj.close()
        self._selector.close()


def _open_event_socket() -> socket.socket:
    """Return a non-blocking netlink socket that is subscribed to nftables events."""
    sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER)
    sock.bind((0, 0))
    sock.setsockopt(270, 1, NFNLGRP_NFTABLES)  # SOL_NETLINK, NETLINK_ADD_MEMBERSHIP
    return sock


def _is_bucket_change(data: bytes) -> bool:
    """Return whether ``data`` adds or deletes an element of a ``mine_...`` set.

    Such a change alters the set of clients that the node serves.
    """
    return any(
        kind >> 8 == NFNL_SUBSYS_NFTABLES
        and kind & 0xFF in (NFT_MSG_NEWSETELEM, NFT_MSG_DELSETELEM)
        and dict(attributes(body[4:]))[NFTA_SET_ELEM_LIST_SET].startswith(b"mine_")
        for kind, _, _, body in messages(data)
    )


def farm_manifest(names: Sequence[str], weight: int = 1) -> str:
    """Return the manifest of a farm on all given nodes. The first node has ``weight``, the others 1."""
    nodes = [{"name": name, "weight": 1 if index else weight} for index, name in enumerate(names)]
    spec = {"mode": "Farm", "nodes": nodes}
    return "---\n" + json.dumps({"apiVersion": "hasys/v1", "kind": "Group", "metadata": {"name": "web"}, "spec": spec})


def is_serving(status: Status, count: int) -> bool:
    """Return whether ``count`` farm instances each have a share of the clients."""
    web: dict[str, Any] = next((group for group in status["groups"] if group["name"] == "web"), {})
    return len([instance for instance in web.get("seats", []) if instance["percent"]]) == count


def set_realtime_priority(cluster: Cluster, role: str) -> None:
    """Give all processes of ``role`` real-time priority, to imitate machines that have their own CPUs."""
    for name in cluster.members:
        for pid in cluster.machine(name).processes(role):
            for task in Path(f"/proc/{pid}/task").iterdir():
                os.sched_setscheduler(int(task.name), os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(1))


def _store_pids(cluster: Cluster) -> list[int]:
    return [pid for name in cluster.members for pid in cluster.machine(name).processes("store")]


def list_events(cluster: Cluster, *args: str) -> list[dict[str, Any]]:
    """Return the events that ``hasys events`` lists with the given arguments, oldest first."""
    events: list[dict[str, Any]] = json.loads(cluster.hasys("events", "-o", "json", *args, timeout=TIMEOUT_SECONDS))
    return events


def measure_redistribution(cluster: Cluster, monitor: BucketMonitor, weight: int) -> float:
    """Change the first node's weight and return the seconds from the decision until the last kernel update."""
    start = time.time()
    cluster.apply(farm_manifest(cluster.nodes, weight))
    last_change = monitor.wait_quiet(start)
    decided = datetime.fromisoformat(list_events(cluster, "--reason", "ClientsShared", "--limit", "1")[0]["time"])
    return last_change - decided.timestamp()


def run(options: argparse.Namespace) -> dict[str, Any]:
    """Start one cluster, measure it and return the results."""
    with Lab() as lab:
        cluster = Cluster(lab, observers=[f"o{n}" for n in range(1, options.nodes - 1)])
        cluster.start()
        until(lambda: len(_store_pids(cluster)) == VOTERS, TIMEOUT_SECONDS, "the stores to start")
        set_realtime_priority(cluster, "store")
        cluster.wait_ready(TIMEOUT_SECONDS)
        set_realtime_priority(cluster, "agent")
        cluster.apply(farm_manifest(cluster.nodes) + "\n" + address_manifest("10.77.0.100/24"))
        status = cluster.wait(lambda s: is_serving(s, options.nodes), TIMEOUT_SECONDS, "every node to serve")
        time.sleep(SETTLE_SECONDS)
        start = datetime.now(UTC).isoformat()
        costs = measure_processes(cluster, options.seconds)
        monitor = BucketMonitor(cluster, cluster.nodes)
        try:
            times = [
                measure_redistribution(cluster, monitor, (50, 1)[round_number % 2])
                for round_number in range(options.rounds)
            ]
        finally:
            monitor.close()
        warnings = [event["message"] for event in list_events(cluster, "--since", start, "--type", "warning")]
    leader = next(c for c in costs if (c.machine, c.role) == (status["cluster"]["leader"], "store"))
    return {
        "nodes": options.nodes,
        "leader_percent_of_a_core": round(leader.cpu_percent),
        "median_percent_of_a_core": {
            role: round(median(c.cpu_percent for c in costs if c.role == role), 1)
            for role in ("node", "guard", "agent")
        },
        "shared": {"median": round(median(times), 3), "worst": round(max(times), 3)},
        "troubles": warnings,
    }


def main() -> int:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description="What a farm of whole nodes costs.")
    parser.add_argument("--nodes", type=int, default=16)
    parser.add_argument("--seconds", type=float, default=20.0)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    missing_requirement = missing()
    if missing_requirement:
        print(f"bench/farm_scale {missing_requirement}", file=sys.stderr)
        return 1
    print(describe_host())
    results = run(options)
    print(json.dumps(results, indent=1))
    if options.json:
        options.json.write_text(json.dumps(results, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
