"""Test that the page shows where a group serves while the cluster has no quorum."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import Page, expect

from tests.support.lab.instrumented import Cluster
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def test_group_is_shown_as_serving_after_a_forced_failover(page: Page, cluster: Cluster) -> None:
    active = cluster.wait_redundant("web")
    survivor = {"n1": "n2", "n2": "n1"}[active]
    page.get_by_role("table").get_by_text("web", exact=True).click()
    main, command = page.get_by_role("main"), f"hasys failover web --force --to {survivor}"
    try:
        for member in (active, "w"):
            cluster.lab.power_off(member)
        expect(main.get_by_text(command)).to_be_visible()
        expect(main.get_by_text(re.compile("web has not been running since"))).to_be_visible()
        expect(main.get_by_role("region", name=active, exact=True)).not_to_contain_text("eth0")
        forced = cluster.on_node(survivor, *command.split()[1:], "--yes")
        assert forced.returncode == 0, forced.stderr
        expect(
            main.get_by_text(
                re.compile(
                    f"web has been running on {survivor} since.*"
                    + pattern("alert.group_forced_without_majority", group="web", node=survivor)
                )
            )
        ).to_be_visible()
        expect(main.get_by_text("Down", exact=True)).to_have_count(0)
        expect(main.get_by_text(command)).to_have_count(0)
    finally:
        cluster.settle("web")
        cluster.wait_running("report")
