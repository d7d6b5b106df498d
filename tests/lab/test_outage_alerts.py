"""A cluster that is down records no events. The manager still alerts, and reports the downtime that a client saw."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.instruments import Probe
from hasys.lab.shell import until
from tests.lab.manager import Alert, Manager
from tests.lab.stage import GROUP, PORT, VIP, WEB_SERVER, lab_or_skip
from tests.lab.watched import Cluster

ALERT_WITHIN = 15.0
TOLERANCE = 2.0
"""Seconds by which the reported downtime may differ from the client's measurement."""


@dataclass
class Monitored:
    """A cluster with one web server, a manager that follows it, and a client that measures it."""

    cluster: Cluster
    manager: Manager
    client: Probe

    def power_off(self, *members: str) -> float:
        moment = time.monotonic()
        for member in members:
            self.cluster.lab.power_off(member)
        return moment

    def expect_critical(self, reason: str, since: float) -> Alert:
        alert = self.manager.receiver.wait(reason, since)
        print(f"alert after {alert.received - since:.1f} s: {alert.subject}")
        assert alert.subject.startswith("[Critical]")
        assert alert.received - since < ALERT_WITHIN
        return alert

    def recover(self, reason: str) -> None:
        """Power everything on, and wait for the recovery messages of the cluster and the group."""
        moment = time.monotonic()
        self.cluster.restore(60)
        self.client.wait_answer(60)
        print(f"recovery: {self.manager.receiver.wait(reason, moment).subject}")
        self.manager.receiver.wait("GroupRecovered", moment)
        self.cluster.wait_settled(GROUP, redundant=self.cluster.witness is not None)

    def compare_downtime(self, since: float, down_before: float) -> None:
        measured = self.client.outage(since).longest
        report = self.manager.report(GROUP)
        print(f"downtime: the client measured {measured:.1f} s, the manager reports {report.down - down_before:.1f} s")
        assert report.down - down_before == pytest.approx(measured, abs=TOLERANCE), report


def _held_groups(cluster: Cluster, node: str) -> list[str]:
    printed = cluster.on_node(node, "status", "-o", "json").stdout
    return [group["name"] for group in json.loads(printed or "{}").get("groups", ()) if group["active"] == node]


@contextmanager
def _monitored(witness: str | None) -> Iterator[Monitored]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab, witness=witness)
        cluster.start()
        cluster.wait_ready(60)
        cluster.apply(group_manifest(GROUP) + address_manifest(f"{VIP}/24") + application_manifest(WEB_SERVER))
        manager = Manager(cluster)
        cluster.wait_settled(GROUP, redundant=witness is not None)
        client = lab.http_probe(VIP, PORT)
        client.wait_answer(30)
        yield Monitored(cluster, manager, client)


def test_loss_of_the_majority_and_of_the_whole_cluster_is_alerted_and_counted() -> None:
    with _monitored("w") as stage:
        survivor = {"n1": "n2", "n2": "n1"}[active := stage.cluster.wait_running(GROUP)]
        down = stage.manager.report(GROUP).down
        lost = stage.power_off("w", active)
        alert = stage.expect_critical("MajorityLost", lost)
        assert "GroupDown" in alert.reasons
        assert stage.manager.report(GROUP).down - down > 5, "the report must include an outage that is ongoing"

        forced = stage.cluster.on_node(survivor, "failover", GROUP, "--force", "--to", survivor, "--yes")
        assert forced.returncode == 0, forced.stderr
        stage.client.wait_answer(30)
        held = stage.manager.receiver.wait("GroupWithoutMajority", lost)
        assert f"runs on {survivor} without a majority after a forced failover" in held.subject
        stage.recover("MajorityRestored")
        stage.compare_downtime(lost, down)

        down = stage.manager.report(GROUP).down
        lost = stage.power_off(*stage.cluster.members)
        stage.expect_critical("ClusterSilent", lost)
        stage.recover("ClusterHeard")
        stage.compare_downtime(lost, down)


def test_two_nodes_alert_without_counting_downtime_while_the_active_keeps_serving() -> None:
    with _monitored(None) as stage:
        standby = {"n1": "n2", "n2": "n1"}[stage.cluster.wait_running(GROUP)]
        down = stage.manager.report(GROUP).down
        lost = stage.power_off(standby)
        alert = stage.expect_critical("MajorityLost", lost)
        assert "groups still running: web" in alert.subject
        assert "GroupDown" not in alert.reasons
        assert stage.manager.report(GROUP).unobserved == 0

        stage.manager.machine.kill("manager")
        stage.manager.restart()
        until(lambda: stage.manager.report(GROUP).unobserved > 0, 30, "the report to show the manager's absence")

        # A store that restarts alone cannot tell which entries of its log are committed, so it knows no group.
        active = {"n1": "n2", "n2": "n1"}[standby]
        killed = set(stage.cluster.machine(active).kill("store"))
        until(lambda: set(stage.cluster.machine(active).processes("store")) - killed, 30, "the store to restart")
        until(lambda: _held_groups(stage.cluster, active) == [GROUP], 30, "the restarted store to report the group")
        until(lambda: stage.manager.report(GROUP).down == down, 30, "the manager to learn that the group kept serving")

        stage.recover("MajorityRestored")
        stage.compare_downtime(lost, down)
        # A manager that is killed right after sending repeats the message, with the same ID.
        assert {one.body["id"] for one in stage.manager.receiver.since(lost, "MajorityLost")} == {alert.body["id"]}
