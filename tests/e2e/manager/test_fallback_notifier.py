"""Test that alerts are still sent, exactly once, when the manager dies together with its node."""

import time

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from tests.support.lab.environment import GROUP, VIP, WEB_SERVER, lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.manager import Manager
from tests.support.messages import has_message

MAX_ALERT_DELAY_SECONDS = 15.0


@pytest.mark.timeout(300)
def test_surviving_members_send_alerts_when_manager_dies_with_its_node() -> None:
    """The witness runs a second notifier, which must stay silent until the first one is lost too."""
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready(60)
        cluster.apply(group_manifest(GROUP) + address_manifest(f"{VIP}/24") + application_manifest(WEB_SERVER))
        assert cluster.wait_settled(GROUP) == "n1"
        manager = Manager(cluster, cluster.machine("n1"))
        for member in ("n2", "w"):
            manager.add_notifier(member)
        manager.wait_notifiers("n2", "w")
        receiver, n2, witness = manager.receiver, cluster.machine("n2").address(), cluster.machine("w").address()

        first_fault_time = time.monotonic()
        lab.power_off("n1")
        failover = receiver.wait("FailoverStarted", first_fault_time)
        print(f"failover alert after {failover.received - first_fault_time:.1f} s: {failover.subject}")
        assert has_message(failover.body["text"], "notification.sent_by_notifier", node="n2")
        assert has_message(failover.subject, "headline.no_standby")
        assert [alert.sender for alert in receiver.since(first_fault_time, "FailoverStarted")] == [n2]

        second_fault_time = time.monotonic()
        lab.power_off("n2")
        outage = receiver.wait("MajorityLost", second_fault_time)
        print(f"outage alert after {outage.received - second_fault_time:.1f} s: {outage.subject}")
        assert (outage.sender, outage.subject[:10]) == (witness, "[Critical]")
        assert outage.received - second_fault_time < MAX_ALERT_DELAY_SECONDS

        lab.power_on("n1")
        lab.power_on("n2")
        manager.restart()
        assert receiver.wait("MajorityRestored", second_fault_time).sender == witness
        assert not receiver.since(first_fault_time, "ManagerUnreachable")
