"""Fixtures of the tests on a real kernel. They need root; without it they are skipped, saying so."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator

import pytest

from tests.lab.apart import unshare_mounts
from tests.lab.holders import HolderMonitor
from tests.lab.stage import VIP, FailoverEnv, Scenario, create_failover_env, lab_or_skip
from tests.lab.watched import Lab

LONGEST_FIRST = (
    "upgrade_data", "join", "two_arbiter", "copied_database", "failover_loss", "failover_processes", "far_copies",
    "sites", "module_failover", "systemd", "no_majority", "policies", "public_network", "renew", "two_nodes",
    "two_alone", "monitors", "shared_disk", "lab_demo", "processes", "member_change", "node_run", "conditions",
    "telemetry", "database_on_shared_disk", "farm_cluster", "etcd",
)  # fmt: skip
"""Files of more than a quarter of a minute: begun in this order, no worker has a long one left when the others end."""


def pytest_configure() -> None:
    if os.geteuid() == 0:
        unshare_mounts()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Files stay whole; only their order changes."""
    rank = {f"test_{name}": number for number, name in enumerate(LONGEST_FIRST)}
    items.sort(key=lambda item: rank.get(item.path.stem, len(rank)))


@pytest.fixture
def two_may_run() -> None:
    """For a test whose operator lets two nodes run one group: by a policy, or by a word that was wrong."""


@pytest.fixture(autouse=True)
def check_single_holder(request: pytest.FixtureRequest) -> Iterator[None]:
    """Around every other test, whatever its lab: no disk and no program of a group was on two nodes at once."""
    began = time.monotonic()
    yield
    if "two_may_run" not in request.fixturenames:
        for monitor in HolderMonitor.running:
            monitor.assert_never_two(began)
    HolderMonitor.running[:] = [monitor for monitor in HolderMonitor.running if not monitor.closed]


@pytest.fixture
def lab() -> Iterator[Lab]:
    """An empty lab (switch, client, observer) of this test's own."""
    with lab_or_skip() as new_lab:
        yield new_lab


@pytest.fixture(scope="module")
def env() -> Iterator[FailoverEnv]:
    """One hasys cluster for all failover tests: what a fault leaves behind is the next test's to cope with."""
    yield from create_failover_env()


@pytest.fixture
def scenario(env: FailoverEnv) -> Iterator[Scenario]:
    """A settled stage; when the test is over: never were there two holders of the address."""
    active = env.settle()
    env.wait_holder(active)
    current = Scenario.begin(env, active)
    yield current
    env.watch.assert_never_two(current.since)
    assert env.watch.asked(VIP, current.since), "the watcher did not watch"
