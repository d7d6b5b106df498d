"""Test what the clients of a pooler see in switchovers, long transactions, crashes and changes of the access rules.

``HASYS_SWITCHOVERS`` sets the number of switchovers under pgbench.
"""

import itertools
import json
import os
import re
import statistics
import time
from collections.abc import Iterator

import pytest

from hasys.lab.cluster import CommandFailed, group_of
from hasys.lab.shell import LabError, until
from hasys.resources.pooler.config_files import PREPARED_STATEMENTS_VERSION
from tests.support.databases.pooler import (
    IS_INSTALLED,
    PASSWORD,
    SKIP_REASON,
    TIMEOUT_SECONDS,
    Pgbench,
    PooledCluster,
    PsqlSession,
    conninfo,
    pooled_cluster,
)

pytestmark = [pytest.mark.timeout(600), pytest.mark.skipif(not IS_INSTALLED, reason=SKIP_REASON)]

SWITCHOVERS = int(os.environ.get("HASYS_SWITCHOVERS", "500"))
OTHER_NODE = {"n1": "n2", "n2": "n1"}
SERVER_ADDRESS = "select inet_server_addr()"


@pytest.fixture(scope="module")
def shared() -> Iterator[PooledCluster]:
    with pooled_cluster(clients="") as pooled:  # The nodes are not among the clients, so hasys must admit them.
        yield pooled


@pytest.fixture
def pooled(shared: PooledCluster) -> PooledCluster:
    shared.settle()
    return shared


def _separate_groups(pooled: PooledCluster) -> tuple[str, str]:
    """Run the primary and the pooler on different nodes, and return those nodes."""
    pooler_node = str(pooled.cluster.group("db-pooler")["active"])
    if pooled.settle() == pooler_node:
        pooled.cluster.hasys("switchover", "db", timeout=60)
    return pooled.settle(), pooler_node


def _login_error(pooled: PooledCluster, connection: str) -> str:
    try:
        pooled.sql("select 1", connection)
    except LabError as e:
        return str(e)
    return ""


def _wait_for_sleeping_query(pooled: PooledCluster, node: str) -> None:
    query = "select 1 from pg_stat_activity where wait_event = 'PgSleep'"
    until(lambda: pooled.sql_on(node, query), TIMEOUT_SECONDS, "the query to run")


@pytest.mark.timeout(600 + 30 * SWITCHOVERS)
def test_pgbench_sees_no_error_and_short_pauses_in_switchovers(pooled: PooledCluster) -> None:
    """One pgbench keeps its connections, and another connects for each transaction."""
    before = pooled.count_transactions()
    version = tuple(map(int, re.findall(r"\d+", pooled.cluster.machine("n1").run("pgbouncer", "--version"))[:2]))
    protocol = "prepared" if version >= PREPARED_STATEMENTS_VERSION else "extended"
    steady = Pgbench(pooled, "steady", ["-c", "8", "-R", "100", "-M", protocol])
    reconnecting = Pgbench(pooled, "reconnecting", ["-c", "2", "-R", "3", "-C"])
    starts = []
    for _ in range(SWITCHOVERS):
        target = OTHER_NODE[pooled.cluster.wait_settled("db", timeout=TIMEOUT_SECONDS)]
        starts.append(time.time())
        pooled.cluster.hasys("switchover", "db", "--to", target, timeout=TIMEOUT_SECONDS)
        steady.check_running()
        reconnecting.check_running()
    pooled.wait_for_transactions()
    commits = steady.finish()
    assert len(commits) + len(reconnecting.finish()) == pooled.count_transactions() - before

    gaps = [(later, later - earlier) for earlier, later in itertools.pairwise(commits)]
    windows = itertools.pairwise([*starts, time.time()])
    pauses = sorted(max(gap for end, gap in gaps if start < end <= stop) for start, stop in windows)
    median = statistics.median(pauses)
    print(f"{SWITCHOVERS} switchovers, {len(commits)} commits, pause: median {median:.2f} s, max {pauses[-1]:.2f} s")
    assert median < 1


