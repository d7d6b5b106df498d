"""Test that a replicated directory and PostgreSQL keep their processes through a switch reboot and a stun."""

import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from hasys.lab.cluster import application_manifest
from hasys.lab.shell import until
from hasys.linux import cgroup
from tests.support.lab.arbiter_disk import ArbiterDisk, shared_disk
from tests.support.lab.environment import lab_or_skip, pause
from tests.support.lab.faults import network, processes
from tests.support.lab.gateway_services import WAIT_SECONDS, DatabaseService, DirectoryService
from tests.support.lab.instrumented import Cluster
from tests.support.lab.router import GATEWAY_OPTIONS, Router
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

SWITCH_REBOOT_SECONDS, STUN_SECONDS = 60.0, 2.0
PORT_DELAY_SECONDS = 2.0
"""How much later than the others the Active's switch port comes up."""
LOCK_SERVER = """
import contextlib, socket, sys
server = socket.create_server(("", 7001))
while True:
    owner, (address, _) = server.accept()
    with open(sys.argv[1], "w") as file:
        file.write(address)
    with contextlib.suppress(ConnectionResetError):
        owner.recv(1)
"""
"""Gives a lock to one connection at a time, and writes the address of its owner to a file."""
LOCK_CLIENT = "import socket, sys; socket.create_connection((sys.argv[1], 7001)).recv(1)"


class Site:
    """A cluster behind one switch, through which it also reaches its arbiter."""

    def __init__(self, cluster: Cluster, arbiter: ArbiterDisk | None) -> None:
        self.cluster, self.arbiter, self.active = cluster, arbiter, cluster.machine("n1")
        self.services = [DirectoryService(cluster), DatabaseService(cluster)]

    def settle(self) -> None:
        for service in self.services:
            if self.cluster.settle(service.group, timeout=WAIT_SECONDS) != "n1":
                self.cluster.hasys("switchover", service.group, "--to", "n1", timeout=WAIT_SECONDS)
            self.cluster.wait_redundant(service.group, WAIT_SECONDS)
        self.wait_for_answers()

    def wait_for_answers(self) -> None:
        since = time.monotonic()
        for service in self.services:
            until(lambda s=service: s.acknowledged(since), WAIT_SECONDS, f"{service.group} to answer")

    def process_ids(self) -> tuple[list[int], str]:
        (pid_file,) = self.active.disk.glob("var-lib-postgresql/*/main/postmaster.pid")
        programs = cgroup.processes(self.active.cgroup / "hasys.demo-n1/groups/shop/shop-app")
        assert programs
        return programs, pid_file.read_text().split()[0]

    def is_frozen(self) -> bool:
        return any(cgroup.is_frozen(file.parent) for file in self.active.cgroup.rglob("cgroup.freeze"))

    def stun(self, *names: str) -> None:
        paths = [path for name in names for path in cgroup.freeze(str(self.cluster.machine(name).cgroup))]
        pause(STUN_SECONDS)
        for path in paths:
            cgroup.thaw(path)

    @contextmanager
    def without_restart(self) -> Iterator[None]:
        self.settle()
        before = self.process_ids()
        yield
        self.wait_for_answers()
        self.settle()
        assert self.process_ids() == before, self.cluster.hasys("events", "--limit", "60")
        assert not any(service.missing("n1") for service in self.services)


@pytest.fixture(scope="module", params=["gateway", "witness", "arbiter"])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as stack:
        arbiter, options = None, ()
        if request.param == "arbiter":
            arbiter = stack.enter_context(shared_disk(tmp_path_factory.mktemp("arbiter") / "disk"))
            options = ("--policy", "arbiter", "--arbiter", arbiter.device["n1"])
        lab = stack.enter_context(lab_or_skip())
        if request.param == "gateway":
            Router(lab)
            options = GATEWAY_OPTIONS
        cluster = Cluster(lab, witness=None if options else "w", profile="default", options=options)
        if arbiter:
            arbiter.configure_nodes(cluster)
        cluster.start()
        cluster.wait_ready(WAIT_SECONDS)
        yield Site(cluster, arbiter)


