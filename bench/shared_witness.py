"""Measure one machine as the witness of many clusters, shared and with a separate process for each cluster.

    python -m bench.shared_witness [--clusters 50] [--seconds 30] [--failovers 5] [--modes ...] [--json FILE]

Requires root. One cluster has two real nodes and a virtual IP, whose Active loses power. The nodes of the other
clusters are real stores, which run in two processes on another machine and send the probes of their guards.

Memory is the proportional set size of all processes on the witness machine. In the modes with ``history``, the other
clusters begin with the largest history that a store retains: 5,000 events, 1,000 operations and 4,096 cached responses.
"""

import argparse
import asyncio
import itertools
import json
import os
import socket
import statistics
import sys
import time
import uuid
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from functools import cache
from pathlib import Path

from bench.failover import describe_host, format_table
from hasys.config import API_PORT, Member, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.lab.cluster import Cluster, address_manifest, group_manifest, hasys_command
from hasys.lab.lab import Lab, missing
from hasys.lab.shell import until
from hasys.lease import connectivity_probe, wire
from hasys.linux.priority import raise_priority
from hasys.node.creation.cluster_directory import write_cluster_directories
from hasys.node.creation.init_validation import plan_cluster
from hasys.node.shared_witness.registry import DIRECTORY_VARIABLE
from hasys.store import state_machine
from hasys.store.log.file_format import SnapshotFile
from hasys.store.log.file_operations import LogDirectory
from hasys.store.main import Store, run_components
from hasys.store.raft.journal import Journal
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

MODES = ("shared", "shared-history", "separate", "separate-history")
VIP, WITNESS_HOST, PEERS_HOST = "10.77.0.100", 3, 4
START_SECONDS = 240.0
SETTLE_SECONDS = 5.0
PROBE_SECONDS = 0.6
"""The interval at which a guard probes each store."""
HISTORY_INDEX = 10_000


@dataclass(frozen=True)
class Result:
    """The measurements of one mode. The field names are keys of the JSON output."""

    mode: str
    processes: int
    proportional_mb: float
    cpu_percent: float
    with_quorum: int
    """The number of the other clusters whose leader was in contact with the witness at the end."""
    outages: list[float]
    overlaps: int


@cache
def full_history() -> bytes:
    """Return the snapshot of a state with as many events, operations and cached responses as a store retains."""
    snapshot = store_pb2.Snapshot(index=HISTORY_INDEX, event_serial=state_machine.MAX_EVENTS)
    for i in range(1, state_machine.MAX_EVENTS + 1):
        event = pb.Event(type="Normal", reason="GroupStarted", message="m" * 100, codes="c" * 100, actor="controller")
        event.metadata.name = event.metadata.uid = f"e{i}"
        event.regarding.kind, event.regarding.name, event.time.seconds = "Group", "web", int(time.time())
        snapshot.objects.add(event=event)
    for i in range(state_machine.MAX_FINISHED_OPERATIONS):
        operation = snapshot.objects.add().operation
        operation.metadata.name, operation.metadata.uid = f"switchover-{i}", str(uuid.uuid4())
        operation.spec.group, operation.status.state, operation.status.message = "web", "Succeeded", "m" * 200
    for i in range(state_machine.MAX_CACHED_OUTCOMES):
        snapshot.recent.add(id=uuid.uuid4().hex, outcome=store_pb2.Outcome(done=True, resource_version=i))
    return snapshot.SerializeToString()


def write_history(config: NodeConfig) -> None:
    directory = LogDirectory(config.data_dir)
    journal = Journal(directory, 1 + config.members.index(config.me), voting=True)
    journal.set_term_and_vote(1, "")
    journal.install_snapshot(SnapshotFile(HISTORY_INDEX, 1, full_history()))
    job = journal.take_disk_job()
    assert job is not None
    job.run()
    directory.close()


def create_clusters(base: Path, count: int, mode: str) -> list[Path]:
    """Write the directories of the other clusters. Separate witnesses need ports of their own."""
    directories = [base / f"c{i}" for i in range(count)]
    for i, directory in enumerate(directories):
        port = 20_000 + 10 * i
        members = [
            Member(name, role, (f"10.77.0.{host}",), first, first + 1, first + 2)
            for name, role, host, first in (
                ("n1", "Voter", PEERS_HOST, port),
                ("n2", "Voter", PEERS_HOST, port + 3),
                ("w", "Witness", WITNESS_HOST, API_PORT if mode.startswith("shared") else port),
            )
        ]
        write_cluster_directories(plan_cluster(directory.name, members, "default"), directory)
        for member in members if mode.endswith("history") else ():
            write_history(load(directory / member.name))
    return directories


