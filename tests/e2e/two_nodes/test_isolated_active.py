"""Test an Active under ``arbiter`` whose networks fail while its shared disk keeps its locks valid."""

import time

import pytest

from hasys.lab.cluster import application_manifest, group_manifest
from hasys.lab.shell import until
from tests.support.lab.arbiter_disk import ArbiterDisk
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.gateway_services import WAIT_SECONDS, DatabaseService, DirectoryService
from tests.support.lab.instrumented import Cluster
from tests.support.lab.router import ROUTER, Router

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

JOB = ["sleep", "86413"]


@pytest.mark.parametrize("fault", ["dead switch ports", "unplugged cables"])
def test_standby_takes_over_with_every_write(fault: str) -> None:
    with lab_or_skip() as lab:
        arbiter = ArbiterDisk(lab.record.data / "arbiter.img")
        lab.on_close(arbiter.close)
        Router(lab)
        options = ("--policy", "arbiter", "--arbiter", arbiter.device["n1"])
        cluster = Cluster(lab, witness=None, profile="default", options=options)
        arbiter.configure_nodes(cluster)
        cluster.start()
        active, standby = machines = cluster.machine("n1"), cluster.machine("n2")
        for machine in machines:
            machine.run("ip", "route", "replace", "default", "via", ROUTER)
        cluster.wait_ready(WAIT_SECONDS)
        services = [DirectoryService(cluster), DatabaseService(cluster)]
        cluster.apply(group_manifest("job") + application_manifest(JOB, "job-app", "job", {"after": []}))
        groups = ["job", *(service.group for service in services)]
        assert {cluster.wait_settled(group, timeout=WAIT_SECONDS) for group in groups} == {"n1"}
        for service in services:
            service.client.wait_answer(WAIT_SECONDS, time.monotonic())

        if fault == "dead switch ports":
            active.drop()
        else:
            active.cable(plugged=False)
        failed_at = time.monotonic()
        for service in services:
            service.client.wait_answer(WAIT_SECONDS, failed_at)
            assert not service.missing("n2")
        until(lambda: standby.processes(JOB[1]), WAIT_SECONDS, "the group without an address to start on n2")
        assert not active.processes(JOB[1])

        for service in services:
            assert not service.missing(cluster.settle(service.group, timeout=WAIT_SECONDS))
