"""Test each monitor feature on a complete cluster, with real processes, ports, mounts and addresses."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest, group_of
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import english, has_message, pattern

pytestmark = pytest.mark.lab

GROUP = "web"
VIP = "10.77.0.100"
FAST_CHECKS = {"interval": "200ms", "timeout": "1s", "failures": 2}
WEB_SERVER = ("python3", "-m", "http.server", "8080", "--directory", "/proc/sys/kernel/random")


class MonitorHarness:
    """The monitors of one test on the shared cluster. Each test adds its own monitors, which are removed afterwards."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._applied: dict[str, str] = {}
        self._pending: dict[str, str] = {}

    @property
    def active(self) -> str:
        return self.cluster.wait_running(GROUP)

    def machine(self, name: str) -> Machine:
        return self.cluster.machine(name)

    def other_node(self, node: str) -> str:
        return next(n for n in self.cluster.nodes if n != node)

    def add_monitor(self, name: str, **spec: Any) -> None:
        """Queue a monitor. All queued monitors are applied together when the test first waits for one."""
        self._pending[name] = (
            f"---\napiVersion: hasys/v1\nkind: Monitor\nmetadata: {{name: {name}, group: {GROUP}}}\n"
            f"spec: {json.dumps({**FAST_CHECKS, **spec})}\n"
        )

    def wait_state(self, name: str, state: str, message: str = "", node: str = "") -> dict[str, Any]:
        """Wait until the status shows the monitor in this state, and return its entry.

        ``message`` is a regular expression that the monitor's message must contain.
        """

        if self._pending:
            self.cluster.apply("".join(self._pending.values()))
            self._applied |= self._pending
            self._pending.clear()

        def find_monitor(status: Mapping[str, Any]) -> Any:
            for monitor in group_of(status, GROUP)["monitors"]:
                if (
                    monitor["name"] == name
                    and monitor["state"] == state
                    and node in ("", monitor["node"])
                    and re.search(message, monitor["message"])
                ):
                    return monitor
            return None

        status = self.cluster.wait(find_monitor, 10, f"monitor {name} to be {state} {message}")
        match: dict[str, Any] = find_monitor(status)
        return match

    def events(self, name: str) -> list[str]:
        """Return the events of a monitor, oldest first."""
        items = json.loads(self.cluster.hasys("config", "get", "events", "-g", GROUP, "-o", "json"))["items"]
        return [f"{e['reason']}: {e['message']}" for e in items if e["regarding"].get("name") == name]

    def forget(self, name: str) -> None:
        """Exclude a monitor that the test has already deleted from the cleanup."""
        del self._applied[name]

    def reset(self) -> None:
        """Delete all monitors and move the group back to n1."""
        if self._applied:
            self.cluster.hasys("config", "delete", "-f", "-", feed="".join(self._applied.values()))
            self._applied.clear()
        if self.active != "n1":
            self.cluster.hasys("switchover", GROUP, "--to", "n1")
        self.cluster.wait_running(GROUP, active="n1")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Lab() as lab:
        new_cluster = Cluster(lab)
        new_cluster.start()
        new_cluster.wait_ready()
        new_cluster.apply(
            group_manifest(GROUP)
            + address_manifest(f"{VIP}/24")
            + application_manifest(WEB_SERVER, extra={"restart": {"retries": 2, "startTime": "300ms"}})
        )
        new_cluster.wait_running(GROUP)
        yield new_cluster


@pytest.fixture
def harness(cluster: Cluster) -> Iterator[MonitorHarness]:
    monitor_harness = MonitorHarness(cluster)
    yield monitor_harness
    monitor_harness.reset()


