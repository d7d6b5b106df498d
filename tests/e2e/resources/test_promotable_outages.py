"""Test that no outage makes an outdated instance of a promotable OCF resource the primary."""

import pytest

from hasys.lab.cluster import CommandFailed
from tests.support.promotable.products import MariaDB, Redis
from tests.support.promotable.service import TIMEOUT_SECONDS, PromotableService, promotable_service

pytestmark = [pytest.mark.deep, pytest.mark.timeout(600)]


def black_out(service: PromotableService, *first: str) -> None:
    """Cut the power of every member, and switch on those in ``first``."""
    for name in reversed(service.cluster.members):  # The witness goes first, so that no majority sees a partial outage.
        if service.cluster.machine(name).on:
            service.lab.power_off(name)
    for name in first:
        service.lab.power_on(name)


def wait_for_reason(service: PromotableService, text: str) -> None:
    service.cluster.wait(lambda status: text in str(status["groups"]), TIMEOUT_SECONDS, f"the status to say {text!r}")


def test_outdated_redis_is_promoted_only_if_an_operator_accepts_the_loss() -> None:
    with promotable_service(Redis(syncs_each_write=True)) as service:
        cluster, lab, group = service.cluster, service.lab, service.group
        cluster.apply(service.manifest())
        service.wait_settled()
        cluster.hasys("switchover", group, timeout=TIMEOUT_SECONDS)
        assert service.wait_settled() == "n2"

        black_out(service, "n1", "w")
        wait_for_reason(service, "may have newer data")
        assert not service.pids("n1")
        lab.power_on("n2")
        assert service.wait_settled() == "n2"
        assert not service.find_lost_writes("n2")

        lab.power_off("n1")
        service.until(lambda: "InstanceDropped" in cluster.hasys("events", "-o", "json"), "n1 to be dropped")
        service.wait_for_writes()
        service.kill("n2")
        service.until(lambda: "ResourceRestarted" in cluster.hasys("events", "-o", "json"), "a restart in place")
        service.wait_for_writes()
        assert not service.find_lost_writes("n2")

        black_out(service, "n1", "w")
        wait_for_reason(service, "no other node can take the group")
        with pytest.raises(CommandFailed, match="--accept-loss"):
            cluster.hasys("failover", group, "--force", "--to", "n1", "--yes")
        cluster.hasys("failover", group, "--force", "--accept-loss", "--to", "n1", "--yes", timeout=TIMEOUT_SECONDS)
        lab.power_on("n2")
        assert service.wait_settled() == "n1"
        service.assert_one_primary()


@pytest.mark.parametrize("nodes", [("n1", "n2"), ("n1", "n2", "n3")], ids=["two nodes", "three nodes"])
def test_mariadb_loses_nothing_in_a_switchover_a_power_loss_and_a_blackout(nodes: tuple[str, ...]) -> None:
    with promotable_service(MariaDB(), nodes) as service:
        cluster, lab = service.cluster, service.lab
        cluster.apply(service.manifest())
        assert service.wait_settled() == "n1"
        cluster.hasys("switchover", service.group, "--to", nodes[-1], timeout=TIMEOUT_SECONDS)
        assert service.wait_settled() == nodes[-1]

        lab.power_off(nodes[-1])
        service.wait_for_writes()
        lab.power_on(nodes[-1])
        assert service.wait_settled() != nodes[-1]

        black_out(service, *cluster.members)
        assert not service.find_lost_writes(service.wait_settled())
        service.assert_one_primary()
