"""Test a rolling upgrade from an earlier commit on real kernels while clients probe the groups (``make upgrade``).

These tests measure availability. tests/e2e/upgrade/test_upgrade_data.py checks the data.
"""

import json
import signal
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
import yaml

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest, group_of
from hasys.lab.instruments import Probe, Watch
from tests.proofs import proves
from tests.support.lab.environment import (
    MAX_OUTAGE_SECONDS,
    NEGLIGIBLE_OUTAGE_SECONDS,
    PORT,
    VIP,
    WEB_SERVER,
    lab_or_skip,
)
from tests.support.lab.instrumented import Lab
from tests.support.lab.old_version import STEP_TIMEOUT_SECONDS, UpgradableCluster, install_old_version

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1500)]

OTHER_VIP = "10.77.0.101"
MAX_SWITCHOVER_SECONDS = 0.5
"""The longest outage that a client may see while a group is handed over."""
NODE_ROLES = ("store", "guard", "agent")

MANIFEST = (
    group_manifest("web", {"n1": 100, "n2": 50})
    + address_manifest(f"{VIP}/24")
    + application_manifest(WEB_SERVER)
    + group_manifest("other", {"n1": 50, "n2": 100})
    + address_manifest(f"{OTHER_VIP}/24", "other-ip", "other")
)


class UpgradeHarness:
    """Two nodes and a witness of the old version, with probes of two groups: ``web`` on n1 and ``other`` on n2."""

    def __init__(self, lab: Lab, old: Path) -> None:
        self.lab = lab
        self.cluster = UpgradableCluster(lab, old)
        self.version = self.cluster.version
        self.cluster.start()
        self.cluster.wait_ready(STEP_TIMEOUT_SECONDS)
        self.cluster.apply_as_old(MANIFEST)
        for group, node in (("web", "n1"), ("other", "n2")):
            self.cluster.wait_running(group, active=node)
        self.watch: Watch = lab.watch([VIP, OTHER_VIP], self.cluster.nodes)
        self.web: Probe = lab.http_probe(VIP, PORT)
        self.probes: Mapping[str, Probe] = {"web": lab.probe(VIP), "other": lab.probe(OTHER_VIP)}
        for probe in (self.web, *self.probes.values()):
            probe.wait_answer(10)
        self.began = time.monotonic()
        self._written = 0

    # ------------------------------------------------------------ Steps of an upgrade

    def replace(self, name: str) -> None:
        """Stop a member gracefully, as ``systemctl restart`` does, and start the new version."""
        self.cluster.upgrade(name)
        self.settle()
        assert self.version(name, "store") == "new"

    def replace_in_place(self, name: str, *roles: str) -> None:
        """Replace the processes of a member one by one while its resources keep running."""
        self.cluster.install(name)
        self.cluster.restart(name, "node", signal.SIGKILL)  # The next supervisor adopts its processes.
        for role in roles:
            assert self.version(name, role) == "old"
            self.cluster.restart(name, role)
            assert self.version(name, role) == "new"
            self.settle()

    def switchover(self, group: str, to: str) -> None:
        """Switch the group over, and assert that the client sees only a brief outage."""
        assert self.cluster.group(group)["active"] != to, f"{group} moved by itself\n{self.cluster.diagnostics()}"
        requested_at = time.monotonic()
        self.cluster.hasys("switchover", group, "--to", to)
        self.settle()
        self.assert_active(group, to)
        self.assert_outage_at_most(group, requested_at, MAX_SWITCHOVER_SECONDS)

    def make_leader(self, member: str) -> None:
        """Kill the leader's store until ``member`` is the leader."""
        for _ in range(10):
            if (leader := str(self.cluster.status()["cluster"]["leader"])) == member:
                return
            self.lab.machines[leader].kill("store")
            self._wait_new_leader(leader)
            self.settle()
        raise AssertionError(f"{member} never led")

    def _wait_new_leader(self, old: str) -> None:
        self.cluster.wait(lambda s: s["cluster"]["leader"] not in ("", old), STEP_TIMEOUT_SECONDS, "another leader")

    def power_cycle(self, name: str) -> None:
        """Power a node off, wait until its groups have failed over, and boot it again with the same version."""
        began = time.monotonic()
        moved = [group for group in self.probes if group_of(self.cluster.status(), group)["active"] == name]
        self.lab.power_off(name)
        for group in moved:
            self.assert_outage_at_most(group, began, MAX_OUTAGE_SECONDS)
        self.lab.power_on(name)
        self.settle()

    def settle(self) -> None:
        """Wait until every group could fail over and every voter has rejoined, because the next step may kill a
        store.
        """
        for group in self.probes:
            self.cluster.wait_settled(group, timeout=STEP_TIMEOUT_SECONDS)

    # ------------------------------------------------------------ Assertions

    def assert_active(self, group: str, node: str) -> None:
        assert group_of(self.cluster.status(), group)["active"] == node, self.cluster.diagnostics()

    def assert_outage_at_most(self, group: str, since: float, seconds: float) -> None:
        self.probes[group].wait_answer(10)
        outage_seconds = self.probes[group].outage(since).felt
        print(f"{group}: away for {outage_seconds * 1000:.0f} ms")
        assert outage_seconds <= seconds

    def assert_stayed(self, group: str, node: str, since: float) -> None:
        """Assert that no probe of the group's address was lost, and that only ``node`` answered."""
        address = VIP if group == "web" else OTHER_VIP
        self.assert_active(group, node)
        assert self.lab.addresses.events(address, since) == [], self.cluster.diagnostics()
        self.probes[group].wait_answer(10)
        outage = self.probes[group].outage(since, time.monotonic() - 1)  # Ignore probes that are still in flight.
        assert outage.asked
        assert outage.lost == 0, f"{group}: {outage.lost} of {outage.asked} questions were lost"
        assert outage.felt <= NEGLIGIBLE_OUTAGE_SECONDS
        others = [n for n in self.cluster.nodes if n != node and self.watch.last_answer(address, n, since) is not None]
        assert not others

    def write_and_read(self) -> None:
        """Write an object, and assert that every member returns what was written, whichever member is the leader."""
        self._written += 1
        name = f"settle-{self._written}"
        self.cluster.apply(
            "---\napiVersion: hasys/v1\nkind: Delay\n"
            f"metadata: {{name: {name}, group: other}}\nspec: {{duration: {self._written}ms, after: [other-ip]}}\n"
        )
        for member in self.cluster.members:
            delays = self._read("delays", member)
            expected = {f"settle-{n}": f"{n}ms" for n in range(1, self._written + 1)}
            assert {d["metadata"]["name"]: d["spec"]["duration"] for d in delays} == expected
            assert {g["metadata"]["name"] for g in self._read("groups", member)} == {"web", "other"}

    def _read(self, kind: str, member: str) -> list[dict[str, dict[str, str]]]:
        """Return the objects of this kind as the member's own server reports them."""
        settings = self.cluster.folder / "client" / f"only-{member}.yaml"
        if not settings.exists():
            context = yaml.safe_load(self.cluster.client_settings.read_text("utf-8"))
            context["servers"] = [
                s for s in context["servers"] if s.startswith(f"{self.lab.machines[member].address()}:")
            ]
            settings.write_text(yaml.safe_dump(context), "utf-8")
        output = self.cluster.hasys("--context", str(settings), "config", "get", kind, "-o", "json")
        return list(json.loads(output)["items"])


