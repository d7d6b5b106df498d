"""Test drills of the most common resources: replicated PostgreSQL and a systemd service that needs it."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from hasys.lab import database
from hasys.lab.cluster import CommandFailed, group_of
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab import booted
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, RootDiskLab
from tests.support.lab.leftovers import find_directories
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(600),
    proves("A25"),
    pytest.mark.skipif(not database.version(), reason="needs Debian's PostgreSQL"),
]
VIP = "10.77.0.100"
PSQL = "psql -h /run/postgresql -qXtA -U postgres -c"
SHOP_SCRIPT = """\
#!/bin/sh
# A drill must provide its user, directory and settings, the database, and no other systemd.
test "$(id -un):$PWD:$COLOUR" = "daemon:/usr/share:blue" || exit 3
test -n "$HASYS_DRILL" || exec sleep 47311
test -d /run/lock/shop || exit 5
pg_isready -h /run/postgresql >"$STATE_DIRECTORY/database" || exit 4
exec sleep 47311
"""
SHOP_UNIT = """\
[Unit]
Requires=shop-cache.service
After=shop-cache.service network-online.target
Wants=network-online.target
[Service]
User=daemon
WorkingDirectory=/usr/share
EnvironmentFile=-/etc/systemd/system/shop.env
StateDirectory=shop
PrivateTmp=yes
ProtectSystem=full
ExecStart={}
"""
CLOCK_AHEAD_SCRIPT = """\
import runpy, sys, time
now = time.time
time.time = lambda: now() + 3600
runpy.run_module("hasys", run_name="__main__", alter_sys=True)
"""
"""A script that runs the agent with its clock one hour ahead."""
SHOP_MANIFEST = """\
apiVersion: hasys/v1
kind: Group
metadata: {name: shop}
spec: {nodes: [{name: n1, priority: 100}, {name: n2}], needs: [db]}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: server, group: shop}
spec: {unit: shop.service, checkInterval: 200ms, restart: {retries: 0, startTime: 500ms}}
"""


@dataclass
class ShopCluster:
    """A cluster that runs the group ``shop`` and its database."""

    cluster: Cluster

    def settle(self) -> tuple[str, str]:
        """Wait until both groups are redundant and on the same node, and return the Active and the Standby."""
        active = self.cluster.wait_redundant("db", 120)
        if self.cluster.wait_redundant("shop", 60) != active:
            self.cluster.hasys("switchover", "shop", "--to", active, timeout=90)
        return active, next(node for node in self.cluster.nodes if node != active)

    def drill(self, *args: str) -> dict[str, Any]:
        """Run a drill, assert that it succeeded, and return its report."""
        try:
            report = json.loads(self.cluster.hasys("doctor", "drill", *args, "-o", "json", timeout=240))
        except CommandFailed as e:
            pytest.fail(f"{e}\n" + "\n".join(self.cluster.machine(n).tail(40) for n in self.cluster.nodes))
        assert report["proven"], report
        return dict(report)

    def leftovers(self, node: str) -> dict[str, Any]:
        """Return everything that a drill could leave behind on the node."""
        machine = self.cluster.machine(node)
        return {
            "cgroups": find_directories(machine.cgroup, "drill"),
            "clones": find_directories(machine.disk / "var-lib-postgresql", ".hasys"),
            "state": machine.run("sh", "-c", "ls -d /var/lib/shop || true"),
            "units": machine.run("systemctl", "list-units", "--plain", "--no-legend", "shop*"),
        }


@pytest.fixture(scope="module")
def shop() -> Iterator[ShopCluster]:
    with lab_or_skip(RootDiskLab) as lab:
        cluster = Cluster(lab, profile="wan")  # No test measures time, and the cluster must survive a busy machine.
        booted.start(cluster)
        lab.record.data.chmod(0o711)  # The database user must be able to enter it.
        for name in cluster.nodes:
            machine = cluster.machine(name)
            database.install(machine, starts=False)
            units = machine.disk / "systemd/system"
            (units / "shop.sh").write_text(SHOP_SCRIPT)
            (units / "shop.sh").chmod(0o755)
            (units / "shop.env").write_text("COLOUR=blue\n")
            (units / "shop.service").write_text(SHOP_UNIT.format("/etc/systemd/system/shop.sh"))
            (units / "shop-cache.service").write_text("[Service]\nExecStart=/bin/sleep 47312\n")
            machine.run("mkdir", "-p", "/run/lock/shop")
            machine.run("systemctl", "daemon-reload")
        cluster.wait_ready()
        first = cluster.machine("n1")
        args = "new", "postgresql", "--address", f"{VIP}/24", "--save-to", str(lab.record.data / "db.yaml"), "--apply"
        first.run("env", f"HOME={first.disk}", *cluster.command(*args), timeout=120)
        cluster.apply(SHOP_MANIFEST)
        shop_cluster = ShopCluster(cluster)
        active, _ = shop_cluster.settle()
        psql = ("setpriv", "--reuid=postgres", "--clear-groups", "--", *PSQL.split())
        cluster.machine(active).run(*psql, "create table orders as select generate_series(1, 4321) n")
        yield shop_cluster


@pytest.mark.deep
def test_drill_includes_required_database_group(shop: ShopCluster) -> None:
    _, standby = shop.settle()
    before = shop.leftovers(standby)
    row_check = {"command": ["sh", "-c", f'test "$({PSQL} "select count(*) from orders")" = 4321'], "user": "postgres"}
    monitor = {"kind": "Monitor", "metadata": {"name": "rows", "group": "db"}, "spec": {"script": row_check}}
    shop.cluster.apply(json.dumps({"apiVersion": "hasys/v1", **monitor}))
    report = shop.drill("shop")
    assert (report["groups"], report["node"]) == (["db", "shop"], standby)
    outcomes = {(step["group"], step["kind"]): step["outcome"] for step in report["steps"]}
    assert outcomes["db", "PostgreSQL"] == outcomes["shop", "SystemdUnit"] == outcomes["db", "Monitor"] == "Ok"
    assert shop.leftovers(standby) == before
    assert "shop-cache" not in before["units"], "the machine's own systemd was not asked"
    until(lambda: group_of(shop.cluster.status(), "db")["redundant"], 30, "the copy to follow as before")


@pytest.mark.deep
@pytest.mark.parametrize("victim", ["hasys.features.drills.sandbox", "agent"])
def test_killed_drill_with_private_systemd_leaves_nothing_behind(shop: ShopCluster, victim: str) -> None:
    _, standby = shop.settle()
    before, machine = shop.leftovers(standby), shop.cluster.machine(standby)
    slow_check = {"command": ["sh", "-c", 'test -z "$HASYS_DRILL" || exec sleep 47313']}
    monitor = {"kind": "Monitor", "metadata": {"name": "slow", "group": "shop"}, "spec": {"script": slow_check}}
    monitor["spec"]["timeout"] = "5m"
    shop.cluster.apply(json.dumps({"apiVersion": "hasys/v1", **monitor}))
    with subprocess.Popen(
        shop.cluster.lab.client.command(*shop.cluster.command("doctor", "drill", "shop"))
    ) as drill_process:
        try:
            until(lambda: machine.processes("47313"), 120, "the drill to reach its monitor")
            assert machine.processes("--unit=hasys-drill.target")
            assert shop.leftovers(standby)["clones"]
            machine.kill(victim)
            until(lambda: shop.leftovers(standby) == before, 60, "everything to be gone")
            assert not machine.processes("--unit=hasys-drill.target")
            assert drill_process.wait(60)
        finally:
            drill_process.kill()
            shop.cluster.hasys("config", "delete", "monitor", "slow", "-g", "shop")


@pytest.mark.deep
def test_scheduled_drill_runs_and_status_shows_last_success(shop: ShopCluster) -> None:
    """The drill becomes due because the agent's clock is set one hour ahead."""
    _, standby = shop.settle()
    machine, unit = shop.cluster.machine(standby), f"hasys-demo-{standby}-agent"
    group = SHOP_MANIFEST.partition("---")[0].replace("needs: [db]", "needs: [db], drill: {every: 1h}")
    shop.cluster.apply(group)
    argv = Path(f"/proc/{machine.processes('agent')[0]}/cmdline").read_text().rstrip("\0").split("\0")
    agent_args = argv[argv.index("agent") :]
    drop_in_dir = machine.disk / f"systemd/system/{unit}.service.d"
    drop_in_dir.mkdir(exist_ok=True)
    (drop_in_dir.parent / "later.py").write_text(CLOCK_AHEAD_SCRIPT)
    (drop_in_dir / "later.conf").write_text(
        f"[Service]\nExecStart=\nExecStart={sys.executable} /etc/systemd/system/later.py {' '.join(agent_args)}\n"
    )
    last_began = group_of(shop.cluster.status(), "shop").get("drill", {}).get("began")
    machine.run("systemctl", "daemon-reload")
    machine.kill("agent")
    try:

        def has_new_drill(status: Any) -> bool:
            report = group_of(status, "shop").get("drill", {})
            return report.get("proven") is True and report["began"] != last_began

        shop.cluster.wait(has_new_drill, 240, "a drill by the schedule")
        assert has_message(shop.cluster.hasys("status", "-o", "wide"), "drill_summary.passed", node=standby)
    finally:
        shutil.rmtree(drop_in_dir)
        machine.run("systemctl", "daemon-reload")
        machine.kill("agent")
