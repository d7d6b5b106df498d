"""Fixtures of the tests on a real kernel. They need root; without it they are skipped, saying so."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator

import pytest

from tests.lab.apart import own_mounts
from tests.lab.holders import Holders
from tests.lab.stage import VIP, Act, Stage, lab_or_skip, raise_stage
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
        own_mounts()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Files stay whole; only their order changes."""
    place = {f"test_{name}": number for number, name in enumerate(LONGEST_FIRST)}
    items.sort(key=lambda item: place.get(item.path.stem, len(place)))


@pytest.fixture
def two_may_run() -> None:
    """For a test whose operator lets two nodes run one group: by a policy, or by a word that was wrong."""


@pytest.fixture(autouse=True)
def never_two(request: pytest.FixtureRequest) -> Iterator[None]:
    """Around every other test, whatever its lab: no disk and no program of a group was on two nodes at once."""
    began = time.monotonic()
    yield
    if "two_may_run" not in request.fixturenames:
        for holders in Holders.running:
            holders.assert_never_two(began)
    Holders.running[:] = [holders for holders in Holders.running if not holders.closed]


@pytest.fixture
def lab() -> Iterator[Lab]:
    """An empty lab (switch, client, observer) of this test's own."""
    with lab_or_skip() as made:
        yield made


@pytest.fixture(scope="module")
def stage() -> Iterator[Stage]:
    """One hasys cluster for all failover tests: what a fault leaves behind is the next test's to cope with."""
    yield from raise_stage()


@pytest.fixture
def act(stage: Stage) -> Iterator[Act]:
    """A settled stage; when the test is over: never were there two holders of the address."""
    active = stage.settle()
    stage.wait_holder(active)
    act = Act.begin(stage, active)
    yield act
    stage.watch.assert_never_two(act.since)
    assert stage.watch.asked(VIP, act.since), "the watcher did not watch"
