"""Fixtures that replace the shared pair, for a test module that needs a witness."""

from collections.abc import Iterator

import pytest

from tests.e2e.browser.demo_groups import PORT, VIP, start_demo_groups
from tests.e2e.browser.demo_manager import run_manager
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster


@pytest.fixture(scope="module", name="cluster")
def cluster_with_witness() -> Iterator[Cluster]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        start_demo_groups(cluster)
        yield cluster


@pytest.fixture(scope="module", name="url")
def url_with_witness(cluster: Cluster) -> Iterator[str]:
    with run_manager(cluster, VIP, PORT) as link:
        yield link
