"""Test with a real MariaDB that its configuration moves with it, and that clients can reach it wherever it runs."""

from collections.abc import Iterator

import pytest

from hasys.lab.cluster import group_of, hasys_command
from hasys.lab.machine import Machine
from hasys.lab.played import PROGRESS, Play, missing_packages
from hasys.lab.shell import LabError
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = pytest.mark.timeout(600)
SERVER_FILE = "/etc/mysql/mariadb.conf.d/50-server.cnf"
OWN_OBJECTS = """\
apiVersion: hasys/v1
kind: Monitor
metadata: {name: own, group: mariadb}
spec: {mount: {paths: [/var/lib/mysql]}}
---
apiVersion: hasys/v1
kind: ConfigFile
metadata: {name: own-settings, group: mariadb}
spec: {path: /etc/mysql/conf.d/own.cnf, content: "[mysqld]\\nmax_connections = 66\\n"}
"""
TCP_MONITOR = """\
apiVersion: hasys/v1
kind: Monitor
metadata: {name: port, group: mariadb}
spec: {tcp: {port: 3306}, atVirtualIP: true}
"""
FAILS_AT_VIRTUAL_IP = "[Service]\nExecStartPre=/bin/sh -c '! grep -qF 10.77.0.100 /proc/net/fib_trie'\n"


@pytest.fixture
def runner() -> Iterator[Play]:
    """Return two servers that each run their own MariaDB, without a group."""
    module = builtin_modules()["mariadb"]
    module_test = parse_tests(module)[0]
    if missing := missing_packages(module_test.packages):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    with lab_or_skip() as lab, skip_without_systemd():
        runner = Play(Cluster(lab), module, module.name, module_test)
        runner.prepare()
        yield runner


def bind(machine: Machine, address: str) -> None:
    machine.run("sed", "-i", f"s/^bind-address.*/bind-address = {address}/", SERVER_FILE)


def block_hosts_after_one_error(machine: Machine, address: str) -> None:
    """Set the limit, and name the node's addresses, because MariaDB counts errors only after a completed lookup."""
    bind(machine, f"{address}\\nmax_connect_errors = 1")
    machine.run("sh", "-c", "for ip in 10.77.0.100 $(hostname -I); do echo $ip database; done >>/etc/hosts")


def unit_state(machine: Machine) -> list[str]:
    properties = "--property=ActiveState,UnitFileState,Restart"
    return sorted(machine.run("systemctl", "show", "--value", properties, "mariadb").split())


def test_standby_gets_the_configuration_and_an_unreachable_service_moves_only_once(runner: Play) -> None:
    cluster = runner.cluster
    n1, n2 = map(cluster.machine, cluster.nodes)
    for machine in (n1, n2):
        bind(machine, "127.0.0.1")
    with pytest.raises(LabError, match=f"n1: .*set 'bind-address = 0.0.0.0' in {SERVER_FILE}"):
        runner.install("--yes")
    assert unit_state(n1) == ["active", "enabled", "on-abnormal"]

    bind(n1, "0.0.0.0")
    print(runner.install("--yes"))
    runner.begin()
    n1.run("sh", "-c", "printf '[mysqld]\\nmax_connections = 77\\n' >/etc/mysql/mariadb.conf.d/99-own.cnf")
    assert (runner.strike("power").lost, runner.active) == (0, "n2")
    assert n2.run("mariadb", "-NBe", "select @@max_connections").strip() == "77"
    assert "mariadb-config" in n2.run(
        *hasys_command(), "data", "quarantine", "list", "--config", f"{cluster.folder}/n2/node.yaml"
    )

    bind(n2, "127.0.0.1")
    n2.kill("mariadbd")
    cluster.hasys("retry", runner.group)
    status = cluster.wait_now(
        lambda status: (group := group_of(status, runner.group))["active"] == "n1" and group["phase"] == "Degraded",
        PROGRESS,
        "the group to have tried both nodes",
    )
    assert "responds at 127.0.0.1, but not at 10.77.0.100" in str(group_of(status, runner.group)["monitors"])
    assert "MonitorRestart" not in cluster.hasys("events")
    print(cluster.hasys("status"))

    bind(n1, "0.0.0.0")
    cluster.hasys("stop", runner.group, timeout=PROGRESS)
    cluster.hasys("start", runner.group, timeout=PROGRESS)
    runner.served()
    assert set(runner.acknowledged()) <= runner.there()


