"""Test on three real nodes when groups move automatically and when they wait. Each test applies its own groups."""

import json
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.cluster import CommandFailed, address_manifest, application_manifest, group_manifest, group_of, runs
from hasys.lab.feed import Status
from hasys.lab.instruments import Watch
from hasys.lab.lab import missing
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.cli.terminal import Terminal
from tests.support.lab.instrumented import Cluster, Lab, MemoryDiskLab
from tests.support.messages import english, has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

ADDRESSES = ("10.77.0.101", "10.77.0.102", "10.77.0.103")
"""The addresses of a test's first groups. The watcher observes which nodes hold them."""
REBOOT_COMMAND = "grep -qx n1 /run/hostname && mkdir {disk}/rebooted && exec systemctl reboot --force --force"
"""A command that ends the machine (a PID namespace) as it would reboot a real one.

The command works only once, because lab machines share the boot ID from which an agent learns that it has already
rebooted.
"""
DOWN, ENTER = "\x1b[B", "\r"
"""The byte sequences that a terminal sends for these keys."""
UPTIME_RESOLUTION_SECONDS = 0.01
"""The unit to which /proc/uptime rounds down."""


class PolicyHarness:
    """A running cluster, its watcher and the groups of one test."""

    def __init__(self, cluster: Cluster, watch: Watch) -> None:
        self.cluster, self.watch = cluster, watch
        self.since, self._began = time.monotonic(), datetime.now(UTC)
        self._applied = ""

    @property
    def lab(self) -> Lab:
        return self.cluster.lab

    def machine(self, name: str) -> Machine:
        return self.cluster.machine(name)

    def apply(self, manifest: str) -> None:
        """Apply a manifest for this test. :meth:`reset` deletes its objects."""
        self.cluster.apply(manifest)
        self._applied += manifest

    def power_off(self, name: str) -> float:
        """Power the node off, and return the time at which it was off."""
        self.lab.power_off(name)
        return time.monotonic()

    def assert_no_holder(self, address: str, since: float) -> None:
        """Assert that no node has answered for the address since the given time."""
        probes = self.watch.asked(address, since)
        assert probes, "the watcher did not watch"
        assert [node for node, requests in probes.items() if any(request.received for request in requests)] == []

    def epochs(self) -> dict[str, int]:
        return {group["name"]: group["epoch"] for group in self.cluster.status()["groups"]}

    def wait_running(self, placement: Mapping[str, str]) -> None:
        """Wait until each group runs, with all of its resources, on the given node."""

        def are_running(status: Status) -> bool:
            return all(runs(status, name, node) for name, node in placement.items())

        self.cluster.wait(are_running, 30, f"groups to run: {placement}")

    def wait_redundancy(self, expected: Mapping[str, bool]) -> None:
        """Wait until the status shows the expected redundancy of each group."""

        def matches(status: Status) -> bool:
            return all(group_of(status, name)["redundant"] == is_redundant for name, is_redundant in expected.items())

        self.cluster.wait(matches, 30, f"redundancy: {expected}")

    def wait_blocked(self, group: str, *reasons: str) -> None:
        """Wait until the group is blocked for these reasons and none of its resources is reported as running.

        Each reason is a regular expression. The phase is a stored decision of a leader, whereas the resource states
        come from the current leader. A new leader declares a node lost only after it has listened for a while, and
        repeats the node's last report until then.
        """

        def is_blocked(status: Status) -> bool:
            entry = group_of(status, group)
            states = {resource["state"] for resource in entry["resources"]}
            has_reasons = all(re.search(reason, entry["reason"]) for reason in reasons)
            return entry["phase"] == "Blocked" and has_reasons and states <= {"Unknown", "Stopped"}

        self.cluster.wait(is_blocked, 20, f"{group} to be blocked: {', '.join(reasons)}")

    def wait_event(self, reason: str, **arguments: object) -> str:
        """Wait for an event of this test whose message has these arguments, and return the message."""

        def message() -> str:
            events = json.loads(self.cluster.hasys("events", "--limit", "300", "-o", "json"))
            texts = [e["message"] for e in events if e["reason"] == reason
                     and datetime.fromisoformat(e["time"]) >= self._began]  # fmt: skip
            return next((text for text in texts if has_message(text, f"event.{reason}", **arguments)), "")

        return until(message, 10, f"an event {reason} with {arguments}", every=0.2)

    def reset(self) -> None:
        """Make every node Ready again and delete all groups."""
        self.cluster.restore()
        self.cluster.hasys("config", "delete", "-f", "-", feed=self._applied)
        self.cluster.wait(lambda s: not s["groups"], 20, "every group to be gone")