@proves("A4", "C1")
def test_a4_and_c1_missing_process_is_restarted_and_each_attempt_is_an_event(harness: MonitorHarness) -> None:
    active = harness.machine("n1")
    harness.add_monitor(
        "helper", process={"patterns": ["sleep 4711*"]}, action="Restart",
        restart={"command": ["sh", "-c", "sleep 4711 >/dev/null 2>&1 &"], "startTime": "1s", "retries": 3},
    )  # fmt: skip
    harness.wait_state("helper", "Ok")
    active.kill("4711")
    until(lambda: active.processes("4711"), 5, "the helper to be started again")
    harness.wait_state("helper", "Ok")
    attempt = english("check.restart_attempt", restarts=1, retries=3)
    outcome = english("agent.restart_command_succeeded", command="sh")
    assert any(f"{attempt}: {outcome}" in line for line in harness.events("helper"))
    harness.cluster.hasys("switchover", GROUP)
    until(lambda: not active.processes("4711"), 5, "what the command started to be stopped with the group")


@proves("C2")
def test_c2_too_many_processes_restart_resource_in_place(harness: MonitorHarness) -> None:
    active = harness.machine("n1")
    (before,) = active.processes("http.server")
    harness.add_monitor(
        "servers", processCount={"pattern": "*http.server*", "maximum": 1, "minimum": 1}, action="Restart",
        restart={"resource": "web-app", "startTime": "5s"},
    )  # fmt: skip
    harness.wait_state("servers", "Ok")
    active.spawn("tail", "-f", "/dev/null", "http.server")
    bound = english("check.above_maximum", limit=1, unit="")
    harness.wait_state("servers", "Restarting", pattern("check.process_count", bound=bound))
    active.kill_all("tail", "http.server")
    harness.wait_state("servers", "Ok")
    until(lambda: active.processes("http.server") not in ([before], []), 5, "the web server to be another one")
    harness.cluster.wait_running(GROUP, active="n1")


@proves("C3")
def test_c3_down_interface_is_reported_only_on_affected_node(harness: MonitorHarness) -> None:
    harness.add_monitor("nets", network={"interfaces": ["eth0", "eth1"]}, on="All")
    harness.add_monitor("any-net", network={"interfaces": ["eth0", "eth1"], "need": "Any"}, on="All")
    harness.wait_state("nets", "Ok", node="n2")
    harness.machine("n2").run("ip", "link", "set", "eth1", "down")
    try:
        harness.wait_state("nets", "Failed", pattern("check.interface_down", name="eth1"), node="n2")
        assert harness.wait_state("nets", "Ok", node="n1")
        assert harness.wait_state("any-net", "Ok", node="n2")
    finally:
        harness.machine("n2").run("ip", "link", "set", "eth1", "up")
    harness.wait_state("nets", "Ok", node="n2")


@proves("A5", "C4")
def test_a5_and_c4_cpu_usage_over_limit_fails_over_after_start_delay(harness: MonitorHarness) -> None:
    harness.add_monitor("memory", memory={"limit": 100})
    harness.add_monitor("cpu", cpu={"limit": 1}, action="Failover", startDelay="1s", failures=3)
    assert harness.wait_state("cpu", "Waiting")
    harness.wait_state("memory", "Ok")
    # A running cluster always uses more than 1%, so n2 soon exceeds the limit too.
    harness.cluster.wait(lambda s: group_of(s, GROUP)["active"] == "n2", 30, "n2 to be Active")


@proves("A6", "C5")
def test_a6_and_c5_lost_mount_causes_failover(harness: MonitorHarness) -> None:
    for node in harness.cluster.nodes:
        harness.machine(node).run("sh", "-c", "mkdir -p /run/data && mount -t tmpfs -o size=1m none /run/data")
    harness.add_monitor("data", mount={"paths": ["/run/data"]}, action="Failover")
    harness.add_monitor("space", volume={"path": "/run/data", "usedLimit": 90, "write": True})
    harness.wait_state("data", "Ok")
    harness.wait_state("space", "Ok")
    harness.machine("n1").run("sh", "-c", "head -c 1000000 /dev/zero > /run/data/fill")
    harness.wait_state("space", "Failed", pattern("check.file_system_full", limit=90))
    harness.machine("n1").run("umount", "/run/data")
    harness.cluster.wait_running(GROUP, active="n2")
    harness.machine("n2").run("mount", "-o", "remount,ro", "/run/data")
    # The group has already failed on n1, so it stays on n2 and reports the problem.
    status = harness.cluster.wait(lambda s: group_of(s, GROUP)["phase"] == "Degraded", 10, "the group to be degraded")
    cause = english(
        "placement.monitor_failed", monitor="data", message=english("check.mount_read_only", path="/run/data")
    )
    assert has_message(group_of(status, GROUP)["reason"], "placement.no_better_node", cause=cause)
    assert group_of(status, GROUP)["active"] == "n2"


