"""Tests that the checklist for the loss of a site (A25) fits on one printed page in both languages."""

import re

import pytest
from rich.cells import cell_len

from hasys.config import Member
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message

pytestmark = proves("A25")
MAX_LINES = 60
"""The number of lines on a printed A4 page."""


@pytest.fixture
def two_site_cluster(simulated: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster with n1, n2 and a witness at the primary site, and dr1 in busan.

    Ten groups can run at both sites, and one can run only at the primary site.
    """
    simulated.add_member(Member("dr1", "Observer", ("192.0.2.14",), site="busan", copies=True))
    simulated.apply(
        *(manifest_of("Group", f"web-{number}", "nodes: [{name: n1}, {name: dr1}]") for number in range(10)),
        manifest_of("Group", "print", "nodes: [{name: n1}]"),
        manifest_of("VirtualIP", "near", "address: 192.0.2.9/24, interface: eth0", "web-0"),
        manifest_of("VirtualIP", "far", "address: 198.51.100.9/24, interface: eth0, nodes: [dr1]", "web-0"),
    )
    simulated.put(pb.DnsName(metadata={"name": "dns", "group": "web-0"}, spec={"name": "shop.example.com"}))
    return simulated


@pytest.mark.parametrize("language", ["en", "ko"])
def test_checklist_fits_one_page_and_lists_commands_in_order(
    hasys: Run, two_site_cluster: SimulatedCluster, language: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HASYS_LANG", language)
    page = hasys("cluster", "site", "checklist", "--call", "Kim, 010-1234-5678").stdout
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


def test_site_must_be_named_when_there_are_several(hasys: Run, two_site_cluster: SimulatedCluster) -> None:
    two_site_cluster.add_member(Member("x1", "Observer", ("192.0.2.15",), site="jeju", copies=True))
    assert has_message(hasys("cluster", "site", "checklist").stderr, "cli_checklist.choose_site", sites="busan, jeju")
    assert "x1" in hasys("cluster", "site", "checklist", "jeju").stdout
