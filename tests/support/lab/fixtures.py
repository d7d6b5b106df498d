"""Fixtures for the tests on a real kernel. The tests need root, and are skipped with a reason without it."""

import os
import time
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.support.lab.environment import VIP, FailoverEnv, Scenario, create_failover_env, lab_or_skip
from tests.support.lab.holders import HolderMonitor
from tests.support.lab.instrumented import Lab
from tests.support.lab.mount_namespace import unshare_mounts

__all__ = [
    "check_single_holder",
    "env",
    "lab",
    "pytest_collection_modifyitems",
    "pytest_configure",
    "scenario",
    "two_may_run",
]

LONGEST_FIRST = (
    "story_sample",
    "upgrade_data", "join", "two_nodes_arbiter", "replicated_database_demo", "failover_loss", "failover_processes",
    "remote_replicas", "sites", "module_failover", "systemd", "no_majority", "policies", "public_network", "renew",
    "two_nodes", "two_nodes_alone_allowed", "monitors", "shared_disk", "lab_demo", "processes", "member_change",
    "node_run", "conditions", "telemetry", "database_on_shared_disk", "farm_cluster", "etcd",
)  # fmt: skip
"""The test files that take more than 15 seconds.

They start in this order, so that no worker is left with a long file when the others have finished.
"""


def pytest_configure() -> None:
    if os.geteuid() == 0:
        unshare_mounts()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Sort the files by :data:`LONGEST_FIRST`. The tests of a file stay together and in order."""
    rank = {f"test_{name}": number for number, name in enumerate(LONGEST_FIRST)}
    items.sort(key=lambda item: rank.get(item.path.stem, len(rank)))


@pytest.fixture
def two_may_run() -> None:
    """Disable the single-holder check, for a test in which a policy or a wrong confirmation lets two nodes run a
    group.
    """


@pytest.fixture(autouse=True)
def check_single_holder(request: pytest.FixtureRequest) -> Iterator[None]:
    """Assert after each test, in every lab, that no disk or program of a group was on two nodes at once."""
    began = time.monotonic()
    yield
    if "two_may_run" not in request.fixturenames:
        for monitor in HolderMonitor.running:
            monitor.assert_never_two(began)
    HolderMonitor.running[:] = [monitor for monitor in HolderMonitor.running if not monitor.closed]


@pytest.fixture
def lab() -> Iterator[Lab]:
    """Yield an empty lab (switch, client and observer) for this test alone."""
    with lab_or_skip() as new_lab:
        yield new_lab


@pytest.fixture(scope="module")
def env() -> Iterator[FailoverEnv]:
    """Yield one cluster for all failover tests of a module. Each test inherits the effects of earlier faults."""
    yield from create_failover_env()


@pytest.fixture
def scenario(env: FailoverEnv) -> Iterator[Scenario]:
    """Yield a scenario on the settled cluster. Afterwards, assert that the address never had two holders."""
    active = env.settle()

    def are_agents_connected() -> bool:
        return all(env.cluster.guard_status(node)["agent"]["connected"] for node in env.cluster.nodes)

    if not are_agents_connected():  # The last test's fence has ended one, and the leader has yet to hear of it.
        until(are_agents_connected, 20, "the agents to return")
        active = env.settle()
    env.wait_holder(active)
    current = Scenario.begin(env, active)
    yield current
    env.watch.assert_never_two(current.since)
    assert env.watch.asked(VIP, current.since), "the watcher did not watch"