@pytest.fixture(scope="module")
def shared_cluster() -> Iterator[tuple[Cluster, Watch]]:
    reason = missing()
    if reason:
        pytest.skip(reason)
    with MemoryDiskLab() as lab:
        cluster = Cluster(lab, nodes=("n1", "n2", "n3"), witness=None)
        settings: dict[str, dict[str, Any]] = {
            "n1": {"reboot": shell(REBOOT_COMMAND.format(disk=lab.record.data / "n1"))},
            "n3": {
                "commonStart": {**shell("cat /proc/uptime > /run/prepared"), "wait": "1500ms"},
                "commonStop": shell(f"echo n3 common-stop >> {lab.record.data}/n3/stopped"),
            },
        }
        for node, node_settings in settings.items():
            with (cluster.folder / node / "node.yaml").open("a") as file:
                file.writelines(f"{key}: {json.dumps(value)}\n" for key, value in node_settings.items())
        cluster.start()
        cluster.wait_ready()
        yield cluster, lab.watch(ADDRESSES, cluster.nodes)


@pytest.fixture
def harness(shared_cluster: tuple[Cluster, Watch]) -> Iterator[PolicyHarness]:
    policy_harness = PolicyHarness(*shared_cluster)
    yield policy_harness
    policy_harness.watch.assert_never_two(policy_harness.since)
    assert policy_harness.watch.asked(ADDRESSES[0], policy_harness.since), "the watcher did not watch"
    policy_harness.reset()


def address_group(name: str, address: str, **failover: Any) -> str:
    """Return the manifest of a group with one address that prefers n1 and may also run on n2."""
    return group_manifest(name, failover=failover) + address_manifest(f"{address}/24", f"{name}-ip", name)


def step_manifest(kind: str, name: str, **spec: Any) -> str:
    """Return the manifest of a resource or monitor of the group ``steps``."""
    metadata = {"name": name, "group": "steps"}
    return "---\n" + json.dumps({"apiVersion": "hasys/v1", "kind": kind, "metadata": metadata, "spec": spec}) + "\n"


def shell(script: str) -> dict[str, list[str]]:
    return {"command": ["sh", "-c", script]}


def recorded_uptime(machine: Machine, file: str) -> float:
    """Return the host's uptime, in seconds, that was recorded in the file."""
    return float(machine.run("cat", file).split()[0])


@pytest.mark.deep
@proves("A13")
def test_a13_manual_and_paused_groups_wait_for_operator_while_another_fails_over(harness: PolicyHarness) -> None:
    names = ("auto", "manual", "paused")
    harness.apply("".join(address_group(n, a, mode="Manual" if n == "manual" else "Auto")
                        for n, a in zip(names, ADDRESSES, strict=True)))  # fmt: skip
    harness.wait_running(dict.fromkeys(names, "n1"))
    harness.cluster.hasys("maintenance", "on", "--failover-only", "paused")
    before = harness.epochs()

    fault_time = harness.power_off("n1")
    harness.wait_running({"auto": "n2"})
    harness.wait_blocked(
        "manual",
        pattern("placement.node_lost", node="n1"),
        pattern("placement.blocked_until_switchover", reason=english("placement.policy_manual")),
    )
    harness.wait_blocked("paused", pattern("placement.node_lost", node="n1"), pattern("placement.policy_paused"))
    assert [name for name, epoch in harness.epochs().items() if epoch != before[name]] == ["auto"]
    until(lambda: harness.watch.holders(ADDRESSES[0]) == ["n2"], 10, "the watcher to see n2")
    harness.assert_no_holder(ADDRESSES[1], fault_time)
    harness.assert_no_holder(ADDRESSES[2], fault_time)

    harness.cluster.hasys("switchover", "manual")
    harness.cluster.hasys("maintenance", "off", "--failover-only", "paused")
    harness.wait_running(dict.fromkeys(names, "n2"))


