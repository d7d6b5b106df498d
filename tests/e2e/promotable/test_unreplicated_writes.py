"""Test that no drain, failover or recovery silently discards writes that only the primary has."""

import json

import pytest

from hasys.config.node_yaml_parser import load
from hasys.lab.cluster import CommandFailed
from tests.support.messages import english, pattern
from tests.support.promotable.products import MariaDB, Product, Redis
from tests.support.promotable.service import TIMEOUT_SECONDS, PromotableService, promotable_service

pytestmark = [pytest.mark.deep, pytest.mark.timeout(400)]
UNREPLICATED = "written_only_here"


def run_on(service: PromotableService, node: str, *command: str) -> str:
    return service.cluster.machine(node).run(*service.cluster.command(*command), timeout=TIMEOUT_SECONDS)


def cut_off_redis_replica(service: PromotableService, primary: str) -> None:
    service.cluster.machine(primary).run("redis-cli", "acl", "setuser", "default", "-psync", "-sync")
    service.cluster.machine(primary).run("redis-cli", "client", "kill", "type", "replica")
    service.wait_for_writes()


def leave_n1_alone(service: PromotableService) -> None:
    """Cut the power of the other members, and wait until ``hasys recover`` no longer takes n2 for running."""
    for name in ("w", "n2"):
        service.lab.power_off(name)
    service.cluster.wait(
        lambda status: sum(node["state"] == "Lost" for node in status["nodes"]) == 2,
        TIMEOUT_SECONDS,
        "two lost members",
    )


def assert_quarantined(service: PromotableService, node: str) -> None:
    service.until(lambda: "DataQuarantined" in service.cluster.hasys("events", "-o", "json"), "the quarantine")
    config = str(service.cluster.folder / node / "node.yaml")
    (entry,) = json.loads(run_on(service, node, "data", "quarantine", "list", "-o", "json", "--config", config))
    assert service.cluster.machine(node).run("grep", "-rl", UNREPLICATED, entry["location"])


def test_redis_is_drained_only_without_lag_and_keeps_its_writes_after_a_recovery() -> None:
    with promotable_service(Redis(syncs_each_write=True), profile="wan") as service:
        cluster, lab = service.cluster, service.lab
        cluster.apply(service.manifest())
        assert service.wait_settled() == "n1"
        cut_off_redis_replica(service, "n1")
        with pytest.raises(CommandFailed, match=pattern("promotable.behind_primary", node="n1")):
            cluster.hasys("maintenance", "on", "--evacuate", "n1", "--yes", timeout=TIMEOUT_SECONDS)
        assert service.is_promoted("n1")
        # SYNC stays denied: a replica whose PSYNC has just failed would use it, and never learn the primary's offset.
        cluster.machine("n1").run("redis-cli", "acl", "setuser", "default", "+psync")
        cluster.wait_running(service.group, "n2", TIMEOUT_SECONDS)
        cluster.hasys("maintenance", "off", "--evacuate", "n1")
        assert not service.find_lost_writes(service.wait_settled())

        cut_off_redis_replica(service, "n2")
        cluster.machine("n2").run("redis-cli", "set", UNREPLICATED, "1")
        leave_n1_alone(service)
        print(run_on(service, "n1", "recover", "--yes", "--accept-loss"))
        service.wait_for_writes()
        for name in ("w", "n2"):
            lab.power_on(name)
        assert service.wait_settled() == "n1"
        assert_quarantined(service, "n2")
        service.assert_one_primary()


def test_redis_keeps_its_writes_after_a_failover_and_skips_the_quarantine_only_on_request() -> None:
    with promotable_service(Redis(syncs_each_write=True), profile="wan") as service:
        cluster, lab = service.cluster, service.lab
        cluster.apply(service.manifest())
        assert service.wait_settled() == "n1"
        cut_off_redis_replica(service, "n1")
        cluster.machine("n1").run("redis-cli", "set", UNREPLICATED, "1")
        lab.power_off("n1")
        cluster.wait_running(service.group, "n2", TIMEOUT_SECONDS)
        lab.power_on("n1")
        assert service.wait_settled() == "n2"
        assert "AsynchronousFailover" in cluster.hasys("events", "-o", "json")
        assert_quarantined(service, "n1")

        obstacle = load(cluster.folder / "n2/node.yaml").data_dir / "promotable/quarantine"
        cluster.machine("n2").run("touch", str(obstacle))
        lab.sync_disks()
        leave_n1_alone(service)
        run_on(service, "n1", "recover", "--yes", "--accept-loss")
        for name in ("w", "n2"):
            lab.power_on(name)
        service.until(lambda: f"'hasys recover {service.group}'" in service.resource_message(), "n2 to be held")
        with pytest.raises(CommandFailed, match=pattern("recover.not_confirmed")):
            cluster.hasys("recover", service.group, "--yes")
        output = cluster.hasys("recover", service.group, "--yes", "--accept-loss", timeout=TIMEOUT_SECONDS)
        assert output.count(english("recover.skips_quarantine", group=service.group, node="n2")) == 1
        assert service.wait_settled() == "n1"


