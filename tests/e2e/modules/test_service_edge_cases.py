"""Test real-world service configurations that the agents of other products restart needlessly or fail to start."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest

from hasys.lab.cluster import CommandFailed, group_of
from hasys.lab.played import Play, missing_packages
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip, pause
from tests.support.lab.instrumented import Cluster

pytestmark = pytest.mark.timeout(600)
DETECTION_SECONDS = 18.0
"""The time in which a monitor would have failed three checks."""
HOLD_CONNECTIONS_SCRIPT = """
import socket, sys, time
held = [socket.create_connection((sys.argv[1], int(sys.argv[2]))) for _ in range(30)]
time.sleep(float(sys.argv[3]))
"""
"""Occupies every connection that a service allows."""


@contextmanager
def protected_service(name: str, settings: str, **overrides: object) -> Iterator[Play]:
    """Install a module as its own test does, with extra service settings that the installer is not informed of."""
    module = builtin_modules()[name]
    module_test = parse_tests(module)[0]
    if missing := missing_packages(module_test.packages):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    module_test = replace(
        module_test, server=module_test.server.replace("systemctl enable", f"{settings}\nsystemctl enable"), **overrides
    )
    with lab_or_skip() as lab, skip_without_systemd():
        runner = Play(Cluster(lab), module, name, module_test)
        runner.prepare()
        runner.install("--yes")
        runner.begin()
        yield runner


def assert_not_restarted(runner: Play, unit: str) -> None:
    machine, command = runner.cluster.machine(runner.active), ("systemctl", "show", "--property=InvocationID", unit)
    before = machine.run(*command)
    pause(DETECTION_SECONDS)
    assert machine.run(*command) == before
    assert [monitor["state"] for monitor in group_of(runner.cluster.status(), runner.group)["monitors"]] == ["Ok"]


def take_all_connections(runner: Play, port: int) -> None:
    address = runner.answers["address"].partition("/")[0]
    runner.cluster.lab.client.spawn(
        "python3", "-c", HOLD_CONNECTIONS_SCRIPT, address, str(port), str(DETECTION_SECONDS + 1)
    )


def test_mariadb_works_with_its_socket_in_the_data_directory_and_few_connections() -> None:
    settings = "[mysqld]\\nmax_connections = 10\\nconnect_timeout = 60\\n"
    settings += "[client-server]\\nsocket = /var/lib/mysql/mysql.sock"
    with protected_service("mariadb", f"printf '{settings}\\n' >/etc/mysql/mariadb.conf.d/99-own.cnf") as runner:
        take_all_connections(runner, 3306)
        assert_not_restarted(runner, "mariadb")
        assert runner.strike("power").lost == 0, "the socket of the lost server is still there"


def test_hung_mariadb_is_restarted_and_a_failed_switchover_returns_the_group() -> None:
    with protected_service("mariadb", ":", set={"config": "local"}) as runner:
        first, other = (runner.cluster.machine(name) for name in runner.cluster.nodes)
        frozen = first.freeze("mariadbd")
        runner.served()
        runner.whole()
        assert not set(frozen) & set(first.processes("mariadbd"))
        other.run("sh", "-c", "printf '[mysqld]\\nno_such_setting = 1\\n' >/etc/mysql/mariadb.conf.d/99-own.cnf")
        start = time.monotonic()
        with pytest.raises(CommandFailed):
            runner.cluster.hasys("switchover", runner.group, timeout=180)
        runner.served()
        assert time.monotonic() - start < 180, "the start timeout of ten minutes must not be waited out"
        assert runner.cluster.wait_running(runner.group) == first.name
        assert set(runner.acknowledged()) <= runner.there()


def test_killed_mariadb_with_a_slow_start_is_started_only_once() -> None:
    with protected_service("mariadb", ":") as runner:
        first, drop_in_dir = runner.cluster.machine(runner.active), "/etc/systemd/system/mariadb.service.d"
        slow = f'[Service]\\nExecStartPre=/bin/sh -c "echo >>/run/mysqld/starts; sleep {DETECTION_SECONDS:g}"\\n'
        for node in runner.cluster.nodes:  # A group whose nodes differ in the unit is not redundant.
            runner.cluster.machine(node).run(
                "sh", "-c", f"mkdir -p {drop_in_dir}; printf '{slow}' >{drop_in_dir}/slow.conf; systemctl daemon-reload"
            )
        outcome = runner.strike("kill")
        assert (outcome.lost, runner.active) == (0, first.name)
        assert first.run("cat", "/run/mysqld/starts") == "\n"


def test_redis_works_with_a_custom_port_a_password_and_few_connections() -> None:
    settings = "printf 'port 6380\\nrequirepass secret\\nmaxclients 10\\n' >>/etc/redis/redis.conf"
    client = "REDISCLI_AUTH=secret redis-cli -h <address> -p 6380"
    write, read = f"{client} rpush t $n | grep -q '^[0-9]'", f"{client} lrange t 0 -1"
    with protected_service("redis", settings, write=write, read=read) as runner:
        take_all_connections(runner, 6380)
        assert_not_restarted(runner, "redis-server")
        assert runner.strike("move").lost == 0


def test_redis_without_a_ping_command_is_healthy_and_its_rewritten_configuration_survives_a_power_loss() -> None:
    with protected_service("redis", "echo 'rename-command PING \"\"' >>/etc/redis/redis.conf") as runner:
        runner.cluster.hasys("doctor", "monitor", "redis-answers")
        first = runner.cluster.machine(runner.active)
        assert first.run("sh", "-c", "redis-cli config set maxclients 77; redis-cli config rewrite") == "OK\nOK\n"
        assert runner.strike("power").lost == 0
        other = runner.cluster.machine(runner.active)
        assert other.run("redis-cli", "config", "get", "maxclients").split() == ["maxclients", "77"]


def test_redis_is_not_restarted_when_loading_outlasts_the_monitor_timeout() -> None:
    with protected_service("redis", ":", set={"config": "local"}) as runner:
        other = runner.cluster.machine(runner.cluster.nodes[1])
        delay_us = round(DETECTION_SECONDS * 1e6 / len(runner.acknowledged()))
        for node in runner.cluster.nodes:  # A group whose nodes differ in this file is not redundant.
            runner.cluster.machine(node).run("sh", "-c", f"echo key-load-delay {delay_us} >>/etc/redis/redis.conf")
        outcome = runner.strike("move")
        assert (outcome.lost, runner.active) == (0, other.name)
        assert outcome.outage > DETECTION_SECONDS
        assert "MonitorFailed" not in runner.cluster.hasys("events")


def test_nginx_is_not_restarted_when_it_is_tls_only_and_forbids_its_root_page() -> None:
    keys = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=x -keyout /etc/k -out /etc/c"
    tls = "listen 443 ssl; ssl_certificate /etc/c; ssl_certificate_key /etc/k; location = / { return 403; }"
    settings = f"{keys}; sed -i 's,listen 80.*,{tls},' /etc/nginx/sites-available/default"
    write = "curl -skf -m 2 -o /dev/null -X PUT --data-binary $n https://<address>/files/$n"
    with protected_service("website", settings, write=write, read="") as runner:
        assert_not_restarted(runner, "nginx")