def test_pgbench_sees_no_error_in_restart_for_new_setting_and_in_drain(pooled: PooledCluster) -> None:
    primary, pooler_node = _separate_groups(pooled)
    before, pgbench = pooled.count_transactions(), Pgbench(pooled, "maintenance", ["-c", "4", "-R", "50"])
    pooled.sql_on(primary, "alter system set shared_buffers = '40MB'")
    pooled.cluster.hasys("postgresql", "reload", "db", timeout=TIMEOUT_SECONDS)

    pooled.cluster.hasys("postgresql", "restart", "db", "--yes", timeout=3 * TIMEOUT_SECONDS)
    assert pooled.sql("show shared_buffers") == "40MB"
    primary, _ = _separate_groups(pooled)
    pooled.cluster.hasys("maintenance", "on", "--evacuate", primary, timeout=TIMEOUT_SECONDS)
    pooled.cluster.wait_running("db", pooler_node, timeout=TIMEOUT_SECONDS)
    pooled.cluster.hasys("maintenance", "off", "--evacuate", primary)

    pooled.wait_for_transactions()
    assert len(pgbench.finish()) == pooled.count_transactions() - before


def test_switchover_waits_for_short_transaction_and_aborts_only_long_one(pooled: PooledCluster) -> None:
    idle, short, long = PsqlSession(pooled), PsqlSession(pooled), PsqlSession(pooled)
    source = pooled.settle()
    assert long.query("begin; select 1") == "1"
    # This transaction ends only after the primary has asked for the hold.
    pooled.sql_on(source, "grant pg_read_all_stats to app")
    short.send(
        "do $$ begin while not exists (select from pg_stat_activity where application_name = 'hasys holds clients') "
        "loop perform pg_sleep(0.5), pg_stat_clear_snapshot(); end loop; perform pg_sleep(0.5); end $$; select 'done'"
    )
    _wait_for_sleeping_query(pooled, source)

    pooled.cluster.hasys("switchover", "db", timeout=60)

    assert short.receive() == "done"
    target = pooled.cluster.machine(OTHER_NODE[source]).address()
    assert (idle.query(SERVER_ADDRESS), short.query(SERVER_ADDRESS)) == (target, target)
    assert "terminating connection" in long.query("commit")
    assert "1 transaction did not end within 5 s" in pooled.events("PoolerPauseTimedOut")[-1]["message"]


def test_power_loss_of_primary_fails_only_running_transaction(pooled: PooledCluster) -> None:
    primary, survivor = _separate_groups(pooled)
    idle, busy = PsqlSession(pooled), PsqlSession(pooled)
    busy.send("select pg_sleep(3600)")
    _wait_for_sleeping_query(pooled, primary)

    pooled.cluster.lab.power_off(primary)

    assert "server conn crashed" in busy.receive()
    assert idle.query(SERVER_ADDRESS) == pooled.cluster.machine(survivor).address()


def test_idle_client_survives_killed_server(pooled: PooledCluster) -> None:
    idle, primary, resumed = PsqlSession(pooled), pooled.settle(), len(pooled.events("PoolerResumed"))
    pooled.cluster.machine(primary).kill("postgres")
    until(lambda: len(pooled.events("PoolerResumed")) > resumed, TIMEOUT_SECONDS, "the pooler to resume")
    assert idle.query(SERVER_ADDRESS) == pooled.cluster.machine(primary).address()


def test_stopped_database_holds_clients_even_if_agent_of_pooler_dies(pooled: PooledCluster) -> None:
    cluster, session = pooled.cluster, PsqlSession(pooled)
    pooler_node = cluster.group("db-pooler")["active"]
    cluster.hasys("stop", "db", timeout=60)
    session.send(SERVER_ADDRESS)
    cluster.machine(pooler_node).kill("agent")
    status = cluster.wait(lambda s: group_of(s, "db-pooler")["phase"] == "Degraded", 60, "the pooler to be degraded")
    assert "holding clients" in group_of(status, "db-pooler")["reason"]

    cluster.hasys("start", "db", timeout=60)

    assert session.receive() == cluster.machine(pooled.settle()).address()


