"""Reboot all members with ``hasys cluster patch``, and stop PostgreSQL in maintenance mode."""

import subprocess
from collections.abc import Iterator

import pytest

from hasys.lab.shell import LabError, until
from tests.e2e.manual.images import Images
from tests.e2e.manual.servers import Servers
from tests.e2e.manual.web_cluster import WEB
from tests.support.lab.environment import lab_or_skip
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

RUN_SECONDS = 400.0
STATUS_SECONDS = 20.0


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
            # At shutdown, systemd sends SIGSTOP to all processes. nsenter then stops itself and never reaps its child,
            # so the machine cannot finish its shutdown until the timeout has killed nsenter.
            status = servers[name].run("hasys cluster patch --status", check=False, timeout=STATUS_SECONDS)
        except LabError, ValueError, subprocess.SubprocessError:  # It is shutting down.
            return False
        return has_message(status.output, "cli_rolling.finished")

    servers.write(name, "start", f"hasys cluster patch {arguments} >/root/log 2>&1")
    servers[name].run("systemd-run sh /root/start")
    try:
        until(is_finished, RUN_SECONDS, "the end of the run", every=3)
    finally:
        print(servers[name].run("cat /root/log; journalctl -o cat -u hasys-rolling").output)
    return booted


def test_two_nodes_without_a_witness_continue_after_ctrl_c(images: Images) -> None:
    """The cluster has no quorum during each reboot. The command restarts hasys, as an upgrade of its package does."""
    with lab_or_skip() as lab:
        servers = Servers(lab, images)
        servers.boot("n1", "n2")
        servers.follow("guides/two-servers.md", "Create a cluster with manual failover")
        servers.follow("guides/install.md", "Start a web server")
        servers.wait_success("n1", "hasys cluster patch --dry-run --reboot")
        command = "echo run >>/root/runs; timeout 200 sh -c 'until [ -e /root/go ]; do sleep 1; done' && hasys renew"
        for name in ("n1", "n2"):
            servers.write(name, "patch", command)
        servers["n1"].run("touch go; systemd-run --unit typed hasys cluster patch --reboot -- sh /root/patch")
        servers.wait_success("n2", "test -e runs")
        servers["n1"].run("systemctl kill --signal=INT typed")
        servers.wait_success("n1", "! systemctl is-active typed")
        stopped = servers["n1"].run("hasys cluster patch --status", check=False)
        assert stopped.status == 1
        assert has_message(stopped.output, "cli_rolling.advice_node", node="n2")
        assert has_message(
            servers["n1"].run("hasys cluster patch -- true", check=False).output, "cli_rolling.unfinished"
        )

        servers["n2"].run("touch go")
        assert _run_to_the_end(servers, "n1", "--continue") == ["n2", "n1"]
        assert [machine.run("cat runs").output.strip() for machine in servers.machines.values()] == ["run", "run"]
        servers.wait_page(WEB, "Hello from n2")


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