async def run_peers(report: Path, paths: Sequence[str]) -> None:
    """Run the stores of some nodes. Keep writing to ``report`` how many of them lead and hear from their witness."""
    stores, stop = [Store(load(path)) for path in paths], asyncio.Event()
    keys = [wire.derive_key(wire.parse_secret(s.config.lease_secret.read_bytes()), s.config.name) for s in stores]
    async with asyncio.TaskGroup() as tasks:
        for store in stores:
            tasks.create_task(run_components(store, stop))
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            for number in itertools.count():
                for store, key in zip(stores, keys, strict=True):
                    config, witness = store.config, store.config.member("w")
                    probe = connectivity_probe.ProbeRequest(config.name, number, connectivity_probe.NetworkPath("w", 0))
                    datagram = connectivity_probe.encode(probe, config.cluster_id, key)
                    sock.sendto(datagram, (witness.addresses[0], witness.lease_port))
                    await asyncio.sleep(PROBE_SECONDS / len(stores))
                statuses = [store.engine.status() for store in stores]
                count = sum("w" in (s.responsive or ()) or (s.leader == "w" and s.quorum) / 2 for s in statuses)
                await asyncio.to_thread(report.write_text, str(count))


def measure(mode: str, clusters: int, seconds: float, failovers: int) -> Result:
    with Lab() as lab:
        cluster, base = Cluster(lab), lab.record.data
        others = create_clusters(base, clusters - 1, mode)
        witnesses = [directory / "w" / "node.yaml" for directory in (cluster.folder, *others)]
        if mode.startswith("shared"):
            (links := base / "witness.d").mkdir()
            for path in witnesses:
                (links / load(path).cluster).symlink_to(path)
            command = ("setsid", "env", f"{DIRECTORY_VARIABLE}={links}", *hasys_command(), "witness", "serve")
            witness = lab.machine("w", WITNESS_HOST, command)
        else:  # These are the processes that the systemd units of separate witnesses run.
            witness = lab.machine("w", WITNESS_HOST)
            for path in witnesses:
                witness.spawn("setsid", *hasys_command(), "store", "run", "--config", str(path))
        peers, reports = lab.machine("peers", PEERS_HOST), [base / f"{name}.count" for name in cluster.nodes]
        for report in reports if others else ():
            arguments = ["--peers", str(report), *(str(directory / report.stem) for directory in others)]
            peers.spawn("env", f"--chdir={os.getcwd()}", sys.executable, "-m", "bench.shared_witness", *arguments)

        def count_with_quorum() -> int:
            return int(sum(float(report.read_text() or 0) for report in reports if report.exists()))

        for host, name in enumerate(cluster.nodes, start=1):
            lab.machine(name, host, (*hasys_command(), "node", "run", "--config", str(cluster.folder / name)))
        try:
            until(lambda: count_with_quorum() == len(others), START_SECONDS, "every cluster to have a quorum")
        except TimeoutError:
            print(f"{count_with_quorum()} have a quorum; {witness.usage()}\n{witness.tail(40)}", file=sys.stderr)
            raise
        cluster.wait_ready(START_SECONDS)
        cluster.apply(group_manifest() + address_manifest(f"{VIP}/24"))
        cluster.wait_settled("web")
        time.sleep(SETTLE_SECONDS)
        before, start = witness.usage(), time.monotonic()
        time.sleep(seconds)
        after, elapsed = witness.usage(), time.monotonic() - start
        processes, with_quorum = (
            len(witness.processes("hasys" if mode.startswith("separate") else None)),
            count_with_quorum(),
        )
        probe, watch, outages = lab.probe(VIP), lab.watch([VIP], cluster.nodes), []
        for _ in range(failovers):
            active = cluster.settle("web")
            probe.wait_answer(60)
            fault_time = time.monotonic()
            lab.power_off(active)
            probe.wait_answer(60, since=time.monotonic())
            outages.append(probe.outage(fault_time).longest)
        cpu_percent = 100 * (after.cpu - before.cpu) / elapsed
        return Result(
            mode, processes, after.proportional / 1e6, cpu_percent, with_quorum, outages, len(watch.overlaps())
        )


def main() -> int:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description="The cost of one machine as the witness of many clusters.")
    parser.add_argument("--clusters", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=30.0)
    parser.add_argument("--failovers", type=int, default=5)
    parser.add_argument("--modes", nargs="+", choices=MODES, default=MODES[:3])
    parser.add_argument("--json", type=Path)
    parser.add_argument("--peers", nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.peers:
        os.setsid()  # Like a real store, so that it can raise the priority of its session.
        raise_priority()
        asyncio.run(run_peers(Path(options.peers[0]), options.peers[1:]))
    if missing_requirement := missing():
        print(f"bench/shared_witness {missing_requirement}", file=sys.stderr)
        return 1
    host, results = describe_host(), []
    for mode in options.modes:
        results.append(measure(mode, options.clusters, options.seconds, options.failovers))
        print(results[-1], file=sys.stderr)
    rows = [
        [r.mode, str(r.processes), f"{r.proportional_mb:.0f} MB", f"{r.cpu_percent:.1f} %", str(r.with_quorum),
         f"{statistics.median(r.outages or [0]):.2f} s", f"{max(r.outages, default=0):.2f} s", str(r.overlaps)]
        for r in results
    ]  # fmt: skip
    columns = ("mode", "processes", "memory", "of one core", "others with quorum", "outage", "longest", "two holders")
    print(f"{host}\n{options.clusters} clusters\n{format_table(columns, rows)}")
    if options.json:
        options.json.write_text(json.dumps({"machine": host, "results": [asdict(r) for r in results]}, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
