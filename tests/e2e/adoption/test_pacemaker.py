"""Test the adoption of a database from Debian's Pacemaker, and its return, by what a client sees."""

import os
import statistics
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from hasys.lab.database import Writer
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.adoption import MAX_MISSED_SECONDS, ROUNDS, adopt, interrupt, phases, run_adopt, wait_final_phase
from tests.support.lab.environment import VIP, pause
from tests.support.lab.pacemaker import GROUP, SECRET, TIMEOUT_SECONDS, WEB_UNIT, PacemakerLab, pacemaker_lab
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

BOTH = ["n1", "n2"]


@pytest.fixture(scope="module")
def shared() -> Iterator[PacemakerLab]:
    with pacemaker_lab() as lab:
        yield lab


@pytest.fixture(scope="module")
def writer(shared: PacemakerLab) -> Writer:
    """Return a client that commits a row every 5 ms."""
    client = Writer(shared.lab, VIP, shared.lab.record.data / "no-passwords")
    client.wait_answer(TIMEOUT_SECONDS)
    return client


@pytest.fixture
def lab(shared: PacemakerLab) -> Iterator[PacemakerLab]:
    """Yield the lab with Pacemaker as the manager, and check that two nodes never answered for the address."""
    shared.wait_running()
    shared.cluster.wait_ready()
    since = time.monotonic()
    yield shared
    shared.watch.assert_never_two(since)


def other(node: str) -> str:
    return "n2" if node == "n1" else "n1"


@contextmanager
def undisturbed(lab: PacemakerLab, holder: str) -> Iterator[None]:
    """Assert that the service keeps its processes during the block, and that every ping is answered."""
    lab.probe.wait_answer(TIMEOUT_SECONDS)
    pids, since = lab.service_pids(holder), time.monotonic()
    assert len(pids) == 2
    yield
    end = time.monotonic()
    lab.probe.wait_answer(TIMEOUT_SECONDS)
    assert (lab.service_pids(holder), lab.probe.outage(since, end).lost) == (pids, 0)


def assert_manager(lab: PacemakerLab, phase: str, holder: str) -> None:
    """Assert that exactly one manager runs the service: hasys if ``phase`` is Adopted, and otherwise Pacemaker."""
    if phase == "Adopted":
        assert (lab.cluster.wait_running(GROUP), phases(lab.cluster)) == (holder, {"Adopted"})
        assert lab.running_on() == []
    else:
        assert lab.wait_running() == holder
        assert phases(lab.cluster) <= {"Reverted"}
        assert len(lab.running_on()) == len(lab.machines)


def repeat_command(lab: PacemakerLab, *options: str) -> None:
    """Run a killed command again. A reversal may have deleted the groups already."""
    result = run_adopt(lab.cluster, "n1", "pacemaker", "--yes", *options)
    assert result.returncode == 0 or has_message(result.stderr, "adoption.none"), result.stdout + result.stderr


def switch_over(lab: PacemakerLab, node: str) -> None:
    lab.cluster.wait_redundant(GROUP, TIMEOUT_SECONDS)
    lab.cluster.hasys("switchover", GROUP, "--to", node, timeout=TIMEOUT_SECONDS)
    lab.cluster.wait_running(GROUP, node, TIMEOUT_SECONDS)


@proves("J10")
@pytest.mark.deep
def test_database_is_adopted_and_handed_back_in_place(lab: PacemakerLab) -> None:
    holder, configuration = lab.holder(), lab.configuration()
    with undisturbed(lab, holder):
        assert SECRET not in adopt(lab.cluster, other(holder), "pacemaker")
        assert_manager(lab, "Adopted", holder)
        assert SECRET not in lab.cluster.hasys("config", "get", "groups", "-o", "json")
        adopt(lab.cluster, holder, "pacemaker", "--undo")
        assert_manager(lab, "Reverted", holder)
    assert lab.configuration() == configuration


@pytest.mark.long
@pytest.mark.timeout(7200)
def test_client_misses_nothing_in_repeated_adoptions(lab: PacemakerLab, writer: Writer) -> None:
    holder, configuration, missed = lab.holder(), lab.configuration(), []
    gaps = dict[str, list[float]](handover=[], idle=[])
    for number in range(ROUNDS):
        began = time.monotonic()
        with undisturbed(lab, holder):
            for options, phase in (((), "Adopted"), (("--undo",), "Reverted")):
                adopt(lab.cluster, BOTH[number % 2], "pacemaker", *options)
                assert_manager(lab, phase, holder)
        assert lab.configuration() == configuration
        ended = time.monotonic()
        pause(ended - began)  # A gap that also occurs without a handover comes from the load of the machine.
        missed.append(lab.probe.outage(began, ended).felt)
        print(f"\nround {number + 1} took {ended - began:.0f} s; longest gaps in ms", end="")
        for name, start in (("handover", began), ("idle", ended)):
            pings, commits = (client.outage(start, start + ended - began).longest for client in (lab.probe, writer))
            gaps[name].append(commits)
            print(f"; {name}: pings {pings * 1000:.0f}, commits {commits * 1000:.0f}", end="")
        print(f"; load {os.getloadavg()[0]:.1f}", flush=True)
    for name, times in gaps.items():
        print(f"commits, {name}: median {statistics.median(times) * 1000:.0f} ms, longest {max(times) * 1000:.0f} ms")
    assert max(missed) <= MAX_MISSED_SECONDS
    assert not writer.lost()


