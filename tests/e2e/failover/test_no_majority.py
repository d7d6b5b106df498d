"""Test real nodes that have lost their majority: what still works, and how a quorum override starts and ends."""

import json
import subprocess
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest

from hasys.lab.cluster import CommandFailed, address_manifest, application_manifest, group_manifest, group_of, runs
from hasys.lab.instruments import Probe, Watch
from hasys.lab.shell import until
from hasys.reconciler.cluster import persistent_object_cache
from tests.proofs import proves
from tests.support.lab.environment import GROUP, PORT, VIP, WEB_SERVER, lab_or_skip, pause
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import ends_with_message, english, has_message

pytestmark = [pytest.mark.lab, proves("A11", "A12")]

MANIFEST = group_manifest(GROUP) + address_manifest(f"{VIP}/24") + application_manifest(WEB_SERVER)
LEASE_EXPIRY_SECONDS = 2.0
"""The time after which a node without a majority must have stopped its groups (a TTL of 1 s plus the fence)."""
OVERRIDE_DELAY_SECONDS = 1.3
"""The time after the loss of the majority from which a guard accepts a quorum override (the TTL is 1 s)."""


class SharedCluster:
    """A cluster of two nodes and a witness that all tests in this file share."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.cluster = Cluster(lab)
        self.cluster.start()
        self.cluster.wait_ready()
        self.cluster.apply(MANIFEST)
        self.cluster.wait_running(GROUP)
        self.watch: Watch = lab.watch([VIP], self.cluster.nodes)
        self.web: Probe = lab.http_probe(VIP, PORT)


class Scenario:
    """One test's view of the cluster, which starts out redundant. Then only ``survivor``, the Standby, is left."""

    def __init__(self, shared_cluster: SharedCluster) -> None:
        self.lab, self.cluster, self.watch, self.web = (
            shared_cluster.lab,
            shared_cluster.cluster,
            shared_cluster.watch,
            shared_cluster.web,
        )
        self.cluster.settle(GROUP)
        until(self._has_settled, 10, "the Standby to keep what it knows of the group as it is")
        self.web.wait_answer(10)
        self.began, self.began_utc = time.monotonic(), datetime.now(UTC)

    def _has_settled(self) -> bool:
        """Return whether the Standby's last known state has the group's current epoch.

        An override runs the group from that state, and the effects of the previous test may still move the group.
        """
        status = self.cluster.wait(lambda s: runs(s, GROUP) and group_of(s, GROUP)["redundant"], 30, "redundancy")
        self.lost, self.epoch = group_of(status, GROUP)["active"], group_of(status, GROUP)["epoch"]
        self.survivor = next(name for name in self.cluster.nodes if name != self.lost)
        last_known = persistent_object_cache.read(self.cluster.folder / self.survivor / "data" / "last-known")
        groups = [
            obj.group for obj, _ in (last_known.changes if last_known else ()) if obj.WhichOneof("kind") == "group"
        ]
        return any(g.metadata.name == GROUP and g.status.assignment.epoch == self.epoch for g in groups)

    def on_survivor(self, *argv: str) -> subprocess.CompletedProcess[str]:
        """Run a hasys command on the surviving node."""
        return self.cluster.on_node(self.survivor, *argv)

    def lose_majority(self) -> None:
        """Power off the other members, the witness first.

        Otherwise, the witness and the Standby would form a majority and fail the group over once the Active is off.
        """
        for name in reversed(self.cluster.members):
            if name != self.survivor:
                self.lab.power_off(name)
        until(lambda: not self.watch.holders(VIP), 10, "the address to be silent")
        pause(OVERRIDE_DELAY_SECONDS)

    def events(self) -> list[dict[str, str]]:
        """Return the events that were recorded since the scenario began."""
        recorded = json.loads(self.cluster.hasys("events", "--limit", "500", "-o", "json"))
        return [e for e in recorded if datetime.fromisoformat(e["time"]) >= self.began_utc]

    def event_reasons(self) -> set[str]:
        return {e["reason"] for e in self.events()}

    def wait_event(self, reason: str, node: str) -> None:
        """Wait for an event. On timeout, raise :class:`TimeoutError` with the events and the log tail of ``node``."""
        try:
            until(lambda: reason in self.event_reasons(), 10, f"{reason} to be recorded")
        except TimeoutError as e:
            raise TimeoutError(f"{e}\n{self.diagnostics(node)}") from None

    def diagnostics(self, node: str) -> str:
        """Return the scenario's events and the tail of the node's log."""
        events = "\n".join(f"{e['time']} {e['reason']}: {e['message']}" for e in self.events())
        return f"{events}\n--- log of {node}\n{self.lab.machines[node].tail(40)}"

    def override_and_wait(self) -> None:
        """Start a quorum override, and wait until the survivor serves the client."""
        self.start_override()
        until(lambda: self.watch.holders(VIP) == [self.survivor], 5, f"{self.survivor} to hold the address")
        self.web.wait_answer(10, since=time.monotonic())

    def start_override(self) -> None:
        result = self.on_survivor("failover", GROUP, "--force", "--to", self.survivor, "--yes", "--reason", "fire")
        assert result.returncode == 0, result.stderr
        assert "WARNING" in result.stderr


