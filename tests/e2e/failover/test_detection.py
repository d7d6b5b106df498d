"""Test that a client sees a failover after the configured heartbeat interval times the number of misses."""

import json
import time

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from tests.proofs import proves
from tests.support.lab.environment import GROUP, VIP, pause
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.deep, proves("A17")]


def start_cluster(lab: Lab, interval: str, misses: int, policy: str = "") -> Cluster:
    options = ["--heartbeat-interval", interval, "--heartbeat-misses", str(misses)]
    if policy:
        cluster = Cluster(lab, witness=None, profile="fast", options=[*options, "--policy", policy])
    else:
        cluster = Cluster(lab, options=options)
    cluster.start()
    cluster.wait_ready()
    cluster.apply(group_manifest(GROUP) + address_manifest(f"{VIP}/24"))
    return cluster


def apply_spec(cluster: Cluster, **spec: object) -> None:
    cluster.apply(json.dumps({"apiVersion": "hasys/v1", "kind": "Cluster", "metadata": {"name": "demo"}, "spec": spec}))


def outage_after_power_loss(cluster: Cluster) -> float:
    active = cluster.settle(GROUP)
    probe = cluster.lab.probe(VIP)
    probe.wait_answer(10)
    pause(3)  # Two nodes need time to write their state to disk, and a changed TTL to replace the previous one.
    lost_at = time.monotonic()
    cluster.lab.power_off(active)
    probe.wait_answer(30, since=time.monotonic())
    outage = probe.outage(lost_at).felt
    print(f"outage {outage:.2f} s")
    return outage


def test_failover_with_a_witness_follows_the_setting_of_init_and_a_later_change(lab: Lab) -> None:
    cluster = start_cluster(lab, "1s", 3)
    assert english("status_view.detection", duration="3s", detection="1s x 3") in cluster.hasys("status", "-o", "wide")
    active = cluster.settle(GROUP)
    epoch = cluster.group(GROUP)["epoch"]
    lab.partition([active], [name for name in cluster.members if name != active])
    pause(1.5)  # The profile alone would tolerate 0.9 s.
    assert (cluster.settle(GROUP), cluster.group(GROUP)["epoch"]) == (active, epoch)
    assert 2.4 < outage_after_power_loss(cluster) < 4.5
    cluster.settle(GROUP)
    apply_spec(cluster, detection={"interval": "2s", "misses": 4})
    assert 7.3 < outage_after_power_loss(cluster) < 9.8
    cluster.settle(GROUP)
    apply_spec(cluster, detection={"interval": "250ms", "misses": 6})
    pause(9)  # Leases with the previous TTL must expire first.
    assert 1.1 < outage_after_power_loss(cluster) < 2.8


def test_changing_the_setting_does_not_interrupt_the_service(lab: Lab) -> None:
    cluster = start_cluster(lab, "300ms", 3)
    cluster.settle(GROUP)
    probe = lab.probe(VIP)
    probe.wait_answer(10)
    began, epoch = time.monotonic(), cluster.group(GROUP)["epoch"]
    for spec in ({"detection": {"interval": "2s", "misses": 15}}, {}) * 2:
        apply_spec(cluster, **spec)
        pause(3)
    assert cluster.group(GROUP)["epoch"] == epoch
    assert probe.outage(began).felt < 0.5


def test_takeover_on_two_nodes_follows_the_setting_of_init_and_a_later_change(lab: Lab) -> None:
    cluster = start_cluster(lab, "1s", 7, "alone-allowed")
    assert 6.8 < outage_after_power_loss(cluster) < 9.5
    cluster.settle(GROUP)
    cluster.hasys("config", "set", "cluster", "detection.misses=12", timeout=90)
    assert english("status_view.detection", duration="12s", detection="1s x 12") in cluster.hasys(
        "status", "-o", "wide"
    )
    assert 11.8 < outage_after_power_loss(cluster) < 15.5
