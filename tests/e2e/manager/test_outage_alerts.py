"""Test that the manager alerts on an outage and reports the downtime that a client saw.

The manager cannot rely on events for this, because a cluster that is down records none.
"""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.instruments import Probe
from hasys.lab.shell import until
from tests.support.lab.environment import GROUP, PORT, VIP, WEB_SERVER, lab_or_skip
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.manager import Alert, Manager
from tests.support.lab.pair import GatewayCluster
from tests.support.messages import has_message

MAX_ALERT_DELAY_SECONDS = 15.0
TOLERANCE_SECONDS = 2.0
"""Seconds by which the reported downtime may differ from the client's measurement."""


@dataclass
class MonitoredCluster:
    """A cluster with one web server, a manager that follows it, and a client that measures it."""

    cluster: Cluster
    manager: Manager
    client: Probe

    def power_off(self, *members: str) -> float:
        started_at = time.monotonic()
        for member in members:
            self.cluster.lab.power_off(member)
        return started_at

    def expect_critical(self, reason: str, since: float) -> Alert:
        alert = self.manager.receiver.wait(reason, since)
        print(f"alert after {alert.received - since:.1f} s: {alert.subject}")
        assert alert.subject.startswith("[Critical]")
        assert alert.received - since < MAX_ALERT_DELAY_SECONDS
        return alert

    def recover(self, reason: str) -> None:
        """Power everything on, and wait for the recovery messages of the cluster and the group."""
        started_at = time.monotonic()
        self.cluster.restore(60)
        self.client.wait_answer(60)
        print(f"recovery: {self.manager.receiver.wait(reason, started_at).subject}")
        self.manager.receiver.wait("GroupRecovered", started_at)
        self.cluster.wait_settled(GROUP)

    def compare_downtime(self, since: float, down_before: float) -> None:
        measured = self.client.outage(since).longest
        report = self.manager.report(GROUP)
        print(f"downtime: the client measured {measured:.1f} s, the manager reports {report.down - down_before:.1f} s")
        assert report.down - down_before == pytest.approx(measured, abs=TOLERANCE_SECONDS), report


def _held_groups(cluster: Cluster, node: str) -> list[str]:
    output = cluster.on_node(node, "status", "-o", "json").stdout
    return [group["name"] for group in json.loads(output or "{}").get("groups", ()) if group["active"] == node]


@contextmanager
def _monitored(create_cluster: Callable[[Lab], Cluster] = GatewayCluster) -> Iterator[MonitoredCluster]:
    with lab_or_skip() as lab:
        cluster = create_cluster(lab)
        cluster.start()
        cluster.wait_ready(60)
        cluster.apply(group_manifest(GROUP) + address_manifest(f"{VIP}/24") + application_manifest(WEB_SERVER))
        manager = Manager(cluster)
        cluster.wait_settled(GROUP)
        client = lab.http_probe(VIP, PORT)
        client.wait_answer(30)
        yield MonitoredCluster(cluster, manager, client)


def test_majority_loss_and_total_outage_are_alerted_and_counted_as_downtime() -> None:
    """The cluster has a witness, because the survivor of a pair takes over without a forced failover."""
    with _monitored(Cluster) as monitored:
        survivor = {"n1": "n2", "n2": "n1"}[active := monitored.cluster.wait_running(GROUP)]
        down = monitored.manager.report(GROUP).down
        fault_time = monitored.power_off("w", active)
        alert = monitored.expect_critical("MajorityLost", fault_time)
        assert "GroupDown" in alert.reasons
        assert monitored.manager.report(GROUP).down - down > 5, "the report must include an outage that is ongoing"

        forced = monitored.cluster.on_node(survivor, "failover", GROUP, "--force", "--to", survivor, "--yes")
        assert forced.returncode == 0, forced.stderr
        monitored.client.wait_answer(30)
        held = monitored.manager.receiver.wait("GroupWithoutMajority", fault_time)
        assert has_message(held.subject, "alert.group_forced_without_majority", node=survivor)
        monitored.recover("MajorityRestored")
        monitored.compare_downtime(fault_time, down)
        assert monitored.manager.call("Past/Events", text=f"group:{GROUP} reason:GroupDown").get("events")
        (rescue,) = [move for move in monitored.manager.call("Past/Moves")["moves"] if move["kind"] == "adoption"]
        measured = monitored.client.outage(fault_time).longest
        assert float(rescue["outage"].removesuffix("s")) == pytest.approx(measured, abs=TOLERANCE_SECONDS)

        down = monitored.manager.report(GROUP).down
        fault_time = monitored.power_off(*monitored.cluster.members)
        monitored.expect_critical("ClusterSilent", fault_time)
        monitored.recover("ClusterHeard")
        monitored.compare_downtime(fault_time, down)


def test_two_nodes_alert_without_counting_downtime_while_active_keeps_serving() -> None:
    with _monitored() as monitored:
        standby = {"n1": "n2", "n2": "n1"}[monitored.cluster.wait_running(GROUP)]
        down = monitored.manager.report(GROUP).down
        fault_time = monitored.power_off(standby)
        alert = monitored.manager.receiver.wait("MajorityLost", fault_time)
        assert alert.received - fault_time < MAX_ALERT_DELAY_SECONDS
        assert alert.subject.startswith(f"[Warning] {standby} is down")
        assert has_message(alert.subject, "alert.no_standby")
        assert "GroupDown" not in alert.reasons
        assert monitored.manager.report(GROUP).unobserved == 0

        monitored.manager.machine.kill("manager")
        monitored.manager.restart()
        until(lambda: monitored.manager.report(GROUP).unobserved > 0, 30, "the report to show the manager's absence")

        # A store that restarts alone cannot determine which of its log entries are committed, so it knows no group.
        active = {"n1": "n2", "n2": "n1"}[standby]
        killed = set(monitored.cluster.machine(active).kill("store"))
        until(lambda: set(monitored.cluster.machine(active).processes("store")) - killed, 30, "the store to restart")
        until(lambda: _held_groups(monitored.cluster, active) == [GROUP], 30, "the restarted store to report the group")
        until(
            lambda: monitored.manager.report(GROUP).down == down, 30, "the manager to learn that the group kept serving"
        )

        monitored.recover("MajorityRestored")
        monitored.compare_downtime(fault_time, down)
        # A manager that is killed right after sending repeats the message, with the same ID.
        assert {repeated.body["id"] for repeated in monitored.manager.receiver.since(fault_time, "MajorityLost")} == {
            alert.body["id"]
        }
