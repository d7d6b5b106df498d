"""Test that the picture of a group and the monitoring table show each fault at its place, and nowhere else."""

import csv
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from hasys.config import LEASE_PORT
from hasys.lab.cluster import group_manifest
from hasys.lab.machine import Machine
from tests.e2e.browser.navigation import visit
from tests.e2e.browser.picture import expect_faults, place
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster
from tests.support.lab.router import ROUTER

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]
OTHER_NODE = {"n1": "n2", "n2": "n1"}


@contextmanager
def unplugged(machine: Machine, network: int) -> Iterator[None]:
    machine.cable(plugged=False, networks=[network])
    try:
        yield
    finally:
        machine.cable(plugged=True)


@pytest.fixture
def standby(page: Page, cluster: Cluster) -> Iterator[str]:
    """Open the page of ``web`` and yield its Standby."""
    name = OTHER_NODE[cluster.wait_redundant("web")]
    visit(page, "/clusters/demo/groups/web")
    yield name
    cluster.settle("web")
    cluster.wait_running("report")


@proves("F2", "F16")
def test_monitoring_table_has_a_row_for_each_server_and_exports_it(page: Page, cluster: Cluster) -> None:
    active = cluster.wait_redundant("web")
    visit(page, "/monitoring?find=web")
    rows = page.get_by_role("row").filter(has=page.get_by_role("link"))
    expect(rows).to_have_text([re.compile(rf"n{n}10\.77\.0\.{n}.*%.*%\d+ConnectedConnected") for n in (1, 2)])
    page.get_by_role("button", name="Export").click()
    with page.expect_download() as download:
        page.get_by_role("menuitem", name="CSV").click()
    exported = csv.DictReader(Path(download.value.path()).read_text("utf-8-sig").splitlines())
    roles = {row["Node"]: (row["Role"], row["Virtual IP"]) for row in exported}
    assert roles == {active: ("Active", "10.77.0.100"), OTHER_NODE[active]: ("Standby", "")}


@pytest.mark.deep
@proves("F3")
def test_heartbeat_fault_is_shown_at_the_cable_that_has_it(page: Page, cluster: Cluster, standby: str) -> None:
    with unplugged(cluster.machine(standby), 1):
        expect_faults(page, {f"{standby}: Heartbeat network 2": "No link"})
    expect_faults(page, {})
    cluster.machine(standby).drop(networks=[1])
    cables = {f"{node}: Heartbeat network 2": "No heartbeat" for node in cluster.nodes}
    expect_faults(page, {"Heartbeat network 2": "Network down", **cables})


@pytest.mark.deep
@proves("F3")
def test_public_cable_and_gateway_faults_are_told_apart(page: Page, cluster: Cluster, standby: str) -> None:
    gateway = cluster.lab.machines["router"]
    for node in cluster.nodes:
        cluster.machine(node).run("ip", "route", "replace", "default", "via", ROUTER)
    try:
        expect(place(page, "Gateway")).to_contain_text(f"{ROUTER}Responds")
        expect_faults(page, {})
        with unplugged(gateway, 0):
            expect_faults(page, {"Gateway": "No response"})
        expect_faults(page, {})
        with unplugged(cluster.machine(standby), 0):
            expect_faults(page, {f"{standby}: Public network": "No link", f"{standby}: Heartbeat network 1": "No link"})
            expect(place(page, "Gateway")).to_contain_text("Responds")
    finally:
        for node in cluster.nodes:
            cluster.machine(node).run("ip", "route", "del", "default")


@pytest.mark.deep
@proves("F3")
def test_interrupted_replication_is_shown_at_its_link(page: Page, cluster: Cluster) -> None:
    for node in cluster.nodes:
        machine = cluster.machine(node)
        (machine.disk / "files").mkdir()
        machine.run("mount", "--bind", str(machine.disk / "files"), "/srv")
    cluster.apply(
        group_manifest("files")
        + "---\napiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {name: data, group: files}\n"
        + "spec: {path: /srv}\n"
    )
    try:
        active = cluster.wait_redundant("files", timeout=90)
        secondary = cluster.machine(OTHER_NODE[active])
        link = f"Replication of data from {active} to {secondary.name}"
        visit(page, "/clusters/demo/groups/files")
        expect(place(page, link)).to_contain_text("Synchronous")
        rules = f"tcp dport {LEASE_PORT} drop; tcp sport {LEASE_PORT} drop"
        secondary.run("nft", f"table inet cut {{ chain input {{ type filter hook input priority 0; {rules}; }}; }}")
        try:
            cluster.machine(active).run("sh", "-c", "echo changed > /srv/file")
            expect_faults(page, {link: "Interrupted", f"{secondary.name}: data": "Out of sync"})
        finally:
            secondary.run("nft", "delete table inet cut")
        expect_faults(page, {})
        expect(place(page, link)).to_contain_text("Synchronous")
    finally:
        cluster.hasys("config", "delete", "group", "files", timeout=90)
        for node in cluster.nodes:
            cluster.machine(node).run("umount", "--recursive", "--lazy", "/srv")