def test_clients_resume_if_agent_of_primary_dies_during_hold(pooled: PooledCluster) -> None:
    primary, target = _separate_groups(pooled)
    idle, long = PsqlSession(pooled), PsqlSession(pooled)
    assert long.query("begin; select 1") == "1"
    pooled.cluster.lab.client.spawn(*pooled.cluster.command("switchover", "db"))
    query = "select 1 from pg_stat_activity where application_name = 'hasys holds clients'"
    until(lambda: pooled.sql_on(primary, query), TIMEOUT_SECONDS, "the hold request")

    pooled.cluster.machine(primary).kill("agent")

    pooled.cluster.wait_running("db", target, timeout=TIMEOUT_SECONDS)
    assert idle.query(SERVER_ADDRESS) == pooled.cluster.machine(target).address()


def test_pooler_returns_after_its_process_and_its_node_are_lost(pooled: PooledCluster) -> None:
    cluster = pooled.cluster
    node = cluster.group("db-pooler")["active"]
    cluster.machine(node).kill("pgbouncer")
    until(lambda: not _login_error(pooled, conninfo()), TIMEOUT_SECONDS, "PgBouncer to restart")
    cluster.lab.power_off(node)
    cluster.wait_running("db-pooler", OTHER_NODE[node], timeout=TIMEOUT_SECONDS)
    assert pooled.sql(SERVER_ADDRESS) == cluster.machine(OTHER_NODE[node]).address()


def test_roles_and_access_rules_of_primary_apply_to_address_of_client(pooled: PooledCluster) -> None:
    primary, session = pooled.settle(), PsqlSession(pooled)
    clerk = conninfo("clerk")
    assert re.search(
        "login rejected|no authentication method", _login_error(pooled, conninfo(options="sslmode=disable"))
    )
    assert "login rejected" in _login_error(pooled, conninfo("hasys", database="pgbouncer"))
    pooled.sql_on(primary, f"create role interns; create user clerk password '{PASSWORD}'")
    until(lambda: not _login_error(pooled, clerk), TIMEOUT_SECONDS, "the new role to be admitted")

    rule = f"host shop +interns {pooled.cluster.lab.client.address()}/32 reject"
    machine, hba_file = pooled.cluster.machine(primary), pooled.sql_on(primary, "show hba_file")
    machine.run("sed", "-i", f"/^# hasys ends/a {rule}", hba_file)
    pooled.sql_on(primary, "grant interns to clerk; select pg_reload_conf()")
    until(lambda: "login rejected" in _login_error(pooled, clerk), TIMEOUT_SECONDS, "the rule to apply")
    assert not _login_error(pooled, conninfo("clerk", database="postgres"))
    machine.run("sed", "-i", "/interns/d", hba_file)

    pooled.sql_on(primary, "alter role clerk valid until 'yesterday'")
    until(lambda: _login_error(pooled, conninfo("clerk", database="postgres")), TIMEOUT_SECONDS, "the role to expire")
    assert session.query("select 1") == "1"


def test_settings_change_without_disconnecting_and_wrong_ones_are_refused(pooled: PooledCluster) -> None:
    command, session = ("postgresql", "pooler", "db"), PsqlSession(pooled)
    for assignment, error in (
        ("default_pool_sise=7", "default_pool_sise"),
        ("default_pool_size=many", "many"),
        ("client_tls_cert_file=/missing.crt", "PgBouncer rejects the settings"),
        ("pool_mode=session", "is managed by hasys"),
    ):
        with pytest.raises(CommandFailed, match=error):
            pooled.cluster.hasys(*command, "--set", assignment)

    output = pooled.cluster.hasys(*command, "--set", "stats_users=app", "-o", "json", timeout=TIMEOUT_SECONDS)

    assert json.loads(output)["settings"] == {"stats_users": "app"}
    assert not [event for event in pooled.events("OperationFailed") if "hasys-check" in json.dumps(event)]
    until(lambda: _is_console_open(pooled), TIMEOUT_SECONDS, "the setting to apply")
    assert session.query("select 1") == "1"


def _is_console_open(pooled: PooledCluster) -> bool:
    try:
        return "PgBouncer" in pooled.sql("show version", conninfo(database="pgbouncer"))
    except LabError:
        return False
