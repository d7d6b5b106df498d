"""Failover on Debian 11 with cgroup v1 and v2: the address never has two holders, and no write is lost."""

from collections.abc import Iterator

import pytest

from hasys.lab.shell import run
from tests.e2e.oldkernel.cluster import OldCluster
from tests.e2e.oldkernel.guests import TIMEOUT
from tests.e2e.vm.guests import NODES, VIP, missing_prerequisite
from tests.proofs import proves

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

ALL_PROCESSES = "$(grep -l '/hasys[.-]' /proc/[0-9]*/cgroup 2>/dev/null | cut -d/ -f3)"
"""Expands to the PIDs of the node's own processes and of its applications."""


@pytest.fixture(scope="module", params=["legacy", "unified"])
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[OldCluster]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    cluster = OldCluster(tmp_path_factory.mktemp("old"), request.param)
    try:
        cluster.power_on(*NODES)
        cluster.install()
        cluster.wait_ready()
        cluster.create_group()
        yield cluster
    finally:
        cluster.close()


@pytest.fixture
def active(cluster: OldCluster) -> Iterator[str]:
    """Yield the Active of a settled cluster, and check the invariants after the test."""
    name = cluster.settle()
    assert {"1000001", "1000002"} <= {line.split()[-1] for line in cluster.group_processes(name)}
    yield name
    cluster.check_invariants()


def signal_role(cluster: OldCluster, name: str, role: str, signal: str) -> None:
    cluster.sh(name, f"kill -{signal} $(systemctl show --value -p MainPID hasys-vm-{name}-{role}.service)")


def test_switchover(cluster: OldCluster, active: str) -> None:
    cluster.hasys("switchover", "web", cluster.other(active), "--yes", timeout=TIMEOUT)
    cluster.wait_serving(cluster.other(active))
    assert not cluster.group_processes(active)


def test_silent_partition(cluster: OldCluster, active: str) -> None:
    run("ip", "link", "set", f"tap-{active}", "nomaster")
    try:
        cluster.wait_serving(cluster.other(active))
        assert not cluster.group_processes(active)
    finally:
        run("ip", "link", "set", f"tap-{active}", "master", "br0")
    cluster.wait_fenced(active)


@proves("K6")
def test_all_processes_frozen_and_thawed(cluster: OldCluster, active: str) -> None:
    cluster.sh(active, f"echo {ALL_PROCESSES} >/run/frozen; kill -STOP $(cat /run/frozen); true")
    try:
        cluster.wait_serving(cluster.other(active))
        assert f"{VIP}/" in cluster.sh(active, "ip -o address"), "only the packet filter keeps the address silent"
    finally:
        cluster.sh(active, "kill -CONT $(cat /run/frozen); true")
    cluster.wait_fenced(active)


def test_frozen_guard(cluster: OldCluster, active: str) -> None:
    signal_role(cluster, active, "guard", "STOP")
    try:
        cluster.wait_serving(cluster.other(active))
    finally:
        signal_role(cluster, active, "guard", "CONT")
    cluster.wait_fenced(active)


def test_killed_agent(cluster: OldCluster, active: str) -> None:
    """The agent is kept from restarting, so the guard alone must end the group's processes."""
    unit = f"hasys-vm-{active}-agent.service"
    cluster.sh(active, f"systemctl kill --kill-who=main -s KILL {unit}; systemctl stop {unit}")
    try:
        cluster.wait_serving(cluster.other(active))
        assert not cluster.group_processes(active)
    finally:
        cluster.sh(active, f"systemctl start --no-block {unit}")


@proves("K6")
def test_power_loss(cluster: OldCluster, active: str) -> None:
    cluster.guests[active].power_cut()
    try:
        cluster.wait_serving(cluster.other(active))
    finally:
        cluster.power_on(active)
    cluster.settle()


def test_reboot(cluster: OldCluster, active: str) -> None:
    cluster.sh(active, "systemctl --no-block start reboot.target")
    cluster.wait_serving(cluster.other(active))
    cluster.wait_boot(active)
    cluster.settle()
