"""Test that a crashed service with replicated data leaves an Active whose agent cannot run."""

from __future__ import annotations

import time

import pytest

from hasys.lab.cluster import group_of
from hasys.lease.last_node import ABSENCE_SECONDS
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.faults import processes
from tests.support.lab.gateway_services import WAIT_SECONDS, DatabaseService, DirectoryService
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import PATH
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
        cluster.wait_ready(WAIT_SECONDS)
        services = DirectoryService(cluster), DatabaseService(cluster)
        assert {cluster.settle(service.group, timeout=WAIT_SECONDS) for service in services} == {"n1"}
        if mode == "last-node":
            lab.power_off("w")
            text = english("last_node.active", node="w")
            cluster.wait(lambda s: s["cluster"]["lastNode"] == text, ABSENCE_SECONDS + WAIT_SECONDS, "the mode")
        active, groups = cluster.machine("n1"), [service.group for service in services]
        with processes.failing(active, "agent"):
            cluster.wait(
                lambda s: all(has_message(group_of(s, g)["reason"], "placement.runs_without_agent") for g in groups),
                30,
                "the cause",
            )
            for service in services:
                service.client.wait_answer(30, time.monotonic() + 2)
            assert {cluster.group(group)["active"] for group in groups} == {"n1"}
            active.kill(f"{PATH}/journal")
            active.kill("postgres")
            crashed_at = time.monotonic()
            for service in services:
                cluster.wait_running(service.group, "n2", 60)
                service.client.wait_answer(30, time.monotonic())
                print(f"{service.group} serves {time.monotonic() - crashed_at:.1f} s after the crash")
                assert not service.missing("n2")
        for service in services:
            assert not service.missing(cluster.settle(service.group, timeout=WAIT_SECONDS))
            assert not service.quarantine_entries("n1")