@pytest.mark.long
@pytest.mark.parametrize("phase", range(3))
@pytest.mark.parametrize("victim", ["command", "holder", "standby"])
def test_killed_handover_ends_with_one_manager(lab: PacemakerLab, victim: str, phase: int) -> None:
    cluster, holder, configuration = lab.cluster, lab.holder(), lab.configuration()

    def kill_agent() -> None:
        if victim != "command":
            cluster.machine(holder if victim == "holder" else other(holder)).kill("agent")

    with undisturbed(lab, holder):
        for options in ((), ("--undo",)):
            interrupt(cluster, "n1", "pacemaker", phase, kill_agent, *options)
            final = wait_final_phase(cluster)
            print(f"\n{victim} killed in phase {phase} {' '.join(options)}: {final}")
            assert_manager(lab, final, holder)
            cluster.wait_ready()
            repeat_command(lab, *options)
        assert_manager(lab, "Reverted", holder)
    assert lab.configuration() == configuration


@pytest.mark.long
def test_failover_fences_what_pacemaker_started_and_pacemaker_fails_over_again(
    lab: PacemakerLab, writer: Writer
) -> None:
    cluster = lab.cluster
    lab.crm("--wait", "resource", "restart", GROUP)  # An earlier test may have left processes that hasys started.
    first = lab.wait_running()
    adopt(cluster, first, "pacemaker")
    cluster.wait_redundant(GROUP, TIMEOUT_SECONDS)
    cluster.machine(first).drop()
    cluster.wait_running(GROUP, other(first), TIMEOUT_SECONDS)
    assert (lab.service_pids(first), lab.disk.users()) == ([], (other(first),))
    cluster.settle(GROUP, timeout=TIMEOUT_SECONDS)

    with undisturbed(lab, other(first)):
        adopt(cluster, first, "pacemaker", "--undo")
        assert_manager(lab, "Reverted", other(first))
    settings = cluster.machine(other(first)).run("systemctl", "show", "--property=Restart,DropInPaths", WEB_UNIT)
    assert ("Restart=no" in settings, "hasys" in settings) == (True, False)

    lab.crm("--wait", "resource", "move", GROUP, first)  # Pacemaker can stop what hasys has started.
    lab.wait_running(first)
    lab.crm("resource", "clear", GROUP)
    lab.lab.power_off(first)
    until(lambda: lab.holder() == other(first), TIMEOUT_SECONDS, "Pacemaker to fail over")
    writer.wait_answer(TIMEOUT_SECONDS)
    lab.lab.power_on(first)
    lab.wait_online()
    assert not writer.lost()


@pytest.mark.long
def test_pacemaker_stays_off_after_reboots_and_can_still_take_the_service_back(lab: PacemakerLab) -> None:
    cluster, configuration = lab.cluster, lab.configuration()
    adopt(cluster, "n1", "pacemaker")
    for _ in BOTH:
        holder = cluster.wait_redundant(GROUP, TIMEOUT_SECONDS)
        lab.lab.power_off(holder)
        cluster.wait_running(GROUP, other(holder), TIMEOUT_SECONDS)
        lab.lab.power_on(holder)
        cluster.wait_ready(TIMEOUT_SECONDS)
        cluster.machine(holder).run("systemctl", "start", "pacemaker")  # A package upgrade does this.
        assert lab.running_on() == []
    holder = cluster.wait_redundant(GROUP, TIMEOUT_SECONDS)
    with undisturbed(lab, holder):
        adopt(cluster, "n1", "pacemaker", "--undo")
        assert_manager(lab, "Reverted", holder)
    assert lab.configuration() == configuration