@pytest.fixture
def upgrade() -> Iterator[UpgradeHarness]:
    with lab_or_skip() as lab:
        harness = UpgradeHarness(lab, install_old_version())
        harness.settle()
        harness.write_and_read()
        yield harness
        harness.write_and_read()
        harness.watch.assert_never_two(harness.began)
        assert harness.watch.asked(VIP, harness.began), "the watcher did not watch"
        assert {harness.version(name, "store") for name in harness.cluster.members} == {"new"}


@proves("row-26")
def test_row_26_rolling_upgrade_works_with_mixed_versions_in_both_directions(upgrade: UpgradeHarness) -> None:
    began = time.monotonic()
    upgrade.replace("w")
    upgrade.assert_stayed("web", "n1", began)
    upgrade.assert_stayed("other", "n2", began)
    upgrade.write_and_read()

    began = time.monotonic()
    upgrade.replace("n2")
    upgrade.assert_stayed("web", "n1", began)
    upgrade.assert_active("other", "n1")
    upgrade.assert_outage_at_most("other", began, MAX_SWITCHOVER_SECONDS)

    for leader in ("n1", "n2"):  # First an old leader with new followers, then a new leader with an old follower.
        began = time.monotonic()
        upgrade.make_leader(leader)
        upgrade.write_and_read()
        for node in ("n2", "n1"):
            upgrade.switchover("other", node)
        upgrade.assert_stayed("web", "n1", began)
        assert upgrade.version(leader, "store") == ("old" if leader == "n1" else "new")

    upgrade.power_cycle("n1")  # A new node takes over from an old one.
    upgrade.assert_active("web", "n2")
    upgrade.assert_active("other", "n2")
    upgrade.switchover("web", "n1")
    upgrade.make_leader("n1")
    upgrade.power_cycle("n2")  # An old node takes over from a new one.
    upgrade.assert_active("other", "n1")

    for group in ("web", "other"):
        upgrade.switchover(group, "n2")
    began = time.monotonic()
    upgrade.replace("n1")
    for group in ("web", "other"):
        upgrade.assert_stayed(group, "n2", began)
    upgrade.cluster.wait_upgraded()


@proves("A28", "row-26")
def test_in_place_upgrade_loses_no_probe(upgrade: UpgradeHarness) -> None:
    """This includes the Active, whose running resources are adopted. The order of the processes does not matter."""
    began, server = time.monotonic(), upgrade.lab.machines["n1"].processes("http.server")
    upgrade.replace("w")
    upgrade.replace_in_place("n1", *NODE_ROLES)
    upgrade.replace_in_place("n2", *reversed(NODE_ROLES))
    upgrade.assert_stayed("web", "n1", began)
    upgrade.assert_stayed("other", "n2", began)
    assert upgrade.lab.machines["n1"].processes("http.server") == server
    upgrade.cluster.wait_upgraded()
