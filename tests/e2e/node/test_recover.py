"""``hasys recover`` on the last server, with a replicated directory and a PostgreSQL database, as clients see it."""

import json
import subprocess
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from hasys.lab import database
from hasys.lab.cluster import CommandFailed, runs
from hasys.lab.shell import until
from tests.support.lab import booted, replicated_directory
from tests.support.lab.environment import GROUP, VIP, lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS, REMOTE_VIP
from tests.support.lab.site_operations import lose_primary_site, recover_site, start_two_sites
from tests.support.messages import has_message
from tests.support.promotable.products import MariaDB, Product, Redis
from tests.support.promotable.service import PromotableService

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(450)]

DATABASE_VIP, POOLER_VIP = "10.77.0.101", "10.77.0.102"
UNIT = "[Service]\nExecStart=/bin/sh -c 'test -w /srv && exec sleep 9999'\n"
UNIT_MANIFEST = """---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: helper, group: shop}
spec: {unit: helper.service, after: [data]}
"""


def run(cluster: Cluster, node: str, command: str, status: int = 0) -> str:
    argv, began = cluster.machine(node).command(*cluster.command(*command.split())), time.monotonic()
    result = subprocess.run(argv, capture_output=True, text=True, timeout=150, check=False, stdin=subprocess.DEVNULL)
    print(f"{node}# hasys {command} ({time.monotonic() - began:.0f} s)\n{result.stdout}{result.stderr}")
    assert result.returncode == status
    return result.stdout + result.stderr


@contextmanager
def explaining_failure(cluster: Cluster) -> Iterator[None]:
    try:
        yield
    except Exception:
        for node in (node for node in cluster.nodes if cluster.machine(node).on):
            print(cluster.machine(node).run("sh", "-c", "systemctl status --no-pager 'standalone-*' || true"))
            print(cluster.on_node(node, "status").stdout, cluster.on_node(node, "events", "--limit", "30").stdout)
        raise