@pytest.mark.deep
@proves("A9", "A15")
def test_a15_and_a9_failover_waits_until_all_preconditions_are_met(harness: PolicyHarness) -> None:
    """The preconditions are a script's numeric result, an unmounted disk and a script's exit status."""
    standby = harness.machine("n2")
    standby.run("sh", "-c", "echo 87 > /run/in-sync; mkdir /run/copy; mount -t tmpfs none /run/copy")
    preconditions: dict[str, dict[str, Any]] = {
        "replica": {"script": {**shell("cat /run/in-sync"), "minimum": 95}},
        "local-disk": {"mount": {"paths": ["/run/copy"], "unmounted": True}},
        "may-serve": {"script": {"command": ["test", "-e", "/run/may-serve"]}},
    }
    check_settings = {"on": "Standby", "interval": "200ms", "failures": 1}
    harness.apply(
        address_group("steps", ADDRESSES[0], gates=list(preconditions))
        + "".join(step_manifest("Monitor", name, **check, **check_settings) for name, check in preconditions.items())
    )
    harness.wait_running({"steps": "n1"})
    too_low = "sh: " + english("check.below_minimum", en_less="less", limit=95, unit="")
    reasons = (
        pattern("placement.precondition_unmet", monitor="replica", reason=too_low),
        pattern("placement.precondition_unmet", monitor="local-disk"),
        pattern("placement.precondition_unmet", monitor="may-serve"),
    )
    obstacles = re.compile("n2: " + ".*".join(reasons))
    with pytest.raises(
        CommandFailed, match=pattern("placement.no_other_node_can_take", group="steps", reason=obstacles)
    ):
        harness.cluster.hasys("switchover", "steps")
    assert not harness.cluster.group("steps")["redundant"]

    fault_time = harness.power_off("n1")
    harness.wait_blocked("steps", pattern("placement.node_lost", node="n1"), *reasons)
    standby.run("sh", "-c", "echo 99 > /run/in-sync")
    harness.wait_blocked("steps", *reasons[1:])
    standby.run("umount", "/run/copy")
    harness.wait_blocked("steps", reasons[2])
    harness.assert_no_holder(ADDRESSES[0], fault_time)
    standby.run("touch", "/run/may-serve")
    harness.wait_running({"steps": "n2"})


@pytest.mark.deep
@proves("A14", "A19")
def test_a14_and_a19_one_group_fails_back_and_one_waits_at_its_failover_limit(harness: PolicyHarness) -> None:
    names = ("free", "limited", "homing")
    policies: dict[str, dict[str, Any]] = {
        "free": {},
        "limited": {"limit": {"failovers": 1, "within": "10m", "quiet": "1h"}},
        "homing": {"failback": {"quiet": "1s"}},
    }
    harness.apply("".join(address_group(n, a, **policies[n]) for n, a in zip(names, ADDRESSES, strict=True)))
    harness.wait_running(dict.fromkeys(names, "n1"))

    harness.power_off("n1")
    harness.wait_running(dict.fromkeys(names, "n2"))
    before = harness.epochs()
    harness.lab.power_on("n1")
    harness.wait_running({"homing": "n1"})
    assert has_message(
        harness.wait_event("MoveStarted", group="homing"), "placement.failback", node="n1", duration="1s"
    )
    assert [name for name, epoch in harness.epochs().items() if epoch != before[name]] == ["homing"]
    harness.cluster.wait_ready()

    harness.power_off("n2")
    harness.wait_running({"free": "n1"})
    harness.wait_blocked(
        "limited",
        pattern("placement.node_lost", node="n2"),
        pattern("placement.failover_limit_reached", count=1, within="10m"),
    )
    harness.cluster.hasys("switchover", "limited")
    harness.wait_running({"limited": "n1"})


@pytest.mark.deep
@proves("A18")
def test_a18_node_reboots_after_application_failover_and_is_usable_again(harness: PolicyHarness) -> None:
    program = ("sh", "-c", "test ! -e /run/broken && exec sleep 4718")
    harness.apply(
        address_group("shop", ADDRESSES[0], rebootFailedNode=True)
        + application_manifest(program, "shop-app", "shop", {"restart": {"retries": 1, "backoff": "100ms"}})
    )
    harness.wait_running({"shop": "n1"})
    machine = harness.machine("n1")
    machine.run("touch", "/run/broken")
    machine.kill("4718")
    until(lambda: not machine.on, 20, "n1 to reboot")
    failure = english("placement.resource_failed", resource="shop-app", node="n1")
    harness.wait_event(
        "NodeRebooting", node="n1", cause=english("placement.reboot_after_failover", group="shop", cause=failure)
    )
    harness.wait_running({"shop": "n2"})
    harness.power_off("n1")  # Remove what is left of the machine: its network.
    harness.cluster.restore()
    harness.wait_running({"shop": "n2"})
    harness.cluster.hasys("switchover", "shop", "--to", "n1")
    harness.wait_running({"shop": "n1"})


