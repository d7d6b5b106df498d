"""Test that the picture of a group tells a fault of the witness from a fault of the network.

The cluster is not the pair, because the faults are those of a witness.
"""

import pytest
from playwright.sync_api import Page

from tests.e2e.browser.navigation import visit
from tests.e2e.browser.picture import expect_faults
from tests.e2e.browser.with_witness import cluster_with_witness, url_with_witness
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster

__all__ = ["cluster_with_witness", "url_with_witness"]
pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(300)]


@proves("F3")
def test_network_is_down_only_if_no_member_is_heard_on_it(page: Page, cluster: Cluster) -> None:
    (standby,) = set(cluster.nodes) - {cluster.wait_redundant("web")}
    visit(page, "/clusters/demo/groups/web")
    cluster.machine("w").drop(networks=[1])
    expect_faults(page, {"Witness": "No heartbeat"})
    cluster.machine(standby).drop(networks=[1])
    cables = {f"{node}: Heartbeat network 2": "No heartbeat" for node in cluster.nodes}
    expect_faults(page, {"Heartbeat network 2": "Network down", "Witness": "No heartbeat", **cables})
