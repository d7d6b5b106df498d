"""Test that MariaDB loses no commit that a Standby has acknowledged but not applied, or that only the primary has."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import LabError
from tests.support.messages import english, pattern
from tests.support.promotable.products import MariaDB
from tests.support.promotable.service import TIMEOUT_SECONDS, PromotableService, promotable_service

pytestmark = [pytest.mark.deep, pytest.mark.timeout(600)]

SLEEP = "SELECT SLEEP(600)"


@contextmanager
def running_mariadb(nodes: Sequence[str] = ("n1", "n2")) -> Iterator[PromotableService]:
    with promotable_service(MariaDB(), nodes, profile="wan") as service:
        service.cluster.apply(service.manifest())
        assert service.wait_settled() == "n1"
        yield service
        service.assert_one_primary()


def sql(service: PromotableService, node: str, statement: str) -> str:
    return service.cluster.machine(node).run("mariadb", "-NBe", statement).strip()


def lock_table(service: PromotableService, node: str) -> str:
    """Hold a read lock as a dump does, and return the ID of its session once writes are waiting for it."""
    service.cluster.machine(node).spawn("mariadb", "-e", f"LOCK TABLES app.numbers READ; {SLEEP}")
    query = f"SELECT id FROM information_schema.processlist WHERE info = '{SLEEP}'"
    service.until(lambda: sql(service, node, query), "the lock")
    service.wait_for_writes()
    return sql(service, node, query)


def wait_for_status(service: PromotableService, *texts: str) -> None:
    service.cluster.wait(
        lambda status: all(text in str(status["groups"]) for text in texts), TIMEOUT_SECONDS, f"the status {texts}"
    )
    print(service.cluster.hasys("status"))


@contextmanager
def cut_replication(service: PromotableService, node: str) -> Iterator[None]:
    """Silently drop the packets between the server on a node and the other servers."""
    machine = service.cluster.machine(node)
    peers = ", ".join(service.cluster.machine(name).address() for name in service.cluster.nodes if name != node)
    machine.run("nft", "add table ip cut; add chain ip cut in { type filter hook input priority 0; }")
    for port in ("sport", "dport"):
        machine.run("nft", f"add rule ip cut in ip saddr {{ {peers} }} tcp {port} 3306 drop")
    yield
    machine.run("nft", "delete table ip cut")


def test_blocked_failover_returns_to_the_last_primary() -> None:
    with running_mariadb() as service:
        session = lock_table(service, "n2")
        service.lab.power_off("n1")
        wait_for_status(service, english("promotable.relay_log_pending"))
        service.lab.power_on("n1")
        service.wait_for_writes()
        assert service.is_promoted("n1")
        sql(service, "n2", f"KILL {session}")
        assert service.wait_settled() == "n1"
        assert not service.find_lost_writes("n1")


def test_failover_waits_if_the_standby_that_acknowledged_fails_with_the_primary() -> None:
    with running_mariadb(("n1", "n2", "n3")) as service:
        with cut_replication(service, "n3"):
            service.wait_for_writes()
            service.lab.power_off("n1")
            service.kill("n2")
        wait_for_status(service, english("promotable.standby_absent", names="n2"), "--accept-loss --to n3")
        assert service.find_lost_writes("n3")
        service.lab.power_on("n1")
        assert service.wait_settled() == "n1"
        assert not service.find_lost_writes("n1")


def test_standby_is_not_promoted_after_the_primary_has_continued_alone() -> None:
    with running_mariadb() as service:
        with cut_replication(service, "n2"):
            query = "SHOW STATUS LIKE 'Rpl_semi_sync_master_status'"
            service.until(lambda: "OFF" in sql(service, "n1", query), "the primary to stop waiting")
            service.wait_for_writes()
            service.lab.power_off("n1")
        wait_for_status(service, english("promotable.waiting_for_successor", names="n1", group="orders", node="n2"))
        assert service.find_lost_writes("n2")
        service.lab.power_on("n1")
        assert service.wait_settled() == "n1"
        assert not service.find_lost_writes("n1")


def test_failover_waits_for_a_stopped_sql_thread_and_for_parallel_workers() -> None:
    """The resource agent reports success in both cases."""
    with running_mariadb() as service:
        sql(service, "n2", "STOP SLAVE; SET GLOBAL slave_parallel_threads = 2; START SLAVE")
        service.wait_settled()
        sql(service, "n2", "STOP SLAVE SQL_THREAD")
        session = lock_table(service, "n2")
        wait_for_status(service, english("promotable.thread_stopped"))
        assert not service.cluster.group(service.group)["redundant"]

        service.lab.power_off("n1")
        wait_for_status(service, english("promotable.thread_stopped"), "--accept-loss --to n2")
        service.cluster.machine("n2").kill("agent")
        sql(service, "n2", "START SLAVE")
        wait_for_status(service, english("promotable.relay_log_pending"))
        assert not service.is_promoted("n2")

        sql(service, "n2", f"KILL {session}")
        service.wait_for_writes()
        assert not service.find_lost_writes("n2")


def test_standby_that_has_lost_its_relay_log_leaves_the_group_to_the_last_primary() -> None:
    with running_mariadb() as service:
        for discard in (lambda: sql(service, "n2", "STOP SLAVE; START SLAVE"), lambda: service.kill("n2")):
            sql(service, "n2", "STOP SLAVE SQL_THREAD")
            service.wait_for_writes()
            service.lab.power_off("n1")
            wait_for_status(service, english("promotable.thread_stopped"), "--accept-loss --to n2")
            discard()
            wait_for_status(service, english("promotable.waiting_for_successor", names="n1", group="orders", node="n2"))
            service.lab.power_on("n1")
            assert service.wait_settled() == "n1"
            assert not service.find_lost_writes("n1")
            assert sql(service, "n1", "SELECT @@rpl_semi_sync_slave_enabled + 0") == "1"


def test_primary_without_a_standby_keeps_its_commits_when_it_crashes() -> None:
    with running_mariadb() as service:
        service.lab.power_off("n2")
        service.until(lambda: "InstanceDropped" in service.cluster.hasys("events", "-o", "json"), "n2 to be dropped")
        for _ in range(2):
            service.wait_for_writes()
            service.kill("n1")
            service.wait_for_writes()
            assert not service.find_lost_writes("n1")


def test_blocked_standby_gives_way_to_one_that_has_applied_everything() -> None:
    with running_mariadb(("n1", "n2", "n3")) as service:
        lock_table(service, "n2")
        service.lab.power_off("n1")
        service.wait_for_writes()
        assert service.is_promoted("n3")
        assert not service.find_lost_writes("n3")


def test_lock_on_the_standby_ends_a_switchover_and_yields_to_a_forced_failover() -> None:
    with running_mariadb() as service:
        cluster = service.cluster
        cluster.apply(service.manifest().replace("checkInterval: 5s", "checkInterval: 5s\n  timeouts: {notify: 15s}"))
        session = lock_table(service, "n2")
        with pytest.raises(CommandFailed, match=pattern("promotable.not_applied")):
            cluster.hasys("switchover", service.group, timeout=TIMEOUT_SECONDS)
        service.wait_for_writes()
        with suppress(LabError):  # A restart of the Standby may have ended the session.
            sql(service, "n2", f"KILL {session}")
        assert service.wait_settled() == "n1"
        assert not service.find_lost_writes("n1")

        lock_table(service, "n2")
        service.lab.power_off("n1")
        wait_for_status(service, english("promotable.relay_log_pending"), "--accept-loss --to n2")
        cluster.hasys(
            "failover", service.group, "--force", "--accept-loss", "--to=n2", "--yes", timeout=TIMEOUT_SECONDS
        )
        assert sql(service, "n2", "SELECT @@read_only + 0") == "0"
        assert "CommitsGivenUp" in cluster.hasys("events", "-o", "json")