def test_upgrade_replicates_the_configuration_of_the_active_and_keeps_added_objects(runner: Play) -> None:
    cluster = runner.cluster
    n1, n2 = map(cluster.machine, cluster.nodes)
    runner.install("--set", "config=local", "--set", "check-address=no", "--yes")
    runner.begin()
    cluster.apply(OWN_OBJECTS)
    runner.strike("move")
    bind(n1, "127.0.0.1")
    upgrade = ("module", "upgrade", runner.group, "--yes", "--set")
    print(n1.run(*cluster.command(*upgrade, "config=replicated", "--set", "check-address=yes"), timeout=PROGRESS))
    runner.served()
    runner.whole()
    assert runner.active == "n2"
    assert (runner.strike("power").lost, runner.active) == (0, "n1")
    assert n1.run("mariadb", "-NBe", "select @@max_connections").strip() == "66"

    print(n1.run(*cluster.command(*upgrade, "config=local"), timeout=PROGRESS))
    runner.served()
    runner.whole()
    assert runner.strike("move").lost == 0
    n1.run("touch", SERVER_FILE)
    n2.run("touch", SERVER_FILE)
    assert {monitor["name"] for monitor in group_of(cluster.status(), runner.group)["monitors"]} >= {"own"}


def test_failed_installation_gives_the_service_back_and_can_be_repeated(runner: Play) -> None:
    cluster = runner.cluster
    n1, n2 = map(cluster.machine, cluster.nodes)
    drop_in = "/etc/systemd/system/mariadb.service.d/fail.conf"
    for machine in (n1, n2):
        script = 'mkdir -p "${0%/*}" && printf %s "$1" >"$0" && systemctl daemon-reload'
        machine.run("sh", "-c", script, drop_in, FAILS_AT_VIRTUAL_IP)
    n1.run("mariadb", "-e", "insert into d.t values (-1)")
    with pytest.raises(LabError, match="the installation was undone; on n1,"):
        runner.install("--yes")
    assert (unit_state(n1), unit_state(n2)[0]) == (["active", "enabled", "on-abnormal"], "disabled")
    assert not cluster.status()["groups"]
    n1.run("mariadb-check", "--all-databases")  # This fails if the replica's metadata is left in the data directory.

    n1.run("mariadb", "-e", "insert into d.t values (-2)")
    for machine in (n1, n2):
        machine.run("sh", "-c", 'rm "$0" && systemctl daemon-reload', drop_in)
    runner.install("--yes")
    runner.begin()
    assert runner.strike("power").lost == 0
    assert {-1, -2} <= runner.there()


def test_server_that_listens_only_at_the_virtual_ip_is_healthy_and_never_blocks_its_node(runner: Play) -> None:
    """MariaDB blocks a host after ``max_connect_errors`` connections without a handshake, such as plain TCP checks."""
    cluster = runner.cluster
    n1 = cluster.machine("n1")
    block_hosts_after_one_error(n1, "10.77.0.100")
    runner.install("--yes")
    for _ in range(3):
        n1.run("sh", "-c", "rm -f /run/hasys-mariadb-*")
        cluster.hasys("doctor", "monitor", "mariadb-answers")
    assert n1.run("mariadb", "-h", "10.77.0.100", "-u", "w", "-NBe", "select 1").strip() == "1"


def test_tcp_monitor_does_not_make_mariadb_block_the_clients_on_the_active(runner: Play) -> None:
    cluster = runner.cluster
    n1 = cluster.machine("n1")
    block_hosts_after_one_error(n1, "0.0.0.0")
    runner.install("--yes")
    cluster.apply(TCP_MONITOR)
    for _ in range(3):
        cluster.hasys("doctor", "monitor", "port")
    assert n1.run("mariadb", "-h", "10.77.0.100", "-u", "w", "-NBe", "select 1").strip() == "1"
