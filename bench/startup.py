"""Measure how fast a command, the agent and the guard start.

    python -m bench.startup [--runs 7] [--imports-only] [--base COMMIT]

With ``--base``, this tree alternates with an earlier commit. Each ratio is the median of the ratios of the rounds.

- Commands: the CPU time of ``hasys --help`` and of ``hasys status``, which asks three stores on loopback about one
  group. A third row is ``hasys --help`` with only the libraries of ``status`` added.
- Imports: the CPU time until a process has loaded its code. For the agent, this includes the kinds VirtualIP and
  SystemdUnit.
- Whole start: the CPU time of a Standby's agent, from its restart until a second after it has received its groups. The
  cluster has an address and a unit.
- Absence: the time from a SIGKILL of the Active's guard until the next one has asked for the lease and accepts
  connections, with the profile ``fast``.

The last two run in the lab, and require root.
"""

import argparse
import compileall
import os
import resource
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from statistics import median

from bench.failover import describe_host, format_table
from bench.idle import cpu_ticks
from bench.loopback import LoopbackCluster
from hasys.config.node_yaml_parser import load
from hasys.lab.cluster import Cluster, address_manifest, group_manifest
from hasys.lab.lab import Lab
from hasys.lab.shell import until
from hasys.model.timing import PROFILES

ROOT = Path(__file__).resolve().parents[1]
TIMEOUT_SECONDS = 60.0
PAUSE_SECONDS = 11.0
"""The time between two kills of a process, after which the supervisor restarts it without a delay."""
IMPORT_SCRIPT = """
import os, sys, time
sys.argv[2:2] = ["run", "--config"]
import hasys.__main__
from hasys.util.role_lock import RoleLock

def print_time_and_exit(lock):
    if loader := sys.modules.get("hasys.reconciler.kind_loader"):
        loader.import_kind("virtual_ip")
        loader.import_kind("systemd_unit")
    print(time.process_time(), flush=True)
    os._exit(0)

RoleLock.acquire = print_time_and_exit
hasys.__main__.main()
"""
LIBRARIES_SCRIPT = """
import gc
gc.disable()
import asyncio, grpc.aio, rich.console, yaml, hasys.v1.api_pb2
import hasys.__main__
hasys.__main__.main()
"""
UNIT_MANIFEST = """---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: app, group: web}
spec: {unit: app.service, onStartFailure: Continue}
"""
"""The lab's machines have no systemd, so the unit fails on the Active. That makes no difference to a Standby."""


def compare(label: str, measure: Callable[[Path], float], trees: Sequence[Path], runs: int) -> list[str]:
    """Return the row of one measurement. ``measure`` takes a source tree and returns seconds."""
    return format_row(label, [[measure(tree) for tree in trees] for _ in range(runs)])


def format_row(label: str, rounds: Sequence[Sequence[float]]) -> list[str]:
    """Return a row for rounds that each have the seconds of every tree."""
    columns = [f"{median(each) * 1e3:.0f} ms (max. {max(each) * 1e3:.0f})" for each in zip(*rounds, strict=True)]
    return [label, *columns, *([f"{median(new / old for old, new in rounds):.2f}"] if len(columns) > 1 else [])]


