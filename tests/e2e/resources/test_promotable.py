"""Test promotable OCF resources with Debian's agents for Redis and MariaDB."""

from collections.abc import Iterator

import pytest

from hasys.lab.cluster import CommandFailed, group_manifest
from tests import ROOT
from tests.proofs import proves
from tests.support.promotable.products import Redis
from tests.support.promotable.service import TIMEOUT_SECONDS, PromotableService, promotable_service

pytestmark = pytest.mark.timeout(600)


@pytest.fixture(scope="module")
def redis() -> Iterator[PromotableService]:
    """Yield a Redis that keeps its data only in memory, so that any wrong restart or promotion loses all of it."""
    with promotable_service(Redis(is_persistent=False)) as service:
        service.cluster.apply(service.manifest())
        assert service.wait_settled() == "n1"
        yield service
        service.assert_one_primary()


def other(node: str) -> str:
    return "n1" if node == "n2" else "n2"


def wait_until_replicated(service: PromotableService) -> tuple[str, set[int]]:
    """Return the Active, and writes that every replica has."""
    active = service.wait_settled()
    return active, service.product.read_numbers(service.cluster.machine(other(active)))


def assert_has(service: PromotableService, node: str, numbers: set[int]) -> None:
    assert numbers
    assert numbers <= service.product.read_numbers(service.cluster.machine(node))


@proves("K4")
def test_redis_that_dies_is_replaced_by_its_replica_and_does_not_empty_it(redis: PromotableService) -> None:
    active, numbers = wait_until_replicated(redis)
    redis.kill(active)
    redis.cluster.wait_running(redis.group, other(active), TIMEOUT_SECONDS)
    assert redis.wait_settled() == other(active)
    for node in ("n1", "n2"):
        assert_has(redis, node, numbers)


@pytest.mark.deep
def test_redis_switchover_loses_nothing_and_restarts_nothing(redis: PromotableService) -> None:
    active = redis.wait_settled()
    pids, lost = [redis.pids("n1"), redis.pids("n2")], redis.find_lost_writes(active)
    redis.cluster.hasys("switchover", redis.group, timeout=TIMEOUT_SECONDS)
    assert redis.wait_settled() == other(active)
    assert redis.find_lost_writes(other(active)) == lost
    assert [redis.pids("n1"), redis.pids("n2")] == pids


@pytest.mark.deep
def test_redis_keeps_its_data_through_a_stop_and_restarts_of_the_agents(redis: PromotableService) -> None:
    active, numbers = wait_until_replicated(redis)
    pids = [redis.pids("n1"), redis.pids("n2")]
    redis.cluster.hasys("stop", redis.group, "--yes", timeout=TIMEOUT_SECONDS)
    assert redis.cluster.machine(active).run("redis-cli", "role").split()[0] == "slave"
    redis.cluster.hasys("start", redis.group, timeout=TIMEOUT_SECONDS)
    active = redis.wait_settled()
    for node in ("n1", "n2"):
        redis.cluster.machine(node).kill("agent")
    assert redis.wait_settled() == active
    assert_has(redis, active, numbers)
    assert [redis.pids("n1"), redis.pids("n2")] == pids


@pytest.mark.deep
def test_fence_kills_the_primary_of_a_frozen_agent(redis: PromotableService) -> None:
    active, numbers = wait_until_replicated(redis)
    redis.cluster.machine(active).freeze("agent")
    redis.lab.partition([active], [other(active), "w"])
    redis.until(lambda: not redis.pids(active), "the guard to kill the primary")
    redis.wait_for_writes()
    redis.lab.heal()
    assert redis.wait_settled() == other(active)
    assert_has(redis, active, numbers)


@pytest.mark.deep
def test_second_primary_is_stopped_and_replicates_again(redis: PromotableService) -> None:
    standby = other(redis.wait_settled())
    pids = redis.pids(standby)
    with redis.excusing(standby):
        redis.cluster.machine(standby).run("redis-cli", "replicaof", "no", "one")
        redis.until(lambda: redis.pids(standby) not in (pids, []), "a new instance")
    assert redis.wait_settled() == other(standby)


@pytest.mark.deep
def test_maintenance_mode_defers_the_recovery(redis: PromotableService) -> None:
    active, numbers = wait_until_replicated(redis)
    redis.cluster.hasys("maintenance", "on", redis.group)
    redis.kill(active)
    redis.until(lambda: "waiting for the end of maintenance" in redis.resource_message(), "the deferral")
    assert not redis.pids(active)
    redis.cluster.hasys("maintenance", "off", redis.group, timeout=TIMEOUT_SECONDS)
    assert redis.wait_settled() == other(active)
    assert_has(redis, active, numbers)


@pytest.mark.deep
def test_new_parameters_restart_the_standby_and_wait_for_a_switchover_on_the_active(redis: PromotableService) -> None:
    active, numbers = wait_until_replicated(redis)
    primary, standby = redis.pids(active), redis.pids(other(active))
    redis.cluster.apply(
        redis.manifest().replace("  promotable:", "  parameters: {socket_name: new.sock}\n  promotable:")
    )
    redis.until(lambda: redis.pids(other(active)) not in (standby, []), "the Standby to restart")
    redis.wait_settled()
    assert redis.pids(active) == primary
    assert "after a switchover" in redis.resource_message()
    redis.cluster.hasys("switchover", redis.group, timeout=TIMEOUT_SECONDS)
    redis.until(lambda: redis.pids(active) not in (primary, []), "the former primary to restart")
    redis.wait_settled()
    assert_has(redis, active, numbers)


@pytest.mark.deep
def test_precondition_of_the_guide_refuses_a_replica_whose_link_is_broken(redis: PromotableService) -> None:
    active, numbers = wait_until_replicated(redis)
    monitor = (ROOT / "docs/advanced/ocf-promotable.md").read_text().rpartition("```yaml\n")[2].partition("```")[0]
    redis.cluster.apply(group_manifest(redis.group, failover={"gates": ["replicating"]}) + f"---\n{monitor}")
    primary = redis.cluster.machine(active)
    primary.run("redis-cli", "acl", "setuser", "default", "-psync", "-sync")
    primary.run("redis-cli", "client", "kill", "type", "replica")
    redis.until(lambda: "precondition replicating: sh: exit" in str(redis.latest_status()), "the monitor to fail")
    with pytest.raises(CommandFailed, match="precondition replicating"):
        redis.cluster.hasys("switchover", redis.group)
    # SYNC stays denied, because a replica that connects with it never learns the primary's offset.
    primary.run("redis-cli", "acl", "setuser", "default", "+psync")
    assert redis.wait_settled() == active
    assert_has(redis, other(active), numbers)


@pytest.mark.deep
def test_deletion_stops_every_instance(redis: PromotableService) -> None:
    redis.wait_settled()
    redis.cluster.hasys("config", "delete", "group", redis.group, timeout=TIMEOUT_SECONDS)
    redis.until(lambda: not redis.pids("n1") and not redis.pids("n2"), "both instances to stop")