@pytest.mark.deep
@proves("A1", "A24", "A30")
def test_a24_a1_a30_one_standby_backs_two_actives_and_status_shows_redundancy(
    harness: PolicyHarness,
) -> None:
    placement = {f"g{i}": ("n1", "n2")[i % 2] for i in range(8)}
    addresses = {name: f"10.77.0.{101 + i}" for i, name in enumerate(placement)}
    harness.apply("".join(
        group_manifest(name, {node: 100, "n3": 50}) + address_manifest(f"{addresses[name]}/24", f"{name}-ip", name)
        for name, node in placement.items()
    ))  # fmt: skip
    harness.wait_running(placement)
    harness.wait_redundancy(dict.fromkeys(placement, True))
    roles = {group["name"]: group["nodes"] for group in harness.cluster.status()["groups"]}
    assert roles == {name: {node: "Active", "n3": "Standby"} for name, node in placement.items()}

    harness.power_off("n1")
    harness.wait_running({name: "n3" if node == "n1" else node for name, node in placement.items()})
    harness.wait_redundancy(dict.fromkeys(placement, False))  # The loss of another node would end the majority.
    lost = english("placement.node_state", state="Lost", reason=english("node_condition.no_keep_alive"))
    message = harness.wait_event("RedundancyLost", group="g0", node="n3")
    assert message == english("event.RedundancyLost", group="g0", node="n3", cause=f"n1: {lost}")
    harness.cluster.restore()
    harness.cluster.hasys("maintenance", "on", "--evacuate", "n1")  # A drained node votes but takes no groups.
    harness.wait_redundancy({name: node != "n1" for name, node in placement.items()})
    harness.cluster.hasys("maintenance", "off", "--evacuate", "n1")
    harness.wait_redundancy(dict.fromkeys(placement, True))
    harness.power_off("n2")
    harness.wait_running(dict.fromkeys(placement, "n3"))
    assigned = harness.machine("n3").run("ip", "-o", "-4", "addr", "show", "eth0")
    assert [name for name, address in addresses.items() if f" {address}/" not in assigned] == []


@pytest.mark.deep
@proves("A22", "B7")
def test_b7_a22_branches_run_in_parallel_and_stop_in_reverse_before_common_stop(harness: PolicyHarness) -> None:
    stop_log = harness.machine("n3").disk / "stopped"
    rendezvous = "touch /run/{0}; until test -e /run/{1}; do sleep 0.02; done"

    def branch(name: str, run: str, after: Sequence[str]) -> str:
        undo = shell(f"echo $(hostname) {name} >> {stop_log}")
        return step_manifest("Command", name, run=shell(run), undo=undo, after=list(after))

    harness.apply(
        group_manifest("steps", {"n3": 100, "n1": 50})
        + branch("first", "true", [])
        + branch("left", rendezvous.format("left", "right"), ["first"])
        + branch("right", rendezvous.format("right", "left"), ["first"])
        + branch("last", "test -e /run/left && test -e /run/right", ["left", "right"])
    )
    harness.wait_running({"steps": "n3"})
    harness.lab.shutdown("n3", "node")
    harness.wait_running({"steps": "n1"})
    stopped = [line.removeprefix("n3 ") for line in stop_log.read_text().splitlines() if line.startswith("n3 ")]
    assert sorted(stopped[1:3]) == ["left", "right"]
    assert [stopped[0], *stopped[3:]] == ["last", "first", "common-stop"]


