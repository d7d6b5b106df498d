"""Reboot all members of a PostgreSQL cluster with ``hasys rolling``, and stop the database in maintenance mode."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from hasys.lab.shell import LabError, until
from tests.e2e.manual.images import Images
from tests.e2e.manual.servers import Servers
from tests.support.lab.environment import lab_or_skip
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

RUN_SECONDS = 400.0


@pytest.fixture(scope="module")
def servers(images: Images) -> Iterator[Servers]:
    with lab_or_skip() as lab:
        servers = Servers(lab, images)
        servers.create_cluster(["postgresql"])
        servers.create_database()
        _query(servers, "create table t (n int)")
        yield servers


def _query(servers: Servers, query: str) -> str:
    active = servers.wait_redundant("db")["active"]
    return servers[active].run(f"cd /; runuser -u postgres -- psql -qAtc '{query}'").output.strip()


def _run_to_the_end(servers: Servers, name: str, arguments: str) -> list[str]:
    """Start a run on a machine, and return the machines that rebooted, each while the others were on."""
    booted: list[str] = []

    def is_finished() -> bool:
        """Power on a machine that has shut down, as its firmware would."""
        for machine in servers.machines.values():
            if not machine.machine.on:
                assert [other for other in servers.machines.values() if not other.machine.on] == [machine]
                machine.power_off()
                machine.power_on()
                booted.append(machine.name)
        try:
            return has_message(servers[name].run("hasys rolling --status", check=False).output, "cli_rolling.finished")
        except (LabError, ValueError, subprocess.SubprocessError):  # It is shutting down.
            return False

    servers.write(name, "start", f"hasys rolling {arguments} >/root/log 2>&1")
    servers[name].run("systemd-run sh /root/start")
    try:
        until(is_finished, RUN_SECONDS, "the end of the run", every=3)
    finally:
        print(servers[name].run("cat /root/log; journalctl -o cat -u hasys-rolling").output)
    return booted


def test_run_survives_the_reboot_of_its_own_machine(servers: Servers) -> None:
    """The run starts on the Standby, so everything else happens after that machine's reboot."""
    _query(servers, "insert into t values (1)")
    assert _run_to_the_end(servers, "n2", "--reboot -- sh -c 'echo $HOME 100% >>/root/patched'") == ["n2", "w", "n1"]
    assert {machine.run("cat /root/patched").output.strip() for machine in servers.machines.values()} == {"/root 100%"}
    servers["n2"].run("! find /etc/systemd -name 'hasys-rolling*' | grep .")
    assert _query(servers, "select count(*) from t") == "1"


def test_run_waits_for_a_reboot_that_its_command_has_scheduled(servers: Servers) -> None:
    """The command returns at once, and the member stays Ready until its shutdown begins."""
    assert _run_to_the_end(servers, "n1", "--skip n1 --skip n2 -- shutdown -r +1") == ["w"]


def test_slow_shutdown_in_maintenance_is_neither_killed_nor_undone(servers: Servers) -> None:
    name = servers.wait_redundant("db")["active"]
    machine, as_postgres = servers[name], "cd /; runuser -u postgres -- /usr/lib/postgresql/15/bin"
    checkpointer = int(_query(servers, "select pid from pg_stat_activity where backend_type = $$checkpointer$$"))
    machine.run(f"hasys maintenance on {name}")
    machine.run(f"kill -STOP {checkpointer}")
    machine.run(f"{as_postgres}/pg_ctl -D /var/lib/postgresql/15/main -m fast -t 8 stop", check=False)
    machine.run(f"kill -CONT {checkpointer}")
    servers.wait_success(name, "hasys events db | grep RestartDeferred")
    machine.run(f"systemctl restart hasys-shop-{name}-agent")
    servers.wait_success(name, "test $(hasys events db | grep -c RestartDeferred) = 2")
    machine.run(f"{as_postgres}/pg_controldata /var/lib/postgresql/15/main | grep 'state: *shut down$'")
    print(machine.run("hasys status").output)
    machine.run(f"hasys maintenance off {name}")
    assert servers.wait_redundant("db")["active"] == name
    assert _query(servers, "insert into t values (2) returning n") == "2"
