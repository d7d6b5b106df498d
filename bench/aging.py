"""Move a group many times, and check that the resource use of every process levels off.

    python -m bench.aging [--rounds 200] [--service directory] [--json FILE]

Requires root. The exit status is 1 if a figure still grows, a process died, or a write was lost. See bench/README.md.
"""

import argparse
import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import psutil

from bench import histories
from bench.failover import describe_host, format_table
from bench.gateway import SERVICES
from hasys.lab.lab import missing
from hasys.lab.machine import Machine
from hasys.model.timing import PROFILES
from tests.support.lab.gateway_services import WAIT_SECONDS, DirectoryService, Service
from tests.support.lab.instrumented import Cluster, Lab

VICTIM = "n2"
"""The only node that fails. A reboot would hide a leak, and so would a fence, which restarts the agent."""
SWITCHOVERS_PER_ROUND = 5
FILL_SECONDS = 600.0
EVIDENCE_DIR = Path("out/aging")
WORKER = "hasys.directories"
ROLES = ("node", "witness", "store", "guard", "agent", WORKER)
TOLERANCES = {"MiB": 1.0, "descriptors": 2, "threads": 2, "entries": 2}
"""By how much, in each unit, the last quarter may exceed the third."""

Sample = dict[str, float]
"""The figures of one moment. The last word of a key is the unit."""


def measure_directory(name: str, directory: Path) -> Iterator[tuple[str, float]]:
    """Yield the size of a directory tree and the number of its entries."""
    sizes = []
    for path in directory.rglob("*"):
        try:
            sizes.append(path.lstat().st_blocks * 512)
        except OSError:
            continue
    yield f"{name} MiB", sum(sizes) / 2**20
    yield f"{name} entries", len(sizes)


def measure_machine(machine: Machine, state: Path) -> Iterator[tuple[str, float]]:
    """Yield the figures of each hasys process of a machine, and of what they create in the kernel and on the disk."""
    for role in ROLES:
        for pid in machine.processes(role)[:1]:
            process = psutil.Process(pid)
            memory = process.memory_info()
            yield f"{role} MiB", (memory.rss - memory.shared) / 2**20  # The kernel evicts and reloads mapped files.
            yield f"{role} descriptors", process.num_fds()
            yield f"{role} threads", process.num_threads()
            yield f"{role} pid", pid
    yield "process table entries", len(machine.processes())
    mounts = Path(f"/proc/{machine.init}/mounts").read_text().splitlines()
    # The namespaces of every other lab on the host appear in this table too.
    yield "mount table entries", sum(" /run/netns/hl-" not in mount for mount in mounts)
    yield "cgroup tree entries", len(list(machine.cgroup.rglob("cgroup.procs")))
    yield "nftables entries", len(machine.run("nft", "list", "ruleset").splitlines())
    yield from measure_directory("state", state)
    yield from measure_directory("/run", machine.root / "run/hasys")
    if (metadata := machine.disk / "srv/.hasys").exists():
        yield from measure_directory("replica metadata", metadata)


def take_sample(cluster: Cluster) -> Sample:
    return {
        f"{name} {key}": value
        for name in cluster.members
        for key, value in measure_machine(cluster.machine(name), cluster.folder / name)
    }


def settle(cluster: Cluster, service: Service) -> str:
    """Wait until the group serves its client and could fail over. Return the Active."""
    active = cluster.wait_settled(service.group, timeout=WAIT_SECONDS)
    service.client.wait_answer(WAIT_SECONDS)
    return active


def switch_over(cluster: Cluster, service: Service) -> str:
    """Move the group to the other node, and return the new Active."""
    cluster.hasys("switchover", service.group, timeout=WAIT_SECONDS)
    return settle(cluster, service)


def fill_histories(cluster: Cluster, service: Service, switchovers: int = 0) -> None:
    command = (sys.executable, "-m", histories.__name__, str(cluster.client_settings), service.group, str(switchovers))
    cluster.lab.client.run("env", "-C", str(Path(__file__).parents[1]), *command, timeout=FILL_SECONDS)


