"""A farm of sixteen whole nodes: what each of them costs, and how soon all kernels have other clients (root).

    python -m bench.crew [--nodes 16] [--seconds 20] [--rounds 10] [--json FILE]

Each node is a machine of the lab with all of its processes, two of them and a witness have stores. Real machines share
no processor, so here stores come before agents, as guards do everywhere. ``measure_redistribution`` is from the decision, as its event
is dated, until the kernel of the last node that had to was told of other buckets.
"""

from __future__ import annotations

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
from hasys.guard.netlink import NETLINK_NETFILTER, NFNL_SUBSYS_NFTABLES, NFNLGRP_NFTABLES
from hasys.lab.cluster import address_manifest
from hasys.lab.feed import Status
from hasys.lab.lab import missing
from hasys.lab.shell import in_netns, until
from hasys.netlink import attributes, messages, read_events
from tests.lab.watched import Cluster, Lab

NFT_MSG_NEWSETELEM, NFT_MSG_DELSETELEM = 12, 14
"""linux/netfilter/nf_tables.h."""
NFTA_SET_ELEM_LIST_SET = 2
"""Of a message about elements: the attribute with the set's name."""
TIMEOUT_SECONDS = 120.0
"""Seconds within which all must serve."""
SETTLE_SECONDS = 10.0
VOTERS = 3
"""Two nodes and the witness."""
QUIET_SECONDS = 1.0
"""Seconds without a change in any kernel: all is shared."""


class BucketMonitor:
    """When buckets were opened or closed on any node, as the kernels tell it."""

    def __init__(self, cluster: Cluster, names: Sequence[str]) -> None:
        self.last_change = 0.0
        """By the wall clock."""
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
                matches = [_is_bucket_change(data) for data in read_events(key.fileobj)]  # all of it is taken
                if any(matches):
                    self.last_change = now

    def wait_quiet(self, since: float) -> float:
        """Wait for the last change of one that began after ``since``."""
        deadline = time.time() + TIMEOUT_SECONDS
        while self.last_change < since or time.time() < self.last_change + QUIET_SECONDS:
            if time.time() > deadline:
                raise SystemExit("no kernel was told of other clients")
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
    sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER)
    sock.bind((0, 0))
    sock.setsockopt(270, 1, NFNLGRP_NFTABLES)  # SOL_NETLINK, NETLINK_ADD_MEMBERSHIP
    return sock


def _is_bucket_change(data: bytes) -> bool:
    """Whether other clients are served from now on: an element of a set ``mine_...``."""
    return any(
        kind >> 8 == NFNL_SUBSYS_NFTABLES
        and kind & 0xFF in (NFT_MSG_NEWSETELEM, NFT_MSG_DELSETELEM)
        and dict(attributes(body[4:]))[NFTA_SET_ELEM_LIST_SET].startswith(b"mine_")
        for kind, _, _, body in messages(data)
    )


def farm_manifest(names: Sequence[str], weight: int = 1) -> str:
    """On all of them; ``weight``: of the first one, beside the others' 1."""
    nodes = [{"name": name, "weight": 1 if index else weight} for index, name in enumerate(names)]
    spec = {"mode": "Farm", "nodes": nodes}
    return "---\n" + json.dumps({"apiVersion": "hasys/v1", "kind": "Group", "metadata": {"name": "web"}, "spec": spec})


def is_serving(status: Status, count: int) -> bool:
    """Every node has its part of the clients."""
    web: dict[str, Any] = next((group for group in status["groups"] if group["name"] == "web"), {})
    return len([instance for instance in web.get("seats", []) if instance["percent"]]) == count


def set_realtime_priority(cluster: Cluster, role: str) -> None:
    """Machines of their own would leave them their processors."""
    for name in cluster.members:
        for pid in cluster.machine(name).processes(role):
            for task in Path(f"/proc/{pid}/task").iterdir():
                os.sched_setscheduler(int(task.name), os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(1))


def _store_pids(cluster: Cluster) -> list[int]:
    return [pid for name in cluster.members for pid in cluster.machine(name).processes("store")]


def list_events(cluster: Cluster, *args: str) -> list[dict[str, Any]]:
    """The newest last."""
    events: list[dict[str, Any]] = json.loads(cluster.hasys("events", "-o", "json", *args, timeout=TIMEOUT_SECONDS))
    return events


def measure_redistribution(cluster: Cluster, monitor: BucketMonitor, weight: int) -> float:
    """Seconds from the decision until the last kernel was told, after another weight of the first node."""
    start = time.time()
    cluster.apply(farm_manifest(cluster.nodes, weight))
    last_change = monitor.wait_quiet(start)
    decided = datetime.fromisoformat(list_events(cluster, "--reason", "ClientsShared", "--limit", "1")[0]["time"])
    return last_change - decided.timestamp()


def run(options: argparse.Namespace) -> dict[str, Any]:
    """Figures of one cluster."""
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
    """Command line."""
    parser = argparse.ArgumentParser(description="What a farm of whole nodes costs.")
    parser.add_argument("--nodes", type=int, default=16)
    parser.add_argument("--seconds", type=float, default=20.0)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    missing_requirement = missing()
    if missing_requirement:
        print(f"bench/crew {missing_requirement}", file=sys.stderr)
        return 1
    print(describe_host())
    results = run(options)
    print(json.dumps(results, indent=1))
    if options.json:
        options.json.write_text(json.dumps(results, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
