"""Test that a logical subscriber misses no change while its publisher switches and fails over at random.

``HASYS_MOVES`` sets the number of moves, ``HASYS_SEED`` their order, and ``HASYS_POSTGRESQL`` the version.
"""

import json
import os
import random
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from hasys.lab.database import Writer
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from hasys.resources.postgresql.slots.slot import NATIVE_SYNC_VERSION
from tests.support.databases.harness import RECOVERY_SECONDS, SEED, VIP
from tests.support.databases.postgresql_versions import DEFAULT_VERSION, install
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

MOVES = int(os.environ.get("HASYS_MOVES", "50"))
FAULTS = ("switchover", "switchover", "power", "power", "cut")
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")


def add_settings(machine: Machine, *lines: str) -> None:
    file = f"/etc/postgresql/{DEFAULT_VERSION}/main/conf.d/own.conf"
    machine.run("sh", "-c", f'printf "%s\\n" "$@" > {file}', "-", *lines)
    machine.run("pg_ctlcluster", str(DEFAULT_VERSION), "main", "start", timeout=120)


def start_publisher(cluster: Cluster) -> Path:
    """Create the group, and return the file with the password of the role ``postgres``."""
    cluster.start()
    cluster.lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
    for name in cluster.nodes:
        install(cluster.machine(name), starts=False)
        add_settings(cluster.machine(name), "wal_level = logical")
    cluster.wait_ready()
    first, manifest = cluster.machine("n1"), cluster.lab.record.data / "db.yaml"
    args = ("new", "postgresql", "--address", f"{VIP}/24", "--save-to", str(manifest), "--apply")
    first.run("env", f"HOME={first.disk}", *cluster.command(*args), timeout=120)
    cluster.apply(manifest.read_text())  # A no-op that makes the lab monitor these resources.
    cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)
    return first.disk / ".pgpass"


def start_subscriber(machine: Machine, passwords: Path) -> Callable[[str], str]:
    """Subscribe to the table ``t`` through the virtual IP, and return a function that runs SQL on the subscriber."""
    install(machine, starts=False)
    add_settings(machine, "wal_receiver_timeout = 3s", "wal_retrieve_retry_interval = 200ms")

    def run_sql(statement: str) -> str:
        return machine.run(*AS_POSTGRES, "psql", "-qXtAc", statement)

    password = passwords.read_text().splitlines()[0].rpartition(":")[2]
    # Only a keepalive ends a login that a move has interrupted. wal_receiver_timeout applies once streaming has begun.
    timeouts = "tcp_user_timeout=2000 keepalives_idle=1 keepalives_interval=1"
    source = f"host={VIP} user=postgres dbname=postgres password={password} {timeouts}"
    options = " with (failover = true)" if DEFAULT_VERSION >= NATIVE_SYNC_VERSION else ""
    run_sql("create table t (n int primary key)")
    run_sql(f"create subscription changes connection '{source}' publication everything{options}")
    return run_sql


def would_survive(cluster: Cluster) -> bool:
    try:
        slots = json.loads(cluster.hasys("postgresql", "slots", "db", "-o", "json"))
    except LabError:  # No primary is running.
        return False
    return {slot["name"]: slot["survives"] for slot in slots if not slot["member"]} == {"changes": True}


def wait_for_writes(writer: Writer) -> None:
    before = len(writer.confirmed())
    until(lambda: len(writer.confirmed()) > before + 20, RECOVERY_SECONDS, "the client to write again", every=0.5)


def inject_fault(cluster: Cluster, fault: str, active: str) -> None:
    if fault == "switchover":
        cluster.hasys("switchover", "db", timeout=120)
    elif fault == "power":
        cluster.lab.power_off(active)
    else:
        cluster.machine(active).drop()


@pytest.mark.timeout(7200)
@pytest.mark.skipif(not DEFAULT_VERSION, reason="needs PostgreSQL: make databases")
def test_subscriber_misses_no_change_across_random_switchovers_and_failovers() -> None:
    """The subscriber is sometimes disabled for several moves. Before PostgreSQL 17, it may get discarded commits."""
    rng, counts = random.Random(SEED), Counter[str]()
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        passwords = start_publisher(cluster)
        writer = Writer(lab, VIP, passwords)
        writer.ask("create publication everything for table t")
        on_subscriber = start_subscriber(lab.client, passwords)
        until(lambda: would_survive(cluster), RECOVERY_SECONDS, "the standby to copy the slot")
        for number in range(MOVES):
            active, fault = cluster.wait_redundant("db", timeout=RECOVERY_SECONDS), rng.choice(FAULTS)
            action = rng.choice(("enable", "enable", "enable", "disable"))
            on_subscriber(f"alter subscription changes {action}")
            writer.ask(f"create table scratch (n int); drop table scratch; comment on table t is '{number}'")
            writer.ask("vacuum pg_class, pg_attribute")
            wait_for_writes(writer)
            print(f"{number}: {fault} {active}", flush=True)
            inject_fault(cluster, fault, active)
            cluster.wait_running("db", next(name for name in cluster.nodes if name != active), RECOVERY_SECONDS)
            wait_for_writes(writer)
            cluster.restore()
            counts[fault] += 1
        cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)
        on_subscriber("alter subscription changes enable")
        acknowledged, committed = writer.confirmed(), set(map(int, writer.ask("select n from t").split()))
        writer.ask("insert into t values (-1)")
        try:
            until(lambda: on_subscriber("select n from t where n = -1").strip(), 120, "the last row", every=0.5)
        except TimeoutError as e:
            e.add_note(lab.client.run("tail", "-n", "30", f"/var/log/postgresql/postgresql-{DEFAULT_VERSION}-main.log"))
            e.add_note(cluster.hasys("postgresql", "slots", "db"))
            raise
        finally:
            events = cluster.hasys("events", "db", "--limit", "5000")
            print("\n".join(line for line in events.splitlines() if "Slot" in line))
        received = set(map(int, on_subscriber("select n from t").split()))
        published = set(map(int, writer.ask("select n from t").split()))
        missed = (acknowledged | committed) - received
        print(
            f"{dict(counts)}: {len(acknowledged)} acknowledged, {len(missed)} missed, {len(received - published)} extra"
        )
        assert not missed
        assert "SlotsLost" not in events
        assert "SlotConsumerAtRisk" not in events
        assert received <= published or (DEFAULT_VERSION < NATIVE_SYNC_VERSION and "SlotConsumerAhead" in events)
        until(lambda: would_survive(cluster), RECOVERY_SECONDS, "the standby to report its copy")
