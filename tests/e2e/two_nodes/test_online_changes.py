"""Restart groups and change their addresses, while clients write to a directory and to PostgreSQL."""

import json
import os
import re
import signal
import subprocess

import pytest

from hasys.lab.cluster import CommandFailed, address_manifest, application_manifest, group_manifest
from hasys.lab.shell import until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.peer_replacement import DATABASE_ADDRESS, running_pair, service_processes

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]


def test_pair_restarts_and_changes_an_address_without_a_warning_or_a_lost_write() -> None:
    def restart(group: str) -> None:
        before = set(service_processes(pair.machines["n1"]))
        pair.check("n1", "restart", group)
        assert len(before - set(service_processes(pair.machines["n1"]))) == 1, "the directory's worker stays"
        pair.wait_for_clients()

    def list_warnings() -> list[str]:
        events = json.loads(pair.check("n1", "config", "get", "events", "-o", "json"))["items"]
        return sorted(e["message"] for e in events if e["type"] != "Normal" and e["regarding"]["kind"] != "Node")

    with running_pair("safe") as pair:
        warnings, epochs = list_warnings(), [group["epoch"] for group in pair.status("n1")["groups"]]
        for group in pair.groups:
            restart(group)
        for address in ("10.77.0.111", DATABASE_ADDRESS):
            print(pair.check("n2", "config", "set", "db", f"address={address}"))
            pair.lab.client.run("pg_isready", "-h", address)
        pair.wait_in_sync("n1")
        assert [group["epoch"] for group in pair.status("n1")["groups"]] == epochs
        later = list_warnings()
        pair.lose("n2")
        for group in pair.groups:
            restart(group)
        pair.assert_nothing_lost("n1")
        assert later == warnings


def test_service_returns_whatever_interrupts_its_restart() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        stopping, go, broken, healthy = (lab.record.data / name for name in ("stopping", "go", "broken", "healthy"))
        program = (
            f"[ ! -e {broken} ] || {{ echo bad option; exit 1; }}; touch {healthy}; "
            f"trap 'touch {stopping}; until [ -e {go} ]; do sleep 0.05; done; exit' TERM; while :; do sleep 0.1; done"
        )
        cluster.apply(group_manifest() + application_manifest(["sh", "-c", program], extra={"after": []}))
        for fault in ("command", "agent", "power"):
            node = cluster.wait_redundant("web")
            for file in (stopping, go, healthy):
                file.unlink(missing_ok=True)
            command = subprocess.Popen(lab.client.command(*cluster.command("restart", "web", "--yes")), process_group=0)
            until(stopping.exists, 30, "the stop to begin")
            if fault == "command":
                os.killpg(command.pid, signal.SIGKILL)
            elif fault == "agent":
                cluster.machine(node).kill("agent")
            else:
                lab.power_off(node)
            go.touch()
            until(healthy.exists, 60, f"the program to start after the loss of the {fault}")
            assert command.wait(60) != 0
            assert (cluster.wait_running("web") == node) == (fault != "power")

        cluster.hasys("config", "set", "web", "failover.mode=Manual")
        broken.touch()
        with pytest.raises(CommandFailed, match="bad option"):
            cluster.hasys("restart", "web", timeout=60)
        broken.unlink()
        cluster.hasys("restart", "web", timeout=60)
        cluster.wait_running("web")

        spec = {"script": {"command": ["test", "-e", str(healthy)]}, "interval": "1s", "action": "Failover"}
        cluster.apply(
            f"apiVersion: hasys/v1\nkind: Monitor\nmetadata: {{name: up, group: web}}\nspec: {json.dumps(spec)}"
        )
        healthy.unlink()  # The program hangs.
        until(lambda: cluster.group("web")["phase"] != "Running", 60, "the monitor to fail")
        cluster.hasys("restart", "web", timeout=60)
        assert healthy.exists()
        cluster.wait_running("web")


def test_change_of_address_keeps_routes_and_other_addresses_and_works_on_a_stopped_group() -> None:
    def list_addresses() -> set[str]:
        return set(re.findall(r"inet 10\.77\.9\.(\S+)", machine.run("ip", "-o", "address")))

    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        # The node has no address of its own in this network, so the first virtual IP is the kernel's primary one.
        for group, host in (("web", 1), ("other", 2)):
            cluster.apply(group_manifest(group, nodes={"n1": 0}) + address_manifest(f"10.77.9.{host}/24", "ip", group))
            machine = cluster.machine(cluster.wait_running(group))
        machine.run("ip", "route", "add", "10.77.8.0/24", "via", "10.77.9.254")
        cluster.hasys("config", "set", "web", "address=10.77.9.3", "--timeout=20s", timeout=90)
        assert list_addresses() == {"2/24", "3/24"}
        assert machine.run("ip", "route", "show", "10.77.8.0/24")
        cluster.hasys("config", "set", "web", "address=10.77.9.3/25", "--timeout=20s", timeout=90)
        assert list_addresses() == {"2/24", "3/25"}
        cluster.hasys("stop", "web")
        cluster.hasys("config", "set", "web", "address=10.77.9.4", "--timeout=20s", timeout=90)
        cluster.hasys("start", "web")
        assert list_addresses() == {"2/24", "4/25"}