@pytest.mark.parametrize("product", [Redis(syncs_each_write=True), MariaDB()], ids=lambda product: product.name)
def test_lost_primary_follows_only_once_its_files_are_in_the_quarantine(product: Product) -> None:
    with promotable_service(product, profile="wan") as service:
        cluster, lab = service.cluster, service.lab
        cluster.apply(service.manifest())
        assert service.wait_settled() == "n1"
        obstacle = load(cluster.folder / "n1/node.yaml").data_dir / "promotable/quarantine"
        cluster.machine("n1").run("touch", str(obstacle))
        lab.sync_disks()
        lab.power_off("n1")
        cluster.wait_running(service.group, "n2", TIMEOUT_SECONDS)
        lab.power_on("n1")
        service.until(lambda: f"'hasys recover {service.group}'" in service.resource_message(), "n1 to be held")
        assert not service.pids("n1")
        cluster.machine("n1").run("rm", str(obstacle))
        assert service.wait_settled() == "n2"
        assert "DataQuarantined" in cluster.hasys("events", "-o", "json")


def cut_replication(service: PromotableService) -> str:
    """Return the shell command with which n1 drops the packets of its database to n2."""
    rule = f"ip daddr {service.cluster.machine('n2').address()} tcp sport {{ 3306, 6379 }} drop"
    return f"nft 'table ip cut {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}'"


@pytest.mark.parametrize(
    ("product", "write", "read"),
    [
        pytest.param(Redis(), f"redis-cli set {UNREPLICATED} 1", "redis-cli keys '*'", id="redis"),
        pytest.param(
            MariaDB(), f"mariadb -e 'CREATE DATABASE {UNREPLICATED}'", "mariadb -e 'SHOW DATABASES'", id="mariadb"
        ),
    ],
)
def test_drain_returns_to_its_node_if_replication_fails_after_the_check(
    product: Product, write: str, read: str
) -> None:
    with promotable_service(product, profile="wan") as service:
        cluster, n1 = service.cluster, service.cluster.machine("n1")
        script = f"if rm /run/armed; then {cut_replication(service)}; {write}; fi"
        spec = {"run": {"command": ["true"]}, "undo": {"command": ["sh", "-c", script]}, "after": ["server"]}
        metadata = {"name": "last-write", "group": service.group}
        command = {"apiVersion": "hasys/v1", "kind": "Command", "metadata": metadata, "spec": spec}
        cluster.apply(f"{service.manifest()}\n---\n{json.dumps(command)}")
        assert service.wait_settled() == "n1"
        n1.run("touch", "/run/armed")
        with pytest.raises(CommandFailed, match=pattern("placement.drain_no_target")):
            cluster.hasys("maintenance", "on", "--evacuate", "n1", "--yes", timeout=TIMEOUT_SECONDS)
        cluster.wait_running(service.group, "n1", TIMEOUT_SECONDS)
        service.wait_for_writes()
        n1.run("nft", "delete", "table", "ip", "cut")
        cluster.wait_running(service.group, "n2", TIMEOUT_SECONDS)
        assert UNREPLICATED in cluster.machine("n2").run("sh", "-c", read)
        assert not service.find_lost_writes("n2")
        assert "CommitsGivenUp" not in cluster.hasys("events", "-o", "json")


@pytest.mark.parametrize("case", ["one agent", "both agents"])
def test_mariadb_loses_no_commit_if_its_agent_the_link_and_then_the_active_fail(case: str) -> None:
    with promotable_service(MariaDB(), profile="wan") as service:
        cluster, lab, n1 = service.cluster, service.lab, service.cluster.machine("n1")
        cluster.apply(service.manifest())
        assert service.wait_settled() == "n1"
        machines = [n1, cluster.machine("n2")] if case == "both agents" else [n1]
        supervisors = [machine.freeze("node") for machine in machines]  # They would start other agents.
        for machine in machines:
            machine.kill("agent")
        n1.run("sh", "-c", cut_replication(service))
        n1.run("mariadb", "-e", f"CREATE DATABASE {UNREPLICATED}", timeout=TIMEOUT_SECONDS)
        lab.power_off("n1")
        for machine, pids in zip(machines[1:], supervisors[1:], strict=True):
            machine.thaw(pids)
        service.until(lambda: service.latest_status()["phase"] == "Blocked", "the group to wait for n1")
        lab.power_on("n1")
        assert service.wait_settled() == "n1"
        assert UNREPLICATED in n1.run("mariadb", "-e", "SHOW DATABASES")
        assert not service.find_lost_writes("n1")


def test_mariadb_is_drained_and_keeps_its_commits_after_an_accepted_loss() -> None:
    with promotable_service(MariaDB(), profile="wan") as service:
        cluster, lab = service.cluster, service.lab
        cluster.apply(service.manifest())
        assert service.wait_settled() == "n1"
        cluster.hasys("maintenance", "on", "--evacuate", "n1", "--yes", timeout=TIMEOUT_SECONDS)
        cluster.hasys("maintenance", "off", "--evacuate", "n1")
        assert service.wait_settled() == "n2"
        assert not service.find_lost_writes("n2")

        cluster.machine("n1").run("mariadb", "-e", "STOP SLAVE IO_THREAD")
        cluster.machine("n2").run("mariadb", "-e", f"CREATE DATABASE {UNREPLICATED}", timeout=TIMEOUT_SECONDS)
        service.until(lambda: "can be promoted" not in service.resource_message(), "n1 to be ruled out")
        lab.power_off("n2")
        service.until(lambda: service.latest_status()["phase"] == "Blocked", "the group to wait for n2")
        options = ("--force", "--accept-loss", "--to", "n1", "--yes")
        cluster.hasys("failover", service.group, *options, timeout=TIMEOUT_SECONDS)
        lab.power_on("n2")
        assert_quarantined(service, "n2")