@pytest.mark.long
@pytest.mark.parametrize("phase", range(3))
@pytest.mark.parametrize("direction", ["adoption", "reversal"])
def test_power_loss_of_the_holder_in_a_handover_ends_with_one_manager(
    lab: PacemakerLab, direction: str, phase: int
) -> None:
    cluster, holder = lab.cluster, lab.holder()
    options = ("--undo",) if direction == "reversal" else ()
    if options:
        adopt(cluster, holder, "pacemaker")
        cluster.wait_redundant(GROUP, TIMEOUT_SECONDS)
    interrupt(cluster, other(holder), "pacemaker", phase, lambda: lab.lab.power_off(holder), *options)
    since = time.monotonic()
    final = wait_final_phase(cluster)
    lab.probe.wait_answer(TIMEOUT_SECONDS)
    print(
        f"\npower loss in phase {phase} of the {direction}: {final}, down for {lab.probe.outage(since).longest:.0f} s"
    )
    lab.lab.power_on(holder)
    cluster.wait_ready(TIMEOUT_SECONDS)
    until(lambda: lab.running_on() == ([] if final == "Adopted" else BOTH), TIMEOUT_SECONDS, "the node to catch up")
    assert_manager(lab, final, other(holder))
    repeat_command(lab, "--undo")
    lab.wait_online()


@pytest.mark.long
def test_reversal_is_abandoned_if_a_constraint_would_move_the_service(lab: PacemakerLab) -> None:
    cluster, preferred = lab.cluster, lab.holder()
    lab.configure(f"location prefer {GROUP} inf: {preferred}\n")
    lab.wait_running()
    adopt(cluster, "n1", "pacemaker")
    switch_over(lab, other(preferred))
    with undisturbed(lab, other(preferred)):
        result = run_adopt(cluster, "n1", "pacemaker", "--undo", "--yes")
        assert has_message(result.stderr, "pacemaker_adoption.would_move", node=preferred), result.stderr
        assert_manager(lab, "Adopted", other(preferred))
    switch_over(lab, preferred)
    with undisturbed(lab, preferred):
        adopt(cluster, "n1", "pacemaker", "--undo")
        assert_manager(lab, "Reverted", preferred)
    lab.crm("configure", "delete", "prefer")


@pytest.mark.long
def test_rule_on_a_transient_attribute_does_not_stop_the_service_after_the_reversal(lab: PacemakerLab) -> None:
    cluster, holder = lab.cluster, lab.holder()
    lab.configure(
        f"primitive ping ocf:pacemaker:ping params host_list={lab.lab.client.address()} dampen=1s attempts=1 "
        "op monitor interval=5s timeout=60s\nclone ping-clone ping\n"
    )
    until(lambda: len(lab.status().findall(".//attribute[@name='pingd']")) == 2, TIMEOUT_SECONDS, "the attribute")
    lab.configure(f"location connected {GROUP} rule -inf: not_defined pingd or pingd lte 0\n")
    lab.wait_running()
    with undisturbed(lab, holder):
        adopt(cluster, "n1", "pacemaker")
        for machine in lab.machines:  # After a reboot, the probe finds the agent stopped and sets no attribute.
            machine.run("sh", "-c", "rm /run/ping-* /run/resource-agents/ping-* || true")
        adopt(cluster, "n1", "pacemaker", "--undo")
        assert_manager(lab, "Reverted", holder)
    lab.crm("configure", "delete", "connected", "ping-clone", "ping")


@pytest.mark.long
def test_nothing_changes_while_there_is_an_obstacle(lab: PacemakerLab) -> None:
    cluster, holder = lab.cluster, lab.holder()
    standby = cluster.machine(other(holder))

    def assert_refused(code: str) -> None:
        configuration = lab.configuration()
        result = run_adopt(cluster, holder, "pacemaker", "--yes")
        assert (result.returncode, has_message(result.stderr, code)) == (1, True), result.stdout + result.stderr
        assert (lab.configuration(), phases(cluster)) == (configuration, set())

    with undisturbed(lab, holder):
        lab.crm("configure", "property", "maintenance-mode=true")
        assert_refused("pacemaker_adoption.in_maintenance")
        lab.crm("configure", "property", "maintenance-mode=false")
        standby.run("systemd-run", "--unit=report", "--property=Requires=corosync.service", "sleep", "600")
        assert_refused("pacemaker_adoption.dependent_unit")
        standby.run("systemctl", "stop", "report", "pacemaker", timeout=TIMEOUT_SECONDS)
        assert_refused("pacemaker_adoption.offline_node")
        standby.run("systemctl", "start", "pacemaker")
        lab.wait_online()
        lab.wait_running()

        configuration = lab.configuration()
        adopt(cluster, holder, "pacemaker")
        adopt(cluster, holder, "pacemaker", "--undo")
        assert lab.configuration() == configuration  # It still has maintenance-mode=false.


@pytest.mark.long
def test_three_nodes_that_would_fence_themselves_without_quorum() -> None:
    with pacemaker_lab(("n1", "n2", "n3")) as lab:
        lab.configure("property no-quorum-policy=suicide\n")
        holder = lab.wait_running()
        with undisturbed(lab, holder):
            for options, phase in (((), "Adopted"), (("--undo",), "Reverted")):
                adopt(lab.cluster, "n3", "pacemaker", *options)
                assert_manager(lab, phase, holder)
        assert not lab.was_fencing_requested()
