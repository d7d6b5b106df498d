"""Test that a drill starts Debian's PostgreSQL on the Standby without any effect on production."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from hasys.lab import database
from hasys.lab.cluster import group_manifest, group_of
from hasys.lab.shell import LabError, until
from hasys.linux import cgroup, procfs
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, RootDiskLab
from tests.support.lab.leftovers import find_directories
from tests.support.messages import english, has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(400),
    proves("A25"),
    pytest.mark.skipif(not database.version(), reason="needs Debian's PostgreSQL"),
]
DATA_DIR = "/var/lib/postgresql"
PSQL = "psql -h /run/postgresql -qXtA -U postgres -c"


SYSTEM_SOCKETS = ("/run/dbus/system_bus_socket", "/run/docker.sock", "/var/spool/postfix/public/pickup")
"""Typical Unix sockets of a machine's system services."""
LISTENER_SCRIPT = """
import os, selectors, socket, sys
met = selectors.DefaultSelector()
for path in sys.argv[1:]:
    if path.isdecimal():
        door = socket.create_server(("", int(path)))
    else:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        door = socket.socket(socket.AF_UNIX)
        door.bind(path)
        door.listen()
    met.register(door, selectors.EVENT_READ, path)
print("ready", flush=True)
while True:
    for key, _ in met.select():
        key.fileobj.accept()[0].close()
        print(key.data, flush=True)
"""
SIDE_EFFECTS_SCRIPT = """
import os, socket, subprocess, sys
letter, server, *doors = sys.argv[1:]
with open(letter, "w") as queue:
    queue.write("an invoice")
for path in doors:
    with socket.socket(socket.AF_UNIX) as door:
        door.connect_ex(path)
with socket.socket() as nfs:
    nfs.settimeout(2)
    nfs.connect_ex((server, 2049))
for command in ("systemctl start drill-test.service", f"mount -t nfs -o nolock,soft,retry=0 {server}:/ /mnt"):
    subprocess.run(command.split(), capture_output=True, timeout=20)
print("tried all")
"""
"""A script that causes external side effects: it queues mail, connects to sockets and NFS, and starts a unit."""


def manifest(version: str) -> str:
    control = ["pg_ctlcluster", "--skip-systemctl-redirect", version, "main"]
    spec = {
        "start": [*control, "start"], "stop": [*control, "stop"], "status": [*control, "status"],
        "user": "postgres", "after": ["data"], "restart": {"startTime": "200ms"},
    }  # fmt: skip
    directory = {"path": DATA_DIR, "firstCopy": "n1"}
    return (
        group_manifest("shop")
        + resource_manifest("ReplicatedDirectory", "data", directory)
        + resource_manifest("Database", "db", spec)
    )


def resource_manifest(kind: str, name: str, spec: object) -> str:
    """Return the manifest of one resource of the group ``shop``."""
    return (
        f"---\napiVersion: hasys/v1\nkind: {kind}\nmetadata: {{name: {name}, group: shop}}\nspec: {json.dumps(spec)}\n"
    )


@dataclass
class ShopCluster:
    """A cluster that runs the group ``shop``."""

    cluster: Cluster

    def settle(self) -> tuple[str, str]:
        """Wait until both replicas are in sync, and return the Active and the Standby."""
        active = self.cluster.wait_redundant("shop", 60)

        def replica_states() -> list[str]:
            resources = group_of(self.cluster.status(), "shop")["resources"]
            return sorted(replica["state"] for resource in resources for replica in resource.get("copies", ()))

        until(lambda: replica_states() == ["InStep", "Writing"], 60, "both replicas to be in sync")
        return active, next(node for node in self.cluster.nodes if node != active)

    def sql(self, node: str, statement: str) -> str:
        return self.cluster.machine(node).run(
            "setpriv", "--reuid=postgres", "--clear-groups", "--", *PSQL.split(), statement
        )

    def add_monitor(self, name: str, script: str, timeout: str = "5s", user: str = "postgres") -> None:
        """Apply a script monitor to the group."""
        spec = {"script": {"command": ["sh", "-c", script], "user": user}, "interval": "1s", "timeout": timeout}
        self.cluster.apply(resource_manifest("Monitor", name, spec))

    def drill(self) -> dict[str, Any]:
        """Run a drill and return its report."""
        try:
            return json.loads(self.cluster.hasys("doctor", "drill", "shop", "-o", "json", timeout=180))
        except LabError as e:
            pytest.fail(str(e))

    def leftovers(self, node: str) -> dict[str, Any]:
        """Return everything that a drill could leave behind on the node."""
        machine = self.cluster.machine(node)
        return {
            "processes": machine.processes("hasys.features.drills.sandbox") + drill_pids(machine.cgroup),
            "mounts": [line for line in machine.run("cat", "/proc/mounts").splitlines() if "drill" in line],
            "cgroups": find_directories(machine.cgroup, "drill"),
            "clones": find_directories(replica_path(machine), "drill"),
            "addresses": machine.run("ip", "-o", "address", "show", "dev", "lo").count("\n"),
            "memory": [line for line in machine.run("ipcs", "-m", "-p").splitlines() if is_local_segment(line.split())],
        }


