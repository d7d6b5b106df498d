"""A replicated PostgreSQL behind a pooler in a lab, and the clients of its tests."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hasys.lab.database import install
from hasys.lab.shell import until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

DATABASE_VIP, POOLER_VIP = "10.77.0.100", "10.77.0.102"
PASSWORD = "made-for-the-test"
SKIP_REASON = "needs PostgreSQL and PgBouncer: make test-setup"
IS_INSTALLED = Path("/usr/sbin/pgbouncer").exists() and Path("/usr/bin/pg_createcluster").exists()
TIMEOUT_SECONDS = 90.0
_MANIFEST = """
apiVersion: hasys/v1
kind: Group
metadata: {{name: db}}
spec: {{nodes: [{{name: n1, priority: 100}}, {{name: n2, priority: 50}}]}}
---
apiVersion: hasys/v1
kind: PostgreSQL
metadata: {{name: db-server, group: db}}
spec: {{cluster: {cluster}, firstCopy: n1, clients: [{clients}]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: db-ip, group: db}}
spec: {{address: {address}/24, after: [db-server]}}
"""


def conninfo(user: str = "app", password: str = PASSWORD, database: str = "shop", options: str = "") -> str:
    """Return a connection string for the pooler."""
    return f"host={POOLER_VIP} port=6432 user={user} password={password} dbname={database} {options}"


@dataclass
class PooledCluster:
    """A cluster with the groups db and db-pooler. The role app owns the database shop, which has pgbench's tables."""

    cluster: Cluster

    def sql(self, statement: str, connection: str = conninfo()) -> str:
        """Run a statement through the pooler on a new connection."""
        return self.cluster.lab.client.run("psql", "-qXtAw", connection, "-c", statement, timeout=60).strip()

    def sql_on(self, node: str, statement: str) -> str:
        """Run a statement as the superuser on a node."""
        psql = ("runuser", "-u", "postgres", "--", "psql", "-qXtA", "-v", "ON_ERROR_STOP=1", "-c", statement)
        return self.cluster.machine(node).run("env", "-C", "/", *psql).strip()

    def settle(self) -> str:
        """Undo all faults, wait until both groups are redundant, and return the node of the primary."""
        self.cluster.settle("db-pooler", timeout=TIMEOUT_SECONDS)
        return self.cluster.wait_settled("db", timeout=TIMEOUT_SECONDS)

    def events(self, reason: str) -> list[dict[str, Any]]:
        events = json.loads(self.cluster.hasys("config", "get", "events", "-o", "json"))["items"]
        return [event for event in events if event["reason"] == reason]

    def count_transactions(self) -> int:
        return int(self.sql("select count(*) from pgbench_history"))

    def wait_for_transactions(self) -> None:
        """Wait until pgbench has committed again."""
        before = self.count_transactions()
        until(lambda: self.count_transactions() > before, TIMEOUT_SECONDS, "pgbench to commit")


@contextmanager
def pooled_cluster(clients: str = "10.77.0.0/24") -> Iterator[PooledCluster]:
    """Protect a database that has data, admit the network ``clients``, and add a pooler. Both groups run on n1."""
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        for name in cluster.nodes:
            install(cluster.machine(name), starts=name == "n1")
        pooled, first = PooledCluster(cluster), cluster.machine("n1")
        pooled.sql_on("n1", f"create user app password '{PASSWORD}'")
        pooled.sql_on("n1", "create database shop owner app")
        first.run("pgbench", "-qi", conninfo().replace(f"{POOLER_VIP} port=6432", "127.0.0.1"), timeout=60)
        name = "/".join(first.run("pg_lsclusters", "-h").split()[:2])
        cluster.wait_ready()
        networks = clients or f"{lab.client.address()}/32"
        cluster.apply(_MANIFEST.format(cluster=name, clients=networks, address=DATABASE_VIP))
        cluster.wait_running("db", timeout=TIMEOUT_SECONDS)
        output = cluster.hasys("postgresql", "pooler", "db", "--address", f"{POOLER_VIP}/24", timeout=TIMEOUT_SECONDS)
        assert f"clients connect to {POOLER_VIP} port 6432" in output
        pooled.settle()
        yield pooled


class Pgbench:
    """A run of pgbench through the pooler. pgbench fails if any client loses its connection or gets an error."""

    def __init__(self, pooled: PooledCluster, name: str, options: Sequence[str]) -> None:
        lab = pooled.cluster.lab
        self._client, self._log_prefix = lab.client, lab.record.data / f"pgbench-{name}"
        self._output = lab.record.data / f"pgbench-{name}-output"
        with self._output.open("wb") as output:
            self._process = lab.client.spawn(
                "pgbench", "-n", "-T", "86400", "-l", f"--log-prefix={self._log_prefix}", *options, conninfo(),
                output=output.fileno(),
            )  # fmt: skip

    def check_running(self) -> None:
        output = self._output.read_text()
        assert self._process.poll() is None, output
        assert "error" not in output

    def finish(self) -> list[float]:
        """End the run, check that it had no error, and return the time of each commit in seconds since 1970."""
        self.check_running()
        for pid in self._client.processes(f"--log-prefix={self._log_prefix}"):
            os.kill(pid, signal.SIGALRM)  # The signal by which pgbench notices the end of its duration.
        status, output = self._process.wait(TIMEOUT_SECONDS), self._output.read_text()
        assert status == 0, output
        assert re.search(r"^number of failed transactions: 0 ", output, re.M), output
        logs = self._log_prefix.parent.glob(f"{self._log_prefix.name}.*")
        rows = (line.split() for log in logs for line in log.read_text().splitlines())
        return sorted(int(row[4]) + int(row[5]) / 1e6 for row in rows)


class PsqlSession:
    """One connection to the pooler that stays open. psql exits if it loses the connection."""

    def __init__(self, pooled: PooledCluster) -> None:
        command = pooled.cluster.lab.client.command("psql", "-qXtAw", "-v", "ON_ERROR_STOP=1", conninfo())
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        pooled.cluster.lab.on_close(self.close)
        assert self.query("select 1") == "1"

    def send(self, statement: str) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(f"{statement};\n")
        self._process.stdin.flush()

    def receive(self) -> str:
        """Return the next line of output, which is a value or an error."""
        assert self._process.stdout is not None
        return self._process.stdout.readline().strip()

    def query(self, statement: str) -> str:
        self.send(statement)
        return self.receive()

    def close(self) -> None:
        self._process.kill()
        self._process.communicate(timeout=TIMEOUT_SECONDS)