def run_round(cluster: Cluster, service: Service, *, cuts_power: bool) -> None:
    """Make five switchovers. Then cut the power of the Active or isolate it, until the other node serves the client."""
    actives = [switch_over(cluster, service) for _ in range(SWITCHOVERS_PER_ROUND)]
    if actives[-1] != VICTIM:
        print(f"an unexpected move needs one more switchover: {actives}")
        switch_over(cluster, service)
    if cuts_power:
        cluster.lab.power_off(VICTIM)
    else:
        cluster.machine(VICTIM).drop()
    service.client.wait_answer(WAIT_SECONDS)
    cluster.restore(WAIT_SECONDS)
    settle(cluster, service)


def summarize(samples: list[Sample]) -> list[tuple[str, ...]]:
    """Return a row for each figure: its name, its minimum in each quarter of the run, and the verdict.

    A leak raises the minimum. A journal that is compacted from time to time, or a passing connection, does not.
    """
    rows = []
    for key in samples[0]:
        values = [sample[key] for sample in samples if key in sample]
        subject, _, unit = key.rpartition(" ")
        if unit == "pid":
            continue
        lows = [min(values[len(values) * n // 4 : len(values) * (n + 1) // 4]) for n in range(4)]
        verdict = "GROWS" if lows[3] - lows[2] > TOLERANCES[unit] else "level"
        if len({sample.get(f"{subject} pid") for sample in samples}) > 1:
            verdict = "restarted" if subject.startswith(VICTIM) or subject.endswith(WORKER) else "DIED"
        rows.append((key, *(f"{round(low, 1):g}" for low in lows), verdict))
    return rows


def main() -> int:
    """Run the benchmark and print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=200, help="each has five switchovers and a failover")
    parser.add_argument("--burst", type=int, default=0, help="further switchovers in each round, without a pause")
    parser.add_argument("--service", choices=SERVICES, default="directory")
    parser.add_argument("--profile", choices=list(PROFILES), default="default")
    parser.add_argument("--json", type=Path, help="a file for all samples")
    options = parser.parse_args()
    if options.rounds < 4:
        parser.error("--rounds must be at least 4")
    if unmet := missing():
        parser.error(unmet)
    print(describe_host())
    samples, reported = [], set[int]()
    with Lab() as lab:
        cluster = Cluster(lab, profile=options.profile)
        cluster.start()
        cluster.wait_ready(WAIT_SECONDS)
        service = SERVICES[options.service](cluster)
        settle(cluster, service)
        if not options.burst:
            fill_histories(cluster, service)
        for number in range(1, options.rounds + 1):
            if options.burst:
                fill_histories(cluster, service, options.burst)
                settle(cluster, service)
            run_round(cluster, service, cuts_power=number % 2 == 0)
            samples.append(take_sample(cluster))
            print(f"{time.strftime('%T')} round {number}", file=sys.stderr)
            active = settle(cluster, service)
            if newly_lost := service.missing(active) - reported:
                reported |= newly_lost
                print(f"round {number}: {active} lacks the acknowledged writes {sorted(newly_lost)}")
                if isinstance(service, DirectoryService):
                    print(service.save_evidence(newly_lost, EVIDENCE_DIR / time.strftime("%Y%m%d-%H%M%S")))
                print(cluster.hasys("events", "--limit", "100"), cluster.diagnostics(), sep="\n")
            if options.json:
                options.json.write_text(json.dumps(samples))
        lost = service.missing(settle(cluster, service))
        print(f"{len(service.acknowledged())} acknowledged writes, {len(lost)} lost")
        if isinstance(service, DirectoryService):
            print(f"{service.count_torn_records(active)} unacknowledged writes were cut off at a page boundary")
    rows = summarize(samples)
    print(format_table(("minimum in quarter", "1", "2", "3", "4", ""), rows))
    return int(bool(lost or reported) or any(row[-1] in ("GROWS", "DIED") for row in rows))


if __name__ == "__main__":
    sys.exit(main())