@proves("A7")
def test_a7_lost_address_is_restored_without_failover(harness: MonitorHarness) -> None:
    harness.add_monitor("address", virtualIP={}, action="Failover", failures=5)
    harness.add_monitor("ip", ip={"addresses": [VIP]})
    harness.wait_state("address", "Ok")
    harness.machine("n1").run("ip", "addr", "del", f"{VIP}/24", "dev", "eth0")
    until(lambda: VIP in harness.machine("n1").run("ip", "addr"), 5, "the address to be back")
    assert harness.active == "n1"
    harness.wait_state("address", "Ok")
    assert not [line for line in harness.events("address") if "MonitorFailed" in line]


@proves("L3", "A8")
def test_a8_lost_gateway_causes_failover_only_when_standby_can_reach_it(harness: MonitorHarness) -> None:
    harness.add_monitor(
        "gateway", ping={"addresses": ["192.0.2.1"]}, on="All", action="Failover", timeout="2s", failures=2
    )
    for node in harness.cluster.nodes:
        harness.wait_state("gateway", "Failed", pattern("check.no_response", target="192.0.2.1"), node=node)
    status = harness.cluster.wait(lambda s: group_of(s, GROUP)["phase"] == "Degraded", 10, "the group to be degraded")
    assert group_of(status, GROUP)["active"] == "n1"
    assert not group_of(status, GROUP)["redundant"]
    harness.machine("n2").run("ip", "addr", "add", "192.0.2.1/32", "dev", "lo")
    try:
        harness.wait_state("gateway", "Ok", node="n2")
        harness.cluster.wait_running(GROUP, active="n2")
    finally:
        harness.cluster.hasys("config", "delete", "monitor", "gateway", "-g", GROUP)
        harness.machine("n2").run("ip", "addr", "del", "192.0.2.1/32", "dev", "lo")
        harness.forget("gateway")


@proves("A9")
def test_a9_failing_script_causes_failover_and_hanging_script_counts_as_failed(harness: MonitorHarness) -> None:
    harness.add_monitor("hangs", script={"command": ["sleep", "600"]}, timeout="300ms")
    harness.add_monitor("condition", script={"command": ["test", "!", "-e", "/run/no-service"]}, action="Failover")
    harness.wait_state("condition", "Ok")
    harness.wait_state("hangs", "Failed", pattern("check.timeout", seconds="0.3"))
    harness.machine("n1").run("touch", "/run/no-service")
    try:
        harness.cluster.wait_running(GROUP, active="n2")
        until(lambda: not harness.machine("n1").processes("600"), 5, "the script that hung to be gone")
    finally:
        harness.machine("n1").run("rm", "-f", "/run/no-service")


def test_a9_stop_action_stops_group_with_reason_until_resumed(harness: MonitorHarness) -> None:
    harness.add_monitor("halt", script={"command": ["test", "!", "-e", "/run/halt"]}, action="Stop")
    harness.wait_state("halt", "Ok")
    harness.machine("n1").run("touch", "/run/halt")
    status = harness.cluster.wait(lambda s: group_of(s, GROUP)["phase"] == "Stopped", 10, "the group to be stopped")
    failure = "test: " + english("check.exit_status", status=1)
    assert has_message(group_of(status, GROUP)["reason"], "placement.monitor_failed", monitor="halt", message=failure)
    harness.machine("n1").run("rm", "/run/halt")
    harness.cluster.hasys("maintenance", "off", "--failover-only", GROUP)
    harness.cluster.wait_running(GROUP)


