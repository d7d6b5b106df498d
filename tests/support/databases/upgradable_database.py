"""A replicated PostgreSQL in a lab cluster whose servers also have a newer major version, and a client that writes."""

import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.lab import database
from hasys.lab.cluster import group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.support.databases import postgresql_versions
from tests.support.databases.harness import VIP
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

TIMEOUT_SECONDS = 120.0
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--", "env", "--chdir=/")
PASSWORD = "chosen-long-ago"
_MANIFEST = """---
apiVersion: hasys/v1
kind: PostgreSQL
metadata: {{name: server, group: db}}
spec: {{cluster: {cluster}, firstCopy: n1, clients: [10.77.0.0/24], {spec}}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: ip, group: db}}
spec: {{address: {address}/24, interface: eth0, after: [server]}}
"""


@dataclass(frozen=True)
class UpgradableDatabase:
    """The group ``db``, which started on n1."""

    cluster: Cluster
    writer: database.Writer

    def upgrade(self, *options: str, timeout: float = TIMEOUT_SECONDS) -> str:
        """Run ``hasys postgresql upgrade db`` and return its output. Raises ``CommandFailed``."""
        return self.cluster.hasys("postgresql", "upgrade", "db", "--yes", *options, timeout=timeout)

    def query(self, statement: str) -> str:
        """Run a statement through the virtual IP."""
        return self.writer.ask(statement).strip()

    def major_version(self) -> int:
        return int(self.query("show server_version_num")) // 10000

    def rows(self) -> set[int]:
        return set(map(int, self.query("select n from t").split()))

    def wait_for_writes(self) -> None:
        self.writer.wait_answer(TIMEOUT_SECONDS)

    def wait_redundant(self) -> str:
        """Wait until the group is redundant and the client writes, and return the Active."""
        active = self.cluster.wait_redundant("db", timeout=TIMEOUT_SECONDS)
        self.wait_for_writes()
        return active

    def longest_pause(self, since: float) -> float:
        """Return the longest time without an acknowledged commit."""
        return self.writer.outage(since, time.monotonic()).longest

    def host_path(self, node: str, path: str) -> Path:
        """Return the path under which the test reaches a file of PostgreSQL, even while the machine is off."""
        mount = next(mount for mount in database.FOLDERS if path.startswith(mount))
        return Path(self.cluster.machine(node).devices[mount] + path.removeprefix(mount))

    def quarantine(self, node: str) -> list[Path]:
        """Return the directories of a node's quarantine entries."""
        config = str(self.cluster.folder / node / "node.yaml")
        listed = self.cluster.on_node(node, "data", "quarantine", "list", "-o", "json", "--config", config)
        return [Path(entry["location"]) for entry in json.loads(listed.stdout)]

    def query_quarantine(self, node: str, entry: Path, statement: str) -> str:
        """Start a quarantined database with the commands of its README, and run a statement in it."""
        machine = self.cluster.machine(node)
        start, psql, stop = re.findall(r"^  (/.*)$", machine.run("cat", str(entry / "README")), re.M)

        def run(command: str) -> str:
            script = f'cd "$0" && {command}'
            return machine.run(*AS_POSTGRES, "sh", "-ec", script, str(entry), statement, timeout=TIMEOUT_SECONDS)

        run(f"{start} >/dev/null")
        # pg_ctl returns while the server still replays its WAL.
        is_ready = f"{psql.replace('/psql ', '/pg_isready ')} || true"
        until(lambda: "accepting connections" in run(is_ready), TIMEOUT_SECONDS, "the end of the recovery", every=0.2)
        return run(f'{psql} -XAtc "$1" && {stop} >/dev/null').strip()

    def wait_for_slot_on_standby(self, name: str) -> None:
        """Wait until n2 has restarted to load a new logical slot, which would otherwise interrupt an upgrade."""

        def is_loaded() -> bool:
            with suppress(LabError):  # The server is restarting.
                return name in run_sql(self.cluster.machine("n2"), "select slot_name from pg_replication_slots").split()
            return False

        until(is_loaded, TIMEOUT_SECONDS, f"n2 to load the slot {name}", every=0.5)
        self.wait_redundant()


def run_sql(machine: Machine, *statements: str) -> str:
    """Run statements on a machine's own server."""
    options = [option for statement in statements for option in ("-c", statement)]
    psql = (str(postgresql_versions.bin_dir() / "psql"), "-XAtq", "-p", "5432", "-v", "ON_ERROR_STOP=1")
    return machine.run(*AS_POSTGRES, *psql, *options, timeout=TIMEOUT_SECONDS).strip()


@contextmanager
def upgradable_database(
    old: int, new: int, *, name: str = "", spec: str = "", customize: Callable[[Machine], None] = lambda machine: None
) -> Iterator[UpgradableDatabase]:
    """Run the instance ``name``, by default Debian's ``OLD/main``, on two servers. ``spec`` adds fields.

    ``customize`` is called for each server while that default instance runs, and must leave ``name`` running.
    """
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        for machine in map(cluster.machine, cluster.nodes):
            postgresql_versions.install_programs(machine, new)
            postgresql_versions.install(machine, old)
            customize(machine)
        run_sql(
            cluster.machine("n1"),
            "set password_encryption = 'scram-sha-256'",
            f"alter role postgres password '{PASSWORD}'",
        )
        passwords = lab.record.data / "pgpass"
        passwords.write_text(f"*:*:*:postgres:{PASSWORD}\n")
        passwords.chmod(0o600)
        cluster.wait_ready()
        cluster.apply(group_manifest("db") + _MANIFEST.format(cluster=name or f"{old}/main", address=VIP, spec=spec))
        assert cluster.wait_redundant("db", timeout=TIMEOUT_SECONDS) == "n1"
        result = UpgradableDatabase(cluster, database.Writer(lab, VIP, passwords))
        result.wait_for_writes()
        yield result
