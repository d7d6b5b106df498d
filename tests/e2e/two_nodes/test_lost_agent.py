"""Test that a crashed service with replicated data leaves an Active whose agent cannot run."""

import time

import pytest

from hasys.lab.cluster import group_of
from hasys.lease.last_node import ABSENCE_SECONDS
from tests.support.lab.data_workload import GROUPS, Workload
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.faults import processes
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import SERVER_SCRIPT
from tests.support.lab.router import GATEWAY_OPTIONS, Router
from tests.support.messages import english, has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]


@pytest.mark.parametrize("mode", ["gateway", "last-node"])
def test_crashed_services_move_with_every_write(mode: str) -> None:
    with lab_or_skip() as lab:
        if mode == "gateway":
            Router(lab)
            cluster = Cluster(lab, witness=None, profile="default", options=GATEWAY_OPTIONS)
        else:
            cluster = Cluster(lab, profile="default")
        cluster.start()
        workload = Workload(cluster)
        workload.check("n1")
        if mode == "last-node":
            lab.power_off("w")
            text = english("last_node.active", node="w")
            cluster.wait(lambda s: s["cluster"]["lastNode"] == text, 3 * ABSENCE_SECONDS, "the mode")
        active = cluster.machine("n1")
        with processes.failing(active, "agent"):
            cluster.wait(
                lambda s: all(has_message(group_of(s, g)["reason"], "placement.runs_without_agent") for g in GROUPS),
                30,
                "the cause",
            )
            for group in GROUPS:
                workload.wait_for_new_writes(group)
                assert cluster.group(group)["active"] == "n1"
            active.kill_all(SERVER_SCRIPT)
            active.kill("postgres")
            crashed_at = time.monotonic()
            workload.check("n2")
            print(f"both groups serve {time.monotonic() - crashed_at:.1f} s after the crash")
        if mode == "last-node":
            lab.power_on("w")
        workload.settle()
        workload.check("n2")
