"""Compare MariaDB in a replicated directory with a plain directory and with its own semi-synchronous replication.

    python -m bench.mariadb [--rows 400000] [--rows 4000000] [--workload oltp_write_only] [--mode WriteBack]

Requires root, mariadb-server and sysbench. All servers and both workers run on this machine and its disk.

Every server that takes writes syncs its redo log at each commit. The other durability settings are:

    plain              one copy, no binary log
    hasys              no binary log; a commit returns when it is on both disks
    semi-sync          sync_binlog=1 and AFTER_SYNC; a commit returns when it is in the replica's page cache
    semi-sync-durable  also sync_relay_log=1; a commit returns when it is on both disks

A replica does not sync the transactions that it applies, and its connection has no TLS. It may fall behind during a
run, which a failover would have to wait for. "Sustained" therefore includes the time until it has caught up.
The products take turns in each round, and all figures are medians. The CPU time is that of the servers and workers.
"""

import argparse
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench.failover import describe_host, format_table
from bench.replication import MODES, cpu_seconds
from hasys.lab.shell import run
from tests.support.directories.environment import NEVER_DROPPED, create_environment, wait_until
from tests.support.ports import free_port

TABLES = 2
TIMEOUT_SECONDS = 900
BASELINES = {"semi-sync": 0, "semi-sync-durable": 1}
"""The ``sync_relay_log`` of each baseline."""
SOURCE_OPTIONS = (
    "--server-id=1",
    "--log-bin=binary",
    "--sync-binlog=1",
    "--rpl-semi-sync-master-enabled",
    "--rpl-semi-sync-master-wait-point=AFTER_SYNC",
)
REPLICA_OPTIONS = ("--server-id=2", "--rpl-semi-sync-slave-enabled", "--innodb-flush-log-at-trx-commit=2")


@dataclass(frozen=True)
class Server:
    """A running MariaDB server."""

    socket: Path
    port: int

    def query(self, text: str) -> str:
        """Run SQL statements, and return their output."""
        return run("mariadb", "--no-defaults", "-S", str(self.socket), "-Ne", text, timeout=TIMEOUT_SECONDS).strip()

    def status(self, name: str) -> int:
        """Return a status variable."""
        return int(self.query(f"show global status like '{name}'").split()[1])

    def sysbench(self, rows: int, *args: str) -> str:
        """Run sysbench on tables with this many rows in total, and return its output."""
        tables = f"--tables={TABLES}", f"--table-size={rows // TABLES}"
        login = f"--mysql-socket={self.socket}", "--mysql-user=root"
        return run("sysbench", *login, *tables, *args, timeout=TIMEOUT_SECONDS)


@dataclass(frozen=True)
class Product:
    """A server under test. The command lines of all its processes have a path below ``root``."""

    root: Path
    server: Server
    replica: Server | None = None


@dataclass(frozen=True)
class Sample:
    """The transactions per second of one run, and the CPU seconds of each transaction."""

    rate: float
    sustained: float
    cpu: float


@contextmanager
def running_server(data: Path, *options: str) -> Iterator[Server]:
    """Run a server on a data directory, and kill it afterwards."""
    with tempfile.TemporaryDirectory() as run_dir:
        server, log = Server(Path(run_dir, "socket"), free_port()), Path(run_dir, "log")
        paths = f"--datadir={data}", f"--socket={server.socket}", f"--log-error={log}", f"--tmpdir={run_dir}"
        network = "--bind-address=127.0.0.1", f"--port={server.port}", "--skip-name-resolve"
        command = "mariadbd", "--no-defaults", "--user=root", *paths, *network, *options
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
            try:
                wait_until(lambda: server.socket.exists() or process.poll() is not None, "MariaDB listens")
                assert process.poll() is None, log.read_text()
                yield server
            finally:
                process.kill()


def create_database(data: Path, rows: int) -> None:
    """Create the data directory of which every server gets a copy."""
    run("mariadb-install-db", "--no-defaults", "--user=root", f"--datadir={data}", timeout=TIMEOUT_SECONDS)
    with running_server(data, "--innodb-buffer-pool-size=1G", "--innodb-doublewrite=0") as server:
        server.query("create database sbtest; create user replica; grant replication slave on *.* to replica")
        server.sysbench(rows, f"--threads={TABLES}", "oltp_read_write", "prepare")
        server.query("shutdown")
        wait_until(lambda: not any(data.glob("*.pid")), "MariaDB has stopped")


