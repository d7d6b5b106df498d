"""Measure the write outage after a database server fails, and check that no committed row is lost.

The benchmark compares PostgreSQL replicated by hasys with Patroni, in the same run and on the same kind of machines.
See bench/README.md.
"""

import argparse
import json
import statistics
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from pathlib import Path

from bench import patroni
from bench.failover import describe_host, format_table
from hasys.lab.database import Writer, install, version
from hasys.lab.lab import missing
from tests.support.lab.instrumented import Cluster, Lab

VIP = "10.77.0.100"
FAULTS = ("power loss", "switchover", "server killed")
OBSERVE_SECONDS = 2.0
"""How long observation continues after the client can write again."""


class DatabaseProduct(ABC):
    """A product that replicates a database across two machines and keeps an address on the primary."""

    name: str
    setup_commands: int
    """The number of commands that a user types on three bare Debian machines before clients can write.

    bench/README.md lists them.
    """
    edited_files: int
    """The number of files that the user edits during that setup."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.password_file = lab.record.data / "n1/.pgpass"

    @abstractmethod
    def stabilize(self) -> str:
        """Undo the last fault, wait until another would lose no committed row, and return the primary's name."""

    @abstractmethod
    def switchover(self) -> None:
        """Perform a planned switchover."""


class Hasys(DatabaseProduct):
    """hasys with two nodes and a witness."""

    setup_commands, edited_files = 8, 0

    def __init__(self, lab: Lab, profile: str) -> None:
        super().__init__(lab)
        self.name = f"hasys, profile {profile}"
        self.cluster = Cluster(lab, profile=profile)
        self.cluster.start()
        lab.record.data.chmod(0o711)  # the database user needs access
        for name in self.cluster.nodes:
            install(self.cluster.machine(name))
        self.cluster.wait_ready()
        manifest = lab.record.data / "db.yaml"
        new_command = self.cluster.command("new", "postgresql", "--address", f"{VIP}/24", "--save-to", str(manifest))
        first = self.cluster.machine("n1")
        first.run("env", f"HOME={first.disk}", *new_command)
        self.cluster.apply(manifest.read_text())

    def stabilize(self) -> str:
        return self.cluster.settle("db")

    def switchover(self) -> None:
        self.cluster.hasys("switchover", "db", timeout=60)


class Patroni(DatabaseProduct):
    """Patroni with etcd and vip-manager."""

    setup_commands, edited_files = 12, 7

    def __init__(self, lab: Lab, *, fastest: bool) -> None:
        super().__init__(lab)
        self.name = "Patroni, as fast as permitted" if fastest else "Patroni"
        timing = patroni.FASTEST_TIMING if fastest else {}
        self._cluster = patroni.PatroniCluster(lab, {"n1": 1, "n2": 2}, "w", VIP, int(version()), timing)

    def stabilize(self) -> str:
        return self._cluster.stabilize()

    def switchover(self) -> None:
        self._cluster.switchover()


PRODUCTS: dict[str, Callable[[Lab], DatabaseProduct]] = {
    "hasys": lambda lab: Hasys(lab, "default"),
    "hasys-fast": lambda lab: Hasys(lab, "fast"),
    "patroni": lambda lab: Patroni(lab, fastest=False),
    "patroni-fast": lambda lab: Patroni(lab, fastest=True),
}


@dataclass
class Series:
    """The results of all runs of one fault on one product. The field names are keys of the JSON output."""

    product: str
    fault: str
    outages: list[float] = field(default_factory=list)
    """The outage of each run, in seconds."""
    lost: int = 0
    """The number of committed rows that were missing after any of these runs or an earlier one."""

    def table_row(self) -> list[str]:
        median, worst = statistics.median(self.outages), max(self.outages)
        return [self.product, self.fault, str(len(self.outages)), f"{median:.2f} s", f"{worst:.2f} s", str(self.lost)]


def measure(product: DatabaseProduct, writer: Writer, series: Series) -> None:
    """Inject the fault once, and observe until the product is ready for the next fault."""
    active = product.stabilize()
    writer.wait_answer(60)
    machine = product.lab.machines[active]
    start = time.monotonic()
    match series.fault:
        case "power loss":
            product.lab.power_off(active)
        case "switchover":
            product.switchover()
        case "server killed":
            machine.kill("postgres")
    writer.wait_answer(180, since=time.monotonic())
    time.sleep(OBSERVE_SECONDS)
    product.stabilize()
    series.outages.append(writer.outage(start).longest)
    series.lost = max(series.lost, writer.lost())
    note = f"{series.outages[-1]:.3f} s, {series.lost} rows lost"
    print(f"{product.name}: {series.fault} {len(series.outages)}: {note}", file=sys.stderr, flush=True)


def main() -> int:
    """Run the benchmark and print the results. Return 1 if hasys lost a committed row."""
    parser = argparse.ArgumentParser(prog="bench.databases", description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="how often each fault (default 5)")
    parser.add_argument("--product", action="append", choices=sorted(PRODUCTS), help="only these (default: all)")
    parser.add_argument("--fault", action="append", choices=FAULTS, help="only these (default: all)")
    parser.add_argument("--json", type=Path, help="also write everything there")
    options = parser.parse_args()
    missing_requirement = missing()
    if missing_requirement:
        print(f"bench/databases {missing_requirement}", file=sys.stderr)
        return 1
    print(describe_host())
    results: list[Series] = []
    for name in options.product or PRODUCTS:
        with Lab() as lab:
            product = PRODUCTS[name](lab)
            product.stabilize()
            writer = Writer(lab, VIP, product.password_file)
            for fault in options.fault or FAULTS:
                results.append(Series(product.name, fault))
                for _ in range(options.runs):
                    measure(product, writer, results[-1])
            print(f"{product.name}: {product.setup_commands} commands typed, {product.edited_files} files edited")
    header = ("product", "fault", "runs", "median", "worst", "confirmed rows lost")
    print("\nTime without a confirmed write\n" + format_table(header, [series.table_row() for series in results]))
    if options.json:
        options.json.write_text(json.dumps([asdict(series) for series in results], indent=1) + "\n")
    return 1 if any(series.lost for series in results if series.product.startswith("hasys")) else 0


if __name__ == "__main__":
    sys.exit(main())