@pytest.fixture(scope="module")
def shared_cluster() -> Iterator[SharedCluster]:
    with lab_or_skip() as empty_lab:
        yield SharedCluster(empty_lab)


@pytest.fixture
def unchecked_scenario(shared_cluster: SharedCluster) -> Scenario:
    """Return a scenario without the check for two holders, for a test in which two nodes serve on purpose."""
    return Scenario(shared_cluster)


@pytest.fixture
def scenario(unchecked_scenario: Scenario) -> Iterator[Scenario]:
    yield unchecked_scenario
    unchecked_scenario.watch.assert_never_two(unchecked_scenario.began)


@pytest.mark.deep
def test_status_uses_local_knowledge_and_changes_are_refused_immediately(scenario: Scenario) -> None:
    scenario.lose_majority()
    result = scenario.on_survivor("status", "-o", "json")
    assert result.returncode == 0, result.stderr
    assert has_message(result.stderr, "cli_status.no_majority")
    status = json.loads(result.stdout)
    assert status["cluster"]["quorum"] is False
    assert {n["name"]: n["state"] for n in status["nodes"]} == {
        scenario.lost: "Lost",
        scenario.survivor: "NotReady",
        "w": "Lost",
    }
    group = group_of(status, GROUP)
    assert (group["epoch"], group["active"], group["phase"]) == (scenario.epoch, "", "Blocked")
    assert ends_with_message(group["reason"], "group_status.last_recorded_on", node=scenario.lost)
    started_at = time.monotonic()
    assert has_message(scenario.on_survivor("status").stdout, "status_view.no_quorum_leases_expire")
    answered_at = time.monotonic()
    refused = scenario.on_survivor("maintenance", "on", "--failover-only", GROUP)
    assert time.monotonic() - answered_at < answered_at - started_at + 3.0
    assert refused.returncode == 1, refused.stderr
    assert refused.stderr.startswith("hasys: no majority: ")


@pytest.mark.deep
@proves("L3")
def test_returning_majority_adopts_override_without_stopping_group(scenario: Scenario) -> None:
    scenario.lose_majority()
    scenario.override_and_wait()
    node = scenario.lab.machines[scenario.survivor]
    server_pids = node.processes("http.server")
    powered_on_at = time.monotonic()
    scenario.lab.power_on("w")
    scenario.cluster.wait_running(GROUP, active=scenario.survivor)
    pause(2)
    assert node.processes("http.server") == server_pids, (
        f"the program was started again\n{scenario.diagnostics(scenario.survivor)}"
    )
    assert scenario.web.outage(powered_on_at).felt < 0.3
    for reason in ("OathSworn", "OathAdopted"):
        scenario.wait_event(reason, node=scenario.survivor)
    assert any("fire" in e["message"] for e in scenario.events())
    scenario.lab.power_on(scenario.lost)
    scenario.cluster.wait_redundant(GROUP)
    assert scenario.watch.holders(VIP) == [scenario.survivor]


@pytest.mark.deep
def test_resolve_starts_no_override_while_leader_is_reachable(scenario: Scenario) -> None:
    with pytest.raises(CommandFailed) as refused:
        scenario.cluster.hasys("resolve", GROUP, "--node", "n9", "--role", "active", "--yes")
    assert refused.value.status == 1
    result = scenario.on_survivor("resolve", GROUP, "--node", scenario.survivor, "--role", "active", "--yes")
    assert result.returncode == 0, result.stderr  # This is an ordinary cluster operation.
    assert "WARNING" not in result.stderr


@pytest.mark.deep
def test_override_requires_confirmation_and_must_run_on_target_node(scenario: Scenario) -> None:
    scenario.lose_majority()
    unconfirmed = scenario.on_survivor("resolve", GROUP, "--node", scenario.survivor, "--role", "active")
    assert unconfirmed.returncode == 1
    assert "--yes" in unconfirmed.stderr
    elsewhere = scenario.on_survivor("resolve", GROUP, "--node", scenario.lost, "--role", "active", "--yes")
    assert elsewhere.returncode == 1
    assert has_message(elsewhere.stderr, "cli_failover.no_local_guard", node=scenario.lost)
    pause(1)
    assert scenario.watch.holders(VIP) == []


@pytest.mark.deep
def test_local_status_shows_group_held_by_override(scenario: Scenario) -> None:
    scenario.lose_majority()
    scenario.override_and_wait()

    def read_group() -> dict[str, Any]:
        return group_of(json.loads(scenario.on_survivor("status", "-o", "json").stdout), GROUP)

    until(lambda: read_group()["phase"] != "Starting", 20, "the program to count as started")
    group = read_group()
    assert (group["active"], group["epoch"], group["phase"]) == (scenario.survivor, scenario.epoch + 1, "Degraded")
    assert has_message(
        group["reason"], "local_override.running", node=scenario.survivor, cause=english("local_override.by_operator")
    )


