"""Test a pair of which one member is too old to report what it observes without a leader."""

import json

import pytest

from hasys.lab.cluster import group_of
from hasys.lab.shell import until
from tests.support.lab.environment import GROUP, PORT, VIP
from tests.support.lab.instrumented import Lab
from tests.support.lab.old_version import STEP_TIMEOUT_SECONDS, UpgradableCluster, install_old_version
from tests.support.lab.router import GATEWAY_OPTIONS, Router
from tests.support.lab.two_nodes import MANIFEST

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(1500)]

OLD_COMMIT = "4b9a1772"


def test_either_member_takes_over_and_the_new_one_tells_of_it(lab: Lab) -> None:
    Router(lab)
    cluster = UpgradableCluster(lab, install_old_version(OLD_COMMIT), witness=None, options=GATEWAY_OPTIONS)
    cluster.start()
    cluster.wait_ready(STEP_TIMEOUT_SECONDS)
    cluster.apply_as_old(MANIFEST)
    cluster.wait_settled(GROUP)
    cluster.upgrade("n2")
    assert cluster.wait_settled(GROUP) == "n1"
    client, watch = lab.http_probe(VIP, PORT), lab.watch([VIP], cluster.nodes)

    def fail_over(source: str, target: str) -> None:
        def is_shown() -> bool:
            group = group_of(json.loads(cluster.on_node(target, "status", "-o", "json").stdout), GROUP)
            return (group["phase"], group["active"]) == ("Running", target)

        lab.power_off(source)
        client.wait_answer(STEP_TIMEOUT_SECONDS)
        until(is_shown, STEP_TIMEOUT_SECONDS, f"the status on {target} to show the group as running there")
        assert cluster.settle(GROUP, timeout=STEP_TIMEOUT_SECONDS) == target

    def list_failover_targets() -> list[str]:
        events = json.loads(cluster.hasys("events", "--reason", "FailoverStarted", "-o", "json"))
        return [event["node"] for event in events]

    fail_over("n1", "n2")
    until(list_failover_targets, STEP_TIMEOUT_SECONDS, "the failover to be committed", every=0.5)
    fail_over("n2", "n1")
    assert list_failover_targets().count("n2") == 1
    watch.assert_never_two()