class Services:
    """The groups shop and db on n1, each with a client that writes."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, lab, first = cluster, cluster.lab, cluster.machine("n1")
        replicated_directory.mount_node_disks(cluster)
        for name in cluster.nodes:
            cluster.machine(name).run("tee", "/etc/systemd/system/helper.service", feed=UNIT)
            database.install(cluster.machine(name), starts=False)
        first.run("pg_ctlcluster", "--skip-systemctl-redirect", database.version(), "main", "start", timeout=60)
        lab.sync_disks()
        cluster.wait_ready(60)
        cluster.apply(replicated_directory.manifest(exclude=["local"]) + UNIT_MANIFEST)
        options = ("--address", f"{DATABASE_VIP}/24", "--save-to", str(lab.record.data / "db.yaml"), "--apply")
        first.run("env", f"HOME={first.disk}", *cluster.command("new", "postgresql", *options), timeout=120)
        (passwords := lab.record.data / "pgpass").touch(mode=0o600)
        passwords.write_bytes((first.disk / ".pgpass").read_bytes())
        self.wait_for_standby("n2")
        self.rows = database.Writer(lab, DATABASE_VIP, passwords)
        self.files = replicated_directory.DirectoryWorkload(cluster, lab.record.data / "answered")
        self.files.start_client()
        self.check_served("n1")

    def wait_for_standby(self, node: str) -> None:
        def can_take_groups() -> bool:
            commands = (("switchover", group, "--to", node, "--dry-run") for group in ("shop", "db"))
            try:
                return all(self.cluster.hasys(*command) for command in commands)
            except CommandFailed:
                return False

        until(can_take_groups, 90, f"the replicas on {node} to be in sync", every=2)

    def check_pooler(self) -> None:
        lab = self.cluster.lab
        connection = f"host={POOLER_VIP} port=6432 user=postgres connect_timeout=3"
        password = (lab.record.data / "pgpass").read_text().strip().rpartition(":")[2]
        script = 'PGPASSWORD=$1 psql -wXtA "$0" -c "create temp table x () on commit drop" 2>&1 || true'
        until(lambda: "CREATE" in lab.client.run("sh", "-c", script, connection, password), 30, "the pooler", every=1)
        assert "authentication failed" in lab.client.run("sh", "-c", script, connection, "wrong")

    def check_served(self, node: str) -> None:
        """Wait for new acknowledgments, and check that no earlier one was lost."""
        files, rows = len(self.files.acknowledged()), len(self.rows.confirmed())
        until(lambda: len(self.files.acknowledged()) > files + 10, 40, "writes to the directory")
        until(lambda: len(self.rows.confirmed()) > rows + 10, 40, "commits")
        assert (self.files.missing(node), self.rows.lost()) == (set(), 0)
        assert self.cluster.machine(node).run("systemctl", "is-active", "helper").strip() == "active"

    def run(self, node: str, command: str, status: int = 0) -> str:
        return run(self.cluster, node, command, status)

    def leave_only(self, node: str) -> list[str]:
        """Power off the other members, the witness first, and return them."""
        others = sorted(set(self.cluster.members) - {node}, reverse=True)
        for name in others:
            self.cluster.lab.power_off(name)
        return others

    def check_rejoin(self, others: list[str]) -> None:
        for name in others:
            self.cluster.lab.power_on(name)
        self.wait_for_standby(others[-1])
        for group in ("shop", "db"):
            self.cluster.hasys("switchover", group, "--yes", timeout=90)
        self.check_served(others[-1])


@contextmanager
def running_services(witness: str | None) -> Iterator[Services]:
    if not database.version():
        pytest.skip("PostgreSQL is not installed")
    with lab_or_skip() as lab:
        lab.record.data.chmod(0o711)
        cluster = Cluster(lab, witness=witness, profile="wan")
        booted.start(cluster)
        with explaining_failure(cluster):
            yield Services(cluster)


@pytest.mark.parametrize("witness", ["w", None], ids=["witness", "pair"])
def test_last_server_serves_after_one_confirmation(witness: str | None) -> None:
    with running_services(witness) as services:
        assert has_message(services.run("n2", "recover"), "recover.nothing_to_do")
        others = services.leave_only("n2")
        services.cluster.machine("n2").run("systemctl", "stop", "hasys-demo-n2-agent")
        assert has_message(services.run("n2", "recover", 1), "recover.not_confirmed")
        output = services.run("n2", "recover --yes")
        assert has_message(output, "recover.nodes_off", names=", ".join(sorted(others)))
        assert has_message(output, "recover.unknown_loss", group="db")
        services.check_served("n2")
        services.check_rejoin(others)


def test_standalone_data_prevails_after_an_interrupted_undo() -> None:
    with running_services("w") as services:
        cluster, lab, others = services.cluster, services.cluster.lab, services.leave_only("n2")
        services.run("n2", "recover --standalone --yes")
        services.check_served("n2")
        script = '"$@" & while test -e "$0" && kill -0 $!; do sleep 0.01; done; kill -9 $!'
        undo = cluster.command("recover", "--standalone", "--undo", "--yes")
        cluster.machine("n2").run("sh", "-c", script, str(cluster.folder / "n2" / "standalone"), *undo, timeout=90)
        lab.power_off("n2")
        lab.power_on("n2")
        until(lambda: cluster.machine("n2").processes("store"), 30, "hasys to start")
        services.check_rejoin(others)


def test_standalone_mode_survives_a_power_loss_and_is_undone() -> None:
    with running_services(None) as services:
        node = "n1"
        lab, machine = services.cluster.lab, services.cluster.machine(node)
        services.run(node, f"postgresql pooler db --address {POOLER_VIP}/24")
        assert has_message(services.run(node, "recover --standalone --yes", 1), "standalone.servers_respond")
        others = services.leave_only(node)
        services.run(node, "recover --standalone --yes")
        for has_rebooted in (False, True):
            if has_rebooted:
                lab.power_off(node)
                lab.power_on(node)
            services.check_served(node)
            services.check_pooler()
            assert " -m hasys" not in machine.run("ps", "-eo", "args")
            assert "hasys" not in machine.run("nft", "list", "tables")
        assert has_message(services.run(node, "status", 3), "standalone.active")
        services.run(node, f"doctor support {lab.record.data}/help.tar.gz")
        with tarfile.open(lab.record.data / "help.tar.gz") as archive:
            assert f"help/{node}/local/standalone.json" in archive.getnames()

        services.run(node, "recover --standalone --undo --yes --timeout 60s")
        services.check_served(node)
        services.check_pooler()
        assert not machine.run("find", "/etc/systemd", "-name", "*standalone*")
        services.check_rejoin(others)


def test_standalone_writes_are_quarantined_if_the_other_server_has_served() -> None:
    with running_services("w") as services:
        cluster, others = services.cluster, services.leave_only("n1")
        services.run("n1", "recover --standalone --yes")
        services.check_served("n1")
        cluster.machine("n1").run("systemctl", "stop", "standalone-*", timeout=60)
        for name in others:
            cluster.lab.power_on(name)
        for group in ("shop", "db"):
            cluster.wait_running(group, "n2", timeout=90)
        cluster.machine("n1").run("sh", "-c", "! systemctl start standalone-demo.shop.shop-ip.service")
        assert has_message(services.run("n1", "recover --standalone --undo --yes", 1), "standalone.others_win")
        services.run("n1", "recover --standalone --undo --yes --accept-loss")
        services.wait_for_standby("n1")
        listing = services.run("n1", f"data quarantine list -o json --config {cluster.folder}/n1/node.yaml")
        assert {entry["group"] for entry in json.loads(listing)} == {"shop", "db"}


@pytest.mark.parametrize("product", [Redis(is_persistent=False), MariaDB()], ids=lambda product: product.name)
def test_standalone_mode_promotes_a_replica(product: Product) -> None:
    if not product.is_installed:
        pytest.skip(f"needs resource-agents and {product.program}: make promotable")
    with lab_or_skip() as lab, explaining_failure(cluster := Cluster(lab, profile="wan")):
        booted.start(cluster)
        (service := PromotableService(cluster, product)).install()
        cluster.wait_ready(60)
        service.start_client()
        cluster.apply(service.manifest())
        assert service.wait_settled() == "n1"
        replicated = product.read_numbers(cluster.machine("n2"))
        for name in ("w", "n1"):
            lab.power_off(name)
        in_flight = service.find_lost_writes("n2").keys() - replicated if product.name == "redis" else set()
        for flags in ("--accept-loss", "--undo --timeout 60s"):
            run(cluster, "n2", f"recover --standalone --yes {flags}")
            service.wait_for_writes()
            assert service.find_lost_writes("n2").keys() <= in_flight


@pytest.mark.usefixtures("two_may_run")
@pytest.mark.parametrize(("kept", "other"), [("n1", "dr1"), ("dr1", "n1")])
def test_operator_chooses_between_two_serving_sites(kept: str, other: str) -> None:
    with lab_or_skip() as lab:
        cluster = start_two_sites(lab)
        watch = lab.watch([VIP, REMOTE_VIP], cluster.nodes)
        lab.partition(PRIMARY_SITE_MEMBERS, ("dr1",))
        assert recover_site(cluster, "--others-are-off") == ""
        lab.heal()
        cluster.wait(lambda status: status["cluster"]["rival"], 30, "the sites to meet")
        assert has_message(run(cluster, other, "recover --yes --accept-loss", 1), "recover.choose_side")
        assert has_message(run(cluster, other, f"recover --yes --to {kept}", 1), "recover.not_confirmed")
        run(cluster, other, f"recover --yes --accept-loss --to {kept} --timeout 90s")
        cluster.wait(lambda status: runs(status, GROUP, kept) and not status["cluster"]["rival"], 30, "one cluster")
        until(lambda: [*watch.holders(VIP), *watch.holders(REMOTE_VIP)] == [kept], 10, "one site to serve")


def test_remote_site_takes_over() -> None:
    with lab_or_skip() as lab:
        cluster, watch = lose_primary_site(lab)
        output = cluster.machine("dr1").run(*cluster.command("recover", "--yes"), timeout=120)
        assert has_message(output, "recover.step_take_over", node="dr1")
        until(lambda: watch.holders(REMOTE_VIP) == ["dr1"], 10, "dr1 to hold its address")


def test_peer_that_serves_behind_a_firewall_prevents_a_takeover() -> None:
    with replicated_directory.directory_workload("safe") as shop:
        standby = "n2" if shop.wait_in_sync() == "n1" else "n1"
        for chain, side in (("input", "iif"), ("output", "oif")):
            rule = f"type filter hook {chain} priority 0; {side} != lo drop"
            shop.machine(standby).run("nft", f"table ip cut {{ chain {chain} {{ {rule}; }}; }}")
        result = shop.cluster.on_node(standby, "recover", "--yes", "--accept-loss")
        assert (result.returncode, has_message(result.stderr, "recover.address_answers")) == (1, True), result