@pytest.mark.deep
def test_former_active_that_returns_first_does_not_take_group_back(scenario: Scenario) -> None:
    """The store still names the former Active, but the survivor keeps serving under an epoch above the override's."""
    scenario.lose_majority()
    scenario.override_and_wait()
    powered_on_at = time.monotonic()
    scenario.lab.power_on(scenario.lost)
    scenario.cluster.wait_running(GROUP, active=scenario.survivor)
    pause(3)
    assert scenario.watch.holders(VIP) == [scenario.survivor]
    assert scenario.web.outage(powered_on_at).felt < 0.3
    assert group_of(scenario.cluster.status(), GROUP)["epoch"] > scenario.epoch + 1


@pytest.mark.deep
@pytest.mark.usefixtures("two_may_run")
def test_majority_wins_immediately_when_override_was_wrong(unchecked_scenario: Scenario) -> None:
    """The other members were alive behind a partition. Two nodes served, which is the risk that the warning states."""
    partitioned, lost = unchecked_scenario, unchecked_scenario.lost
    partitioned.lab.partition([partitioned.survivor], [lost, "w"])
    pause(LEASE_EXPIRY_SECONDS)
    partitioned.start_override()
    until(lambda: partitioned.watch.holders(VIP) == list(partitioned.cluster.nodes), 10, "both to hold the address")
    server_pids = partitioned.lab.machines[lost].processes("http.server")
    partitioned.lab.heal()
    until(lambda: partitioned.watch.holders(VIP) == [lost], 5, "the majority's node to be the only one")
    until(
        lambda: not partitioned.lab.machines[partitioned.survivor].processes("http.server"),
        5,
        "the other program to be gone",
    )
    assert partitioned.lab.machines[lost].processes("http.server") == server_pids
    partitioned.cluster.wait_redundant(GROUP)
    until(lambda: {"OathSworn", "OathEnded"} <= partitioned.event_reasons(), 10, "the store to know of it")


@pytest.mark.deep
def test_resolve_as_standby_releases_group_gracefully(scenario: Scenario) -> None:
    scenario.lose_majority()
    scenario.override_and_wait()
    result = scenario.on_survivor("resolve", GROUP, "--node", scenario.survivor, "--role", "standby")
    assert result.returncode == 0, result.stderr
    released_at = time.monotonic()
    assert not scenario.lab.machines[scenario.survivor].processes("http.server")
    pause(1)
    assert scenario.watch.last_answer(VIP, scenario.survivor, since=released_at) is None


@pytest.mark.deep
def test_frozen_node_loses_its_override(scenario: Scenario) -> None:
    """The kernel blocks the address.

    The thawed node does not resume, because it cannot know what happened meanwhile.
    """
    scenario.lose_majority()
    scenario.override_and_wait()
    node = scenario.lab.machines[scenario.survivor]
    frozen = node.freeze()
    pause(LEASE_EXPIRY_SECONDS)
    assert scenario.watch.holders(VIP) == []
    node.thaw(frozen)
    until(lambda: not node.processes("http.server"), 10, "the program to be gone")
    pause(2)
    assert scenario.watch.holders(VIP) == []


@pytest.mark.deep
@pytest.mark.parametrize("role", ["agent", "store"])
def test_killed_agent_or_store_causes_no_outage_during_override(scenario: Scenario, role: str) -> None:
    scenario.lose_majority()
    scenario.override_and_wait()
    node = scenario.lab.machines[scenario.survivor]
    server_pids = node.processes("http.server")
    fault_time = time.monotonic()
    killed_pids = set(node.kill(role))
    until(lambda: set(node.processes(role)) - killed_pids, 10, f"{role} to be started again")
    pause(4)
    assert node.processes("http.server") == server_pids
    assert scenario.web.outage(fault_time).felt < 0.3
    assert scenario.watch.holders(VIP) == [scenario.survivor]


@pytest.mark.deep
def test_killed_guard_either_restarts_in_time_or_ends_override(scenario: Scenario) -> None:
    scenario.lose_majority()
    scenario.override_and_wait()
    scenario.lab.machines[scenario.survivor].kill("guard")
    pause(4)
    holds_address = scenario.watch.holders(VIP) == [scenario.survivor]
    runs_program = bool(scenario.lab.machines[scenario.survivor].processes("http.server"))
    assert holds_address == runs_program


@pytest.mark.deep
def test_override_after_boot_without_majority_uses_last_known_state(scenario: Scenario) -> None:
    scenario.lose_majority()
    scenario.lab.power_off(scenario.survivor)
    scenario.lab.power_on(scenario.survivor)
    until(lambda: scenario.on_survivor("status").returncode == 0, 20, "the node to answer")
    scenario.override_and_wait()


@pytest.mark.deep
@proves("row-31")
def test_graceful_shutdown_is_not_reported_as_node_loss(scenario: Scenario) -> None:
    scenario.lab.shutdown(scenario.lost, "node")
    scenario.wait_event("NodeStopped", node=scenario.lost)
    assert "NodeLost" not in scenario.event_reasons()