@proves("C7", "C8")
def test_c7_c8_live_metrics_and_host_facts_are_shown_but_not_stored(harness: MonitorHarness) -> None:
    harness.add_monitor("traffic", traffic={"interface": "eth0", "minimum": 1})
    harness.add_monitor("silent", traffic={"interface": "eth0", "maximum": 1})
    harness.wait_state("traffic", "Ok")
    bound = english("check.above_maximum", limit=1, unit=" B/s")
    harness.wait_state("silent", "Failed", pattern("check.traffic", bound=bound, name="eth0"))

    def has_all_metrics(status: Mapping[str, Any]) -> Any:
        node_metrics = [node.get("figures") for node in status["nodes"] if node["role"] == "Voter"]
        monitors = [m["name"] for metrics in node_metrics if metrics for m in metrics["monitors"]]
        return all(node_metrics) and {"traffic", "silent"} <= set(monitors)

    status = harness.cluster.wait(has_all_metrics, 10, "figures of every node")
    for node in status["nodes"]:
        if node["role"] == "Voter":
            assert node["figures"]["traffic"]["eth0"]["received"] > 0
            assert node["figures"]["host"]["processors"] >= 1
            assert node["figures"]["host"]["os"]
            assert node["figures"]["host"]["memory"] > 1 << 20
    assert "figures" not in harness.cluster.hasys("config", "get", "nodes", "-o", "json")


@proves("C9")
def test_c9_tcp_http_and_group_checks(harness: MonitorHarness) -> None:
    harness.add_monitor("port", tcp={"port": 8080, "send": "GET / HTTP/1.0\r\n\r\n", "expect": "200 OK"})
    harness.add_monitor("closed", tcp={"host": VIP, "port": 8099})
    harness.add_monitor("page", http={"url": f"http://{VIP}:8080/uuid"})
    harness.add_monitor("missing", http={"url": f"http://{VIP}:8080/nowhere"})
    harness.add_monitor("self", group={"name": GROUP, "sameNode": True})
    harness.add_monitor("other-phase", group={"name": GROUP, "phases": ["Failed"]})
    for name in ("port", "page", "self"):
        harness.wait_state(name, "Ok")
    harness.wait_state("closed", "Failed", pattern("check.connection_failed"))
    harness.wait_state("missing", "Failed", pattern("check.http_status", status=404))
    harness.wait_state("other-phase", "Failed", pattern("check.group_phase", name=GROUP, phase="Running"))
    assert "missing" in harness.cluster.hasys("config", "get", "monitors", "-g", GROUP)
    assert has_message(
        harness.cluster.hasys("describe", "monitor", "missing", "-g", GROUP), "check.http_status", status=404
    )


@proves("C11")
def test_c11_hasys_monitors_its_own_processes(harness: MonitorHarness) -> None:
    harness.add_monitor("own", hasys={}, on="All")
    harness.wait_state("own", "Ok", node="n2")
    machine = harness.machine("n2")
    frozen = machine.freeze("node")  # The supervisor would restart the guard.
    machine.kill("guard")
    try:
        harness.wait_state("own", "Failed", pattern("check.guard_unresponsive"), node="n2")
    finally:
        machine.thaw(frozen)
    harness.wait_state("own", "Ok", node="n2")


@pytest.mark.deep
def test_monitor_of_one_node_moves_the_group_and_leaves_the_other_node_alone(harness: MonitorHarness) -> None:
    harness.add_monitor("only-n1", process={"names": ["absent"]}, on="All", action="Failover", nodes=["n1"])
    harness.wait_state("only-n1", "Failed", node="n1")
    harness.cluster.wait_running(GROUP, active="n2")
    assert [monitor["node"] for monitor in harness.cluster.group(GROUP)["monitors"]] == ["n1"]