@proves("A22", "B6", "B8", "B9", "B12")
def test_b12_a22_b6_b8_b9_steps_start_in_order_and_retry_reruns_only_failed_step(
    harness: PolicyHarness,
) -> None:
    """The group also waits for the node's common start script after a boot."""
    machine = harness.machine("n3")
    harness.apply(
        group_manifest("steps", {"n3": 100}, {"mode": "Manual"})
        + step_manifest("Command", "first", run=shell("cat /proc/uptime >> /run/first"))
        + step_manifest("Delay", "settle", duration="700ms", after=["first"])
        + step_manifest("Command", "second", run=shell("cat /proc/uptime >> /run/second"), after=["settle"])
        + step_manifest("Command", "extra", run=shell("exit 3"), after=["first"], onStartFailure="Continue")
        + step_manifest("Application", "serve", run={"command": ["sleep", "4712"]}, after=["extra", "second"])
        + step_manifest("Command", "licence", run=shell("echo >> /run/asked; test -e /run/licence"), after=["serve"])
        + step_manifest("Command", "licensed", run=shell("touch /run/licensed"), after=["licence"])
    )
    status = harness.cluster.wait(lambda s: group_of(s, "steps")["phase"] == "Failed", 20, "the group to fail")
    states = {r["name"]: r["state"] for r in group_of(status, "steps")["resources"]}
    assert states == {"first": "Running", "settle": "Running", "second": "Running", "extra": "Failed",
                      "serve": "Running", "licence": "Failed", "licensed": "Stopped"}  # fmt: skip
    assert (
        recorded_uptime(machine, "/run/second") - recorded_uptime(machine, "/run/first")
        > 0.7 - UPTIME_RESOLUTION_SECONDS
    )
    (server_pid,) = machine.processes("4712")

    machine.run("touch", "/run/licence")
    harness.cluster.hasys("retry", "steps", "licence")
    until((machine.root / "run/licensed").exists, 10, "what waited for the licence")
    run_counts = {name: len(machine.run("cat", f"/run/{name}").splitlines()) for name in ("first", "second", "asked")}
    assert run_counts == {"first": 1, "second": 1, "asked": 2}
    assert machine.processes("4712") == [server_pid]

    harness.power_off("n3")
    harness.lab.power_on("n3")
    until((machine.root / "run/second").exists, 20, "the group to start after the boot of n3")
    assert (
        recorded_uptime(machine, "/run/first") - recorded_uptime(machine, "/run/prepared")
        > 1.5 - UPTIME_RESOLUTION_SECONDS
    )


@pytest.mark.deep
@proves("A11", "A21")
def test_a21_a11_text_menu_switches_over_fails_over_pauses_and_drains(harness: PolicyHarness, tmp_path: Path) -> None:
    harness.apply(address_group("shop", ADDRESSES[0]))
    harness.wait_running({"shop": "n1"})
    args = ("--context", str(harness.cluster.client_settings), "top")
    before = harness.epochs()
    with Terminal(args, {"NO_COLOR": "1"}, tmp_path, harness.lab.client.command()) as menu:
        menu.expect("Quit")
        menu.press("s")
        menu.expect(english("top.ask_switchover", group="shop", node="n1"))
        menu.press(ENTER)
        menu.expect(english("cli.not_confirmed"))
        assert harness.epochs() == before
        menu.press("s")
        menu.expect(english("top.choice_yes", message="n2"))
        menu.press(DOWN + DOWN + ENTER)
        menu.expect(english("cli_operation.done", operation="switchover of shop to n2"))
        harness.wait_running({"shop": "n2"})
        menu.press("p")
        menu.expect(english("top.ask_pause", group="shop"))
        menu.press(DOWN + ENTER)
        menu.expect(english("cli_operation.done", operation="pause of shop"))
        assert harness.cluster.group("shop")["paused"]
        menu.press("p")
        menu.expect(english("top.ask_resume", group="shop"))
        menu.press(DOWN + ENTER)
        menu.expect(english("cli_operation.done", operation="resume of shop"))
        assert not harness.cluster.group("shop").get("paused")
        menu.press("f")
        menu.expect(english("top.force_warning").partition(",")[0])  # The dialog wraps the rest.
        menu.expect(english("top.choice_yes", message="n1"))
        menu.press(DOWN + ENTER)
        menu.expect(english("top.type_to_confirm", name="shop"))
        menu.press("shop" + ENTER)
        menu.expect(english("cli_operation.done", operation="failover of shop to n1"))
        harness.wait_running({"shop": "n1"})
        harness.wait_redundancy({"shop": True})
        menu.press("\t")
        menu.expect("Drain/undrain")
        menu.press("d")
        menu.expect(english("top.ask_drain", node="n1", note=""))
        menu.press(DOWN + ENTER)
        menu.expect(english("cli_operation.done", operation="drain of n1"))
        harness.wait_running({"shop": "n2"})
        assert {n["name"]: n["state"] for n in harness.cluster.status()["nodes"]}["n1"] == "Drained"
        menu.press("d")
        menu.expect(english("top.ask_undrain", node="n1"))
        menu.press(DOWN + ENTER)
        menu.expect(english("cli_operation.done", operation="undrain of n1"))
        menu.press("q")
        menu.read_to_end()
    assert menu.process.returncode == 0
    history = harness.cluster.hasys("events", "--history", "shop")
    assert [operation for operation in ("switchover", "pause", "resume", "failover") if operation not in history] == []