def measure_command(arguments: Sequence[str], context: Path, tree: Path) -> float:
    environment = {**os.environ, "PYTHONPATH": str(tree), "HASYS_CONTEXT": str(context)}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run([sys.executable, "-P", *arguments], stdout=subprocess.DEVNULL, env=environment, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def measure_commands(trees: Sequence[Path], runs: int) -> list[list[str]]:
    commands = {
        "hasys --help": ("-m", "hasys", "--help"),
        "hasys status": ("-m", "hasys", "status"),
        "libraries of status": ("-c", LIBRARIES_SCRIPT, "--help"),
    }
    rounds: dict[str, list[list[float]]] = {label: [] for label in commands}
    with LoopbackCluster() as cluster:
        apply = [sys.executable, "-m", "hasys", "--context", str(cluster.context), "apply", "-f", "-"]
        manifest = group_manifest() + address_manifest("192.0.2.100/24")
        subprocess.run(apply, input=manifest, text=True, capture_output=True, check=True)
        for _ in range(runs):
            for label, arguments in commands.items():
                rounds[label].append([measure_command(arguments, cluster.context, tree) for tree in trees])
    rows = [format_row(label, seconds) for label, seconds in rounds.items()]
    for label in list(commands)[1:]:
        pairs = list(zip(rounds[label], rounds["hasys --help"], strict=True))
        ratios = [f"{median(own[i] / reference[i] for own, reference in pairs):.2f}" for i in range(len(trees))]
        rows.append([f"{label}, ratio to --help", *ratios, *[""] * (len(trees) - 1)])
    return rows


def measure_imports(role: str, config: Path, tree: Path) -> float:
    environment = {**os.environ, "PYTHONPATH": str(tree), "HASYS_FIRST": "1"}  # CPU time needs no real-time priority.
    return float(subprocess.check_output([sys.executable, "-P", "-c", IMPORT_SCRIPT, role, config], env=environment))


class SwitchableCluster(Cluster):
    """A cluster whose processes find their code through a link, so that each restart can choose its version."""

    def boot(self, tree: Path, manifest: str = "") -> None:
        self._select(tree)
        self.start(prefix=("env", f"PYTHONPATH={self.folder / 'tree'}"))
        self.wait_ready(TIMEOUT_SECONDS)
        self.apply(group_manifest() + address_manifest("10.77.0.100/24"))
        self.active = self.wait_redundant("web", TIMEOUT_SECONDS)
        if manifest:
            self.apply(manifest)

    def _select(self, tree: Path) -> None:
        (self.folder / "next").symlink_to(tree)
        (self.folder / "next").rename(self.folder / "tree")

    def _run_dir(self, node: str) -> Path:
        return self.machine(node).root / load(self.folder / node / "node.yaml").run_dir.relative_to("/")

    def measure_agent(self, tree: Path) -> float:
        (standby,) = set(self.nodes) - {self.active}
        machine, log = self.machine(standby), self._run_dir(standby) / "agent.log"
        time.sleep(2)  # The agent writes its disk cache.
        self._select(tree)
        starts = log.read_text().count("store: received")
        machine.kill("agent")
        until(lambda: log.read_text().count("store: received") > starts, TIMEOUT_SECONDS, "the next agent")
        time.sleep(1)
        (pid,) = machine.processes("agent")
        return cpu_ticks(pid) / os.sysconf("SC_CLK_TCK")

    def measure_guard(self, tree: Path) -> float:
        time.sleep(PAUSE_SECONDS)
        active = self.wait_redundant("web", TIMEOUT_SECONDS)
        path = self._run_dir(active) / "guard.sock"
        self._select(tree)
        killed = self.machine(active).kill("guard")
        killed_at = time.monotonic()
        until(lambda: find_listener(path) not in (0, *killed), TIMEOUT_SECONDS, "the next guard", every=0.002)
        return time.monotonic() - killed_at


def find_listener(path: Path) -> int:
    """Return the PID of the process that listens on a Unix socket, or 0."""
    with socket.socket(socket.AF_UNIX) as sock:
        if sock.connect_ex(str(path)):
            return 0
        return int(struct.unpack("3i", sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0])


def measure_in_lab(trees: Sequence[Path], runs: int) -> Sequence[list[str]]:
    with Lab() as lab:
        cluster = SwitchableCluster(lab)
        cluster.boot(trees[0], UNIT_MANIFEST)
        agent = compare("agent, whole start", cluster.measure_agent, trees, runs)
    with Lab() as lab:
        cluster = SwitchableCluster(lab, profile="fast")
        cluster.boot(trees[0])
        label = f"guard, absence (lease {PROFILES['fast'].ttl * 1e3:.0f} ms)"
        return agent, compare(label, cluster.measure_guard, trees, runs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--base", help="an earlier commit to compare with")
    parser.add_argument("--runs", type=int, default=7)
    parser.add_argument("--imports-only", action="store_true", help="start no lab")
    options = parser.parse_args()
    (ROOT / "out").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=ROOT / "out") as directory:  # The lab's machines can see this directory.
        base = Path(directory)
        trees = [base, ROOT] if options.base else [ROOT]
        if options.base:
            archive = subprocess.check_output(["git", "-C", ROOT, "archive", options.base, "hasys"])
            subprocess.run(["tar", "-x", "-C", base], input=archive, check=True)
        for tree in trees:
            compileall.compile_dir(tree / "hasys", quiet=1)
        members = ("--node", "n1=127.0.0.1", "--node", "n2=127.0.0.2", "--witness", "w=127.0.0.3")
        init = [
            sys.executable,
            "-m",
            "hasys",
            "init",
            "--cluster",
            "bench",
            *members,
            "--save-to",
            str(base / "cluster"),
        ]
        subprocess.run(init, capture_output=True, check=True)
        config = base / "cluster/n1/node.yaml"
        rows = measure_commands(trees, options.runs)
        rows += [
            compare(f"{role}, imports", partial(measure_imports, role, config), trees, options.runs)
            for role in ("agent", "guard")
        ]
        if not options.imports_only:
            rows += measure_in_lab(trees, options.runs)
    print(describe_host())
    print(format_table(("", options.base, "this tree", "ratio") if options.base else ("", "time"), rows))


if __name__ == "__main__":
    main()