def is_local_segment(columns: list[str]) -> bool:
    """Return whether a row of ``ipcs -m -p`` describes a shared memory segment that this machine created.

    Lab machines see the host's segments, but not the PIDs of processes on other machines.
    """
    return len(columns) == 4 and columns[0].isdecimal() and columns[2] != "0"


def drill_pids(cgroup_root: Path) -> list[int]:
    return sorted({pid for path in find_directories(cgroup_root, "drill") for pid in cgroup.processes(path)})


def replica_path(machine: Any) -> Path:
    """Return the path of the machine's replica on its underlying disk."""
    return machine.disk / DATA_DIR.strip("/").replace("/", "-")


@pytest.fixture(scope="module")
def shop() -> Iterator[ShopCluster]:
    with lab_or_skip(RootDiskLab) as lab:
        cluster = Cluster(lab)
        cluster.start()
        for name in cluster.nodes:
            machine = cluster.machine(name)
            database.install(machine)
            machine.run("pg_ctlcluster", "--skip-systemctl-redirect", database.version(), "main", "stop", timeout=120)
        cluster.wait_ready()
        cluster.apply(manifest(database.version()))
        shop_cluster = ShopCluster(cluster)
        active, _ = shop_cluster.settle()
        shop_cluster.sql(active, "create table orders (n serial)")
        yield shop_cluster


def test_drill_finds_acknowledged_rows_and_leaves_nothing_behind(shop: ShopCluster) -> None:
    active, standby = shop.settle()
    before = shop.leftovers(standby)
    inserted = int(
        shop.sql(active, "insert into orders select from generate_series(1, 5000); select count(*) from orders")
    )
    shop.add_monitor("rows", f'test "$({PSQL} "select count(*) from orders")" -ge {inserted}')
    write = f"while {PSQL} 'insert into orders default values'; do :; done"
    writer = shop.cluster.machine(active).spawn(
        "setpriv", "--reuid=postgres", "--clear-groups", "--", "sh", "-c", write
    )
    report = shop.drill()
    assert writer.poll() is None, "the client was served all the while"
    writer.kill()
    assert report["proven"], report
    assert report["node"] == standby
    assert {step["name"]: step["outcome"] for step in report["steps"]} == {"data": "Ok", "db": "Ok", "rows": "Ok"}
    assert shop.leftovers(standby) == before
    assert not before["clones"]


@pytest.mark.deep
def test_drill_fails_when_rows_are_missing(shop: ShopCluster) -> None:
    shop.settle()
    shop.add_monitor("rows", f'test "$({PSQL} "select count(*) from orders")" -lt 0')
    with pytest.raises(LabError, match="shop/rows"):
        shop.cluster.hasys("doctor", "drill", "shop", timeout=180)
    shop.cluster.hasys("config", "delete", "monitor", "rows", "-g", "shop")


@contextmanager
def blocked_drill(shop: ShopCluster, standby: str) -> Iterator[subprocess.Popen[bytes]]:
    """Start a drill that waits for its monitor until the context exits."""
    shop.add_monitor("slow", 'test -z "$HASYS_DRILL" || sleep 300', "5m")
    argv = shop.cluster.lab.client.command(*shop.cluster.command("doctor", "drill", "shop"))
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as drill_process:
        try:
            machine = shop.cluster.machine(standby)
            until(
                lambda: "sleep" in drill_process_names(machine.cgroup) or drill_process.poll() is not None,
                60,
                "the drill's monitor",
            )
            assert drill_process.poll() is None, drill_process.communicate()[0].decode()
            yield drill_process
        finally:
            drill_process.kill()
            shop.cluster.hasys("config", "delete", "monitor", "slow", "-g", "shop")


