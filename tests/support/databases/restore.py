"""A lab cluster with replicated PostgreSQL, a pgBackRest repository and a client that writes continuously."""

import json
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from hasys.lab import database
from hasys.lab.shell import until
from tests.support.databases.harness import RECOVERY_SECONDS, VIP, DatabaseHarness, start_writer
from tests.support.databases.postgresql import CONNINFO
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, Lab

_SETTINGS = "archive_mode = on\ntrack_commit_timestamp = on\n"


@dataclass(frozen=True)
class BackedUpDatabase:
    """The group ``db``, whose table ``t`` has the row number ``n`` and the time of its insertion."""

    cluster: Cluster
    connection: str
    repository: Path

    def sql(self, statement: str) -> list[str]:
        """Run a statement from the client, and return its rows."""
        return self.cluster.lab.client.run("psql", "-qXtA", self.connection, "-c", statement).splitlines()

    def start_writer(self) -> DatabaseHarness:
        insert = f'psql -qX "{self.connection}" -c "insert into t values ($n)"'
        query = ("psql", "-qXtA", self.connection, "-c", "select n from t")
        return start_writer(self.cluster, "postgres", insert, query)

    def wait_for_standbys(self, count: int) -> None:
        """Wait until the group runs and ``count`` standbys are in sync."""

        def count_standbys() -> int:
            (status,) = json.loads(self.cluster.hasys("postgresql", "status", "db", "-o", "json"))
            return sum(replica["canTakeOver"] for replica in status["replicas"])

        self.cluster.wait_running("db", timeout=RECOVERY_SECONDS)
        until(lambda: count_standbys() == count, RECOVERY_SECONDS, f"{count} standbys to be in sync")
        if self.cluster.witness:
            self.cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)

    def back_up(self) -> None:
        """Take a backup, and wait for the next second, because pgBackRest records its end in whole seconds."""
        self.cluster.hasys("postgresql", "backup", "run", "db", timeout=300)
        (second,) = self.sql("select date_trunc('second', now())")
        until(lambda: self.sql(f"select now() > timestamptz '{second}' + '1s'") == ["t"], 10, "the next second")


@contextmanager
def backed_up_database(
    *schedule: str, create_cluster: Callable[[Lab], Cluster] = Cluster, lab_class: type[Lab] = Lab
) -> Iterator[BackedUpDatabase]:
    """Yield a redundant database with one backup. ``schedule`` are options of ``hasys postgresql backup setup``."""
    with lab_or_skip(lab_class) as lab:
        cluster = create_cluster(lab)
        cluster.start()
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        (repository := lab.record.data / "repository").mkdir()
        shutil.chown(repository, "postgres", "postgres")
        for machine in map(cluster.machine, cluster.nodes):
            database.install(machine, starts=False)
            (machine.disk / f"etc-postgresql/{database.version()}/main/conf.d/test.conf").write_text(_SETTINGS)
        cluster.wait_ready()
        manifest, first = lab.record.data / "db.yaml", cluster.machine("n1")
        first.run("pg_ctlcluster", database.version(), "main", "start", timeout=120)
        create = cluster.command("new", "postgresql", "--address", f"{VIP}/24", "--save-to", str(manifest), "--apply")
        first.run("env", f"HOME={first.disk}", *create, timeout=120)
        cluster.apply(manifest.read_text())  # A no-op that makes the lab monitor these resources.
        result = BackedUpDatabase(cluster, f"{CONNINFO} passfile={first.disk}/.pgpass", repository)
        result.wait_for_standbys(1)
        result.sql("create table t (n int, inserted timestamptz default clock_timestamp())")
        # pgBackRest locks a stanza by its name in /tmp, which the labs that run at the same time share.
        location = ("--repository", str(repository), "--no-encryption", "--stanza", f"db{os.getpid()}")
        cluster.hasys("postgresql", "backup", "setup", "db", *location, *schedule, timeout=120)
        result.back_up()
        yield result