@pytest.mark.parametrize("is_unplugged", [False, True])
def test_cut_off_program_releases_its_lock_on_another_server(is_unplugged: bool) -> None:
    with lab_or_skip() as lab:
        cluster, owner = Cluster(lab), lab.record.data / "owner"
        owner.touch()
        lab.client.spawn(sys.executable, "-ISc", LOCK_SERVER, str(owner))
        cluster.start()
        cluster.wait_ready(WAIT_SECONDS)
        group = DirectoryService(cluster).group
        command = [sys.executable, "-ISc", LOCK_CLIENT, lab.client.address()]
        cluster.apply(application_manifest(command, name="locker", group=group))
        active = cluster.wait_redundant(group, WAIT_SECONDS)
        (standby,) = set(cluster.nodes) - {active}
        until(lambda: owner.read_text() == cluster.machine(active).address(), WAIT_SECONDS, "the first lock")
        lab.partition([active], [standby, "w"])
        if is_unplugged:
            cluster.machine(active).cable(False)
            until(lambda: cluster.machine(standby).run("ss", "-Htn", "dport = 7001"), WAIT_SECONDS, "the failover")
            cluster.machine(active).cable(True)
        until(lambda: owner.read_text() == cluster.machine(standby).address(), 30, "the new Active to get the lock")
        if not is_unplugged:  # Otherwise the node may learn of the failover first, which also ends the connection.
            until(lambda: lab.client.address() in cluster.machine(active).log.read_text(), 30, "the guard's log line")


def test_switch_reboot_restarts_nothing(site: Site) -> None:
    machines = [site.cluster.machine(name) for name in site.cluster.members]
    with site.without_restart():
        for machine in reversed(machines):
            machine.cable(False)
        if site.arbiter:
            site.arbiter.disconnect("n2", "n1")
        pause(SWITCH_REBOOT_SECONDS)
        assert site.is_frozen()
        status = site.cluster.on_node("n1", "status", "-o", "json").stdout
        if site.arbiter:
            site.arbiter.reconnect()
        for machine in machines[1:]:
            machine.cable(True)
        pause(PORT_DELAY_SECONDS)
        site.active.cable(True)
    assert has_message(status, "local_override.frozen")


def test_stun_restarts_nothing(site: Site) -> None:
    """A majority would fail over during the stun, so the witness is stunned too, as by a backup of their host."""
    with site.without_restart():
        site.stun(*(name for name in site.cluster.members if name != "n2"))


def test_frozen_programs_are_killed_after_a_failover(site: Site) -> None:
    site.settle()
    before = site.process_ids()
    site.active.cable(False)
    if site.arbiter:
        site.arbiter.disconnect("n1")
    until(site.is_frozen, WAIT_SECONDS, "the freeze")
    site.wait_for_answers()
    if site.arbiter:
        site.arbiter.reconnect()
    site.active.cable(True)
    until(lambda: not site.is_frozen(), WAIT_SECONDS, "the fence")
    site.settle()
    assert all(old != new for old, new in zip(before, site.process_ids(), strict=True))
    assert not any(service.missing("n1") for service in site.services)


@pytest.mark.parametrize("site", ["gateway"], indirect=True)
def test_pair_without_a_leader_serves_again_after_a_switch_reboot(site: Site) -> None:
    site.settle()
    with processes.failing(site.cluster.machine("n2"), "store"):
        with network.switch_off(site.cluster.lab):
            until(site.is_frozen, WAIT_SECONDS, "the freeze")
        site.wait_for_answers()
    site.settle()
    assert not any(service.missing("n1") for service in site.services)


@pytest.mark.parametrize("site", ["gateway"], indirect=True)
def test_node_that_took_over_continues_after_a_pause(site: Site) -> None:
    site.settle()
    for service in site.services:
        site.cluster.hasys("switchover", service.group, "--to", "n2", timeout=WAIT_SECONDS)
        site.cluster.wait_redundant(service.group, WAIT_SECONDS)
    site.cluster.lab.power_off("n2")
    site.wait_for_answers()
    before = site.process_ids()
    site.stun("n1")
    site.wait_for_answers()
    assert site.process_ids() == before
    site.settle()
    assert site.process_ids() == before, site.cluster.hasys("events", "--limit", "60")
    assert not any(service.missing("n1") for service in site.services)


@pytest.mark.parametrize("site", ["gateway"], indirect=True)
def test_operator_can_force_a_frozen_group_whose_peer_stays_off(site: Site) -> None:
    site.settle()
    site.active.cable(False)
    site.cluster.lab.power_off("n2")
    until(site.is_frozen, WAIT_SECONDS, "the freeze")
    site.active.cable(True)
    for service in site.services:
        result = site.cluster.on_node("n1", "failover", service.group, "--force", "--to", "n1", "--yes")
        assert result.returncode == 0, result.stderr
    site.wait_for_answers()
    assert not any(service.missing("n1") for service in site.services)
