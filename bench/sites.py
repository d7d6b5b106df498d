"""Measure how an asynchronous replica at a remote site affects writes at the primary site.

    python -m bench.sites [--rounds 5] [--seconds 35]

Requires root. Two replicated directories share the same pair of machines. One of them also has a replica at a remote
site, behind a WAN link with a round-trip time of 100 ms and 1 % frame loss.

A program overwrites random 4 KiB blocks of a file and syncs after each write, first in one directory and then in the
other. The ratio is the median over all rounds. Each measurement lasts longer than the interval between two batches to
the remote replica. All machines, including the remote one, share one computer.
"""

import argparse
import sys
from statistics import median

from bench.failover import describe_host, format_table
from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.lab import missing
from hasys.lab.shell import until
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.remote_site import SHOP_PRIORITIES, SLOW_WAN, start_two_sites
from tests.support.lab.replicated_directory import PATH

LOCAL_ONLY_PATH = "/media"
"""The path of the directory without a remote replica. Like the other path, it exists on every Debian system."""
WRITE_SCRIPT = """
import os, random, sys, time
file, seconds, count = os.open(sys.argv[1] + "/table", os.O_RDWR | os.O_CREAT, 0o600), float(sys.argv[2]), 0
os.ftruncate(file, 16 << 20)
end = time.monotonic() + seconds
while time.monotonic() < end:
    os.pwrite(file, os.urandom(4096), random.randrange(4096) * 4096)
    os.fdatasync(file)
    count += 1
print(count / seconds)
"""


def directory_manifest(name: str, path: str, nodes: dict[str, int], address: str) -> str:
    """Return the manifest of a group that has only a replicated directory and an address."""
    kind = "---\napiVersion: hasys/v1\nkind: ReplicatedDirectory\n"
    data = f"{kind}metadata: {{name: {name}-data, group: {name}}}\nspec: {{path: {path}}}\n"
    return group_manifest(name, nodes) + data + address_manifest(f"{address}/24", f"{name}-ip", name)


def replica_states(cluster: Cluster, name: str) -> dict[str, str]:
    """Return the state of each replica of a group's directory, by node name."""
    return {replica["node"]: replica["state"] for replica in cluster.group(name)["resources"][0].get("copies", ())}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=35.0, help="of each turn")
    options = parser.parse_args()
    if missing_requirement := missing():
        parser.error(missing_requirement)
    host, results = describe_host(), []
    with Lab() as lab:
        cluster = start_two_sites(lab, SLOW_WAN, "wan")
        for name in cluster.nodes:
            backing_dir = cluster.machine(name).disk / "near"
            backing_dir.mkdir()
            cluster.machine(name).run("mount", "--bind", str(backing_dir), LOCAL_ONLY_PATH)
        cluster.apply(
            directory_manifest("far", PATH, SHOP_PRIORITIES, "10.77.0.101")
            + directory_manifest("near", LOCAL_ONLY_PATH, {"n1": 100, "n2": 50}, "10.77.0.102")
        )
        for name, expected in (("far", 3), ("near", 2)):
            cluster.wait_running(name, "n1", timeout=120)
            until(
                lambda n=name, w=expected: len({*replica_states(cluster, n).values()} - {"Behind", "Joining"}) == w,
                120,
                name,
            )
        for number in range(options.rounds):
            rates = {}
            for name, path in (("far", PATH), ("near", LOCAL_ONLY_PATH))[:: 1 if number % 2 else -1]:
                argv = (sys.executable, "-c", WRITE_SCRIPT, path, str(options.seconds))
                rates[name] = float(cluster.machine("n1").run(*argv, timeout=options.seconds + 120))
            results.append(rates)
            print(f"round {number + 1}: {rates['far']:.0f} and {rates['near']:.0f} writes a second", file=sys.stderr)
    best = {name: max(rates[name] for rates in results) for name in ("far", "near")}
    ratio = median(rates["far"] / rates["near"] for rates in results)
    print(host)
    header = ("writes a second", "", "with a far copy", "without", "ratio")
    print(format_table(header, [("4 KiB, fdatasync", "", f"{best['far']:.0f}", f"{best['near']:.0f}", f"{ratio:.2f}")]))
    return 0


if __name__ == "__main__":
    sys.exit(main())
