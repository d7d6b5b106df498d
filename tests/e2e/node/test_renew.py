"""Test running ``hasys renew`` on every machine at once, as after an upgrade of all machines."""

import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from hasys.lab.cluster import hasys_command
from tests.proofs import proves
from tests.support.lab import booted
from tests.support.lab.environment import GROUP, MANIFEST, PORT, VIP, VIP6, FailoverEnv, Scenario, lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def env() -> Iterator[FailoverEnv]:
    """Yield a cluster on machines that run systemd.

    Its leases are long, so that a guard can be replaced in time however busy the host is.
    """
    with lab_or_skip() as lab:
        cluster = Cluster(lab, profile="wan")
        booted.start(cluster)
        cluster.wait_ready()
        cluster.apply(MANIFEST)
        cluster.wait_running(GROUP)
        yield FailoverEnv(cluster, lab.watch([VIP, VIP6], cluster.nodes), lab.probe(VIP), lab.http_probe(VIP, PORT))


def hasys_pids(cluster: Cluster) -> dict[tuple[str, str], set[int]]:
    """Return the PIDs of the hasys processes, by member and role."""
    roles = [(name, role) for name in cluster.nodes for role in ("guard", "agent")]
    roles += [(name, "store") for name in cluster.members]
    return {(name, role): {*cluster.machine(name).processes(role)} for name, role in roles}


@pytest.mark.long
@proves("S1b")
def test_simultaneous_renewals_take_turns_without_moving_groups(scenario: Scenario) -> None:
    cluster = scenario.env.cluster
    before, started_at = hasys_pids(cluster), time.monotonic()

    def renew(name: str) -> str:
        return cluster.machine(name).run(*hasys_command(), "renew", timeout=300)

    with ThreadPoolExecutor() as pool:
        outputs = list(pool.map(renew, cluster.members))

    restarted = pattern("renew.restarted", node=re.compile(r"\S+"), role=re.compile(r"\w+"))
    assert sum(len(re.findall(restarted, text)) for text in outputs) == len(before)
    after = hasys_pids(cluster)
    assert [process for process in before if not after[process] or after[process] & before[process]] == []
    scenario.env.settle()
    scenario.assert_unmoved(started_at)