@contextmanager
def running_products(root: Path, template: Path, modes: Sequence[str], *options: str) -> Iterator[dict[str, Product]]:
    """Start all products, each on its own copy of the database."""
    with ExitStack() as stack:

        def start(data: Path, *more: str) -> Server:
            data.parent.mkdir(exist_ok=True)
            run("cp", "-a", "--sparse=never", str(template), str(data), timeout=TIMEOUT_SECONDS)
            return stack.enter_context(running_server(data, "--innodb-flush-log-at-trx-commit=1", *options, *more))

        products = {"plain": Product(root / "plain", start(root / "plain/db"))}
        for mode in modes:
            base, write_back = root / MODES[mode], ("data",) if mode == "WriteBack" else ()
            pair = stack.enter_context(create_environment(base, direct=True, write_back=write_back, **NEVER_DROPPED))
            pair.start()
            pair.wait_in_sync(*pair.nodes)
            products[MODES[mode]] = Product(base, start(pair.nodes[0].path / "db"))
        source, replica = start(root / "semi/source", *SOURCE_OPTIONS), start(root / "semi/replica", *REPLICA_OPTIONS)
        replica.query(
            f"change master to master_host='127.0.0.1', master_port={source.port}, master_user='replica', "
            "master_use_gtid=slave_pos; start slave"
        )
        wait_until(lambda: source.status("Rpl_semi_sync_master_clients") == 1, "the replica is connected")
        run("sync", "--file-system", str(root), timeout=TIMEOUT_SECONDS)
        yield products | dict.fromkeys(BASELINES, Product(root / "semi", source, replica))
        assert source.status("Rpl_semi_sync_master_no_tx") == 0, "some commits did not wait for the replica"


def measure(name: str, product: Product, rows: int, *args: str) -> Sample:
    """Run sysbench once, and wait until the replica has applied everything."""
    if product.replica is not None:
        product.replica.query(f"set global sync_relay_log={BASELINES[name]}")
    cpu_before = cpu_seconds(product.root)
    match = re.search(r"transactions: +(\d+) +\(([\d.]+)", product.server.sysbench(rows, *args, "run"))
    assert match
    count, rate, ended = int(match[1]), float(match[2]), time.monotonic()
    if product.replica is not None:
        product.replica.query(f"select master_gtid_wait('{product.server.query('select @@gtid_binlog_pos')}')")
    sustained = count / (count / rate + time.monotonic() - ended)
    return Sample(rate, sustained, (cpu_seconds(product.root) - cpu_before) / count)


def format_rounds(workload: str, rounds: Sequence[Mapping[str, Sample]]) -> str:
    """Return a table with one row for each product."""
    others = "plain", *BASELINES
    rows = [
        (
            workload,
            name,
            f"{median(samples[name].rate for samples in rounds):,.0f}",
            f"{median(samples[name].sustained for samples in rounds):,.0f}",
            f"{median(samples[name].cpu for samples in rounds) * 1000:.2f}",
            *(f"{median(samples[name].rate / samples[other].rate for samples in rounds):.2f}" for other in others),
        )
        for name in rounds[0]
    ]
    return format_table(("load", "product", "per second", "sustained", "CPU ms", *(f"to {o}" for o in others)), rows)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, action="append", help="may be repeated; default: 400000 and 4000000")
    parser.add_argument("--workload", action="append", help="may be repeated; default: oltp_read_write")
    parser.add_argument("--mode", action="append", choices=MODES, help="default: WriteThrough, as in 'hasys protect'")
    parser.add_argument("--pool-bytes-per-row", type=int, default=84, help="the default holds a third of the data")
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--seconds", type=int, default=3, help="the duration of each run")
    parser.add_argument("--rounds", type=int, default=3, help="the number of rounds after one that warms up")
    args = parser.parse_args(arguments)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the servers
    print(describe_host())
    for rows in args.rows or (400_000, 4_000_000):
        with tempfile.TemporaryDirectory() as directory:
            root, pool = Path(directory), f"--innodb-buffer-pool-size={max(8, rows * args.pool_bytes_per_row >> 20)}M"
            create_database(root / "template", rows)
            with running_products(root, root / "template", args.mode or ("WriteThrough",), pool) as products:
                for workload in args.workload or ("oltp_read_write",):
                    load = f"--threads={args.clients}", f"--time={args.seconds}", workload
                    rounds = [
                        {name: measure(name, product, rows, *load) for name, product in products.items()}
                        for _ in range(1 + args.rounds)
                    ]
                    print(format_rounds(f"{workload}, {rows:,} rows", rounds[1:]), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
