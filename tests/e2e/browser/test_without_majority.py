"""Test that the page rescues a group, and shows where it serves, while the cluster has no quorum.

The cluster has a witness, because the survivor of a pair takes over without a rescue.
"""

import re

import pytest
from playwright.sync_api import Page, expect

from tests.e2e.browser.demo_groups import PORT, VIP
from tests.e2e.browser.recovery import rescue_group
from tests.e2e.browser.with_witness import cluster_with_witness, url_with_witness
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster
from tests.support.messages import pattern

__all__ = ["cluster_with_witness", "url_with_witness"]
pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@proves("F4")
def test_group_is_rescued_and_shown_as_serving(page: Page, cluster: Cluster) -> None:
    active = cluster.wait_redundant("web")
    survivor = {"n1": "n2", "n2": "n1"}[active]
    page.get_by_role("table").get_by_text("web", exact=True).click()
    main = page.get_by_role("main")
    for member in ("w", active):
        cluster.lab.power_off(member)
    expect(main.get_by_text(re.compile("web has not been running since"))).to_be_visible()
    rescue_group(page, "en", "web", survivor)
    cluster.lab.http_probe(VIP, PORT).wait_answer(20)
    main.get_by_role("link", name="web", exact=True).click()
    forced = pattern("local_override.running", node=survivor)
    expect(main.get_by_text(re.compile(f"web has been running on {survivor} since.*{forced}"))).to_be_visible()
    expect(main.get_by_text("Down", exact=True)).to_have_count(0)
