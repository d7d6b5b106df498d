"""Tests that the checklist for the loss of a site (A25) fits on one printed page in both languages."""

from __future__ import annotations

import re

import pytest
from rich.cells import cell_len

from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.cli.fake_cluster import FakeCluster
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message
from tests.support.store.builders import vip

pytestmark = proves("A25")
MAX_LINES = 60
"""The number of lines on a printed A4 page."""


@pytest.fixture
def two_site_cluster(cluster: FakeCluster) -> FakeCluster:
    """Return a cluster with n1, n2 and a witness at the primary site, and dr1 in busan.

    Ten groups can run at both sites, and one can run only at the primary site.
    """
    view = cluster.view
    view.Clear()
    view.cluster.name = "shop"
    site_by_node = {"n1": "", "n2": "", "w": "", "dr1": "busan"}
    for number, (name, site) in enumerate(site_by_node.items()):
        role = "Witness" if name == "w" else "Voter"
        view.nodes.add(name=name, site=site, role=role, addresses=[f"192.0.2.{11 + number}"])
    for number in range(10):
        view.groups.add(name=f"web-{number}", nodes={"n1": "Active", "dr1": "Standby"})
    view.groups.add(name="print", nodes={"n1": "Active"})
    remote_ip = vip("far", "web-0", "198.51.100.9/24")
    remote_ip.virtual_ip.spec.nodes.append("dr1")
    name = pb.DnsName(metadata=pb.Metadata(name="dns", group="web-0"), spec=pb.DnsNameSpec(name="shop.example.com"))
    cluster.put(vip("near", "web-0", "192.0.2.9/24").virtual_ip, remote_ip.virtual_ip, name)  # type: ignore[arg-type]
    return cluster


@pytest.mark.parametrize("language", ["en", "ko"])
def test_checklist_fits_one_page_and_lists_commands_in_order(
    hasys: Run, two_site_cluster: FakeCluster, language: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HASYS_LANG", language)
    page = hasys("site", "checklist", "--call", "Kim, 010-1234-5678").stdout
    lines = page.splitlines()
    assert len(lines) <= MAX_LINES
    assert max(map(cell_len, lines)) <= 80
    assert re.findall(r"^        (hasys .*)$", page, re.M) == [
        "hasys status", "hasys cluster site recover",
        "hasys cluster site recover --others-are-off", "hasys cluster site yield",
        "hasys cluster site move n1",
    ]  # fmt: skip
    for part in ("dr1 192.0.2.14", "Kim, 010-1234-5678", "shop.example.com", "198.51.100.9", "print"):
        assert part in page
    assert bool(re.search(r"\b(the|is|if|its|on)\b", page)) is (language == "en")


def test_site_must_be_named_when_there_are_several(hasys: Run, two_site_cluster: FakeCluster) -> None:
    two_site_cluster.view.nodes.append(api.NodeView(name="x1", site="jeju", role="Voter"))
    assert has_message(hasys("site", "checklist").stderr, "cli_checklist.choose_site", sites="busan, jeju")
    assert "x1" in hasys("site", "checklist", "jeju").stdout