def drill_process_names(cgroup_root: Path) -> list[str]:
    return [name for pid in drill_pids(cgroup_root) if (name := procfs.read_value(f"/proc/{pid}/comm"))]


@pytest.mark.deep
@pytest.mark.parametrize(
    ("victim", "cause_code"),
    [
        ("hasys.features.drills.sandbox", "agent.drill_killed"),
        ("agent", "agent.drill_agent_exited"),
        ("", "placement.drill_interrupted"),
    ],
    ids=["drill killed", "agent killed", "power loss"],
)
def test_killed_drill_leaves_nothing_behind_and_proves_nothing(shop: ShopCluster, victim: str, cause_code: str) -> None:
    """An empty ``victim`` means that the node loses power."""
    _, standby = shop.settle()
    last_report, before = shop.drill(), shop.leftovers(standby)
    with blocked_drill(shop, standby) as drill_process:
        assert shop.leftovers(standby)["clones"]
        if victim:
            shop.cluster.machine(standby).kill(victim)
        else:
            shop.cluster.lab.power_off(standby)
        expected = english("drill_workflow.inconclusive", names="shop", cause=english(cause_code, node=standby))
        assert expected in " ".join(drill_process.communicate(timeout=60)[0].decode().split())
        if not victim:
            shop.cluster.lab.power_on(standby)
            shop.cluster.machine(standby).run(
                "systemd-tmpfiles", "--create", "--prefix=/run/postgresql"
            )  # A real boot does this too.
            shop.settle()
        until(lambda: shop.leftovers(standby) == before, 60, "everything to be gone")
    assert group_of(shop.cluster.status(), "shop")["drill"] == last_report
    assert has_message(" ".join(shop.cluster.hasys("status", "shop").split()), "drill_summary.passed", node=standby)


@pytest.mark.deep
def test_switchover_aborts_drill_instead_of_waiting_for_it(shop: ShopCluster) -> None:
    _, standby = shop.settle()
    with blocked_drill(shop, standby) as drill_process:
        shop.cluster.hasys("switchover", "shop", "--to", standby, timeout=90)
        assert drill_process_names(shop.cluster.machine(standby).cgroup) == []
        assert has_message(
            drill_process.communicate(timeout=60)[0].decode(), "agent.drill_preempted", group="shop", node=standby
        )
    shop.settle()
    assert shop.leftovers(standby)["clones"] == []


def test_drill_has_no_side_effects_outside_its_sandbox(shop: ShopCluster) -> None:
    _, standby = shop.settle()
    machine, client = shop.cluster.machine(standby), shop.cluster.lab.client
    mail_file = "/var/spool/postfix/maildrop/drill"
    machine.run("mkdir", "-p", "/run/spool/postfix/maildrop")
    machine.run("mount", "--bind", "/run/spool", "/var/spool")  # Lab machines share the host's /var/spool.
    (replica_path(machine).parent / "reach.py").write_text(SIDE_EFFECTS_SCRIPT)
    # The last socket is among the files that a drill can see.
    sockets = [*SYSTEM_SOCKETS, str(replica_path(machine).parent / "own.sock")]
    side_effects = ["python3", str(replica_path(machine).parent / "reach.py"), mail_file, client.address(), *sockets]
    logs = {name: replica_path(machine).parent / name for name in ("doors", "nfs")}
    listen = 'exec python3 -c "$0" "$@" >{}'
    machine.spawn("sh", "-c", listen.format(logs["doors"]), LISTENER_SCRIPT, *sockets)
    client.spawn("sh", "-c", listen.format(logs["nfs"]), LISTENER_SCRIPT, "2049")
    until(lambda: all(file.exists() and file.read_text() == "ready\n" for file in logs.values()), 20, "who listens")
    shop.add_monitor("outside", f'test -z "$HASYS_DRILL" || {" ".join(side_effects)}', "60s", "root")
    report = shop.drill()
    assert {step["name"]: step["outcome"] for step in report["steps"]}["outside"] == "Ok"
    assert [file.read_text() for file in logs.values()] == ["ready\n", "ready\n"]
    assert machine.run("ls", "/var/spool/postfix/maildrop") == ""
    machine.run(*side_effects, timeout=60)  # Outside the sandbox, every side effect occurs.
    until(lambda: set(logs["doors"].read_text().split()) == {"ready", *sockets}, 10, "the sockets to be reached")
    assert "2049" in logs["nfs"].read_text()
    assert machine.run("cat", mail_file) == "an invoice"
