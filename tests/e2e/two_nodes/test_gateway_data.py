"""Test a replicated directory and PostgreSQL under the policy ``gateway``, while a client writes to each.

Every test compares the requests that the clients saw acknowledged with the data on the nodes.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from email.message import EmailMessage
from functools import partial
from pathlib import Path

import pytest
from aiosmtpd.controller import Controller

from hasys.lab.feed import Status
from hasys.lab.shell import in_netns, run, until
from tests.support.lab.environment import lab_or_skip, pause
from tests.support.lab.gateway_services import (
    WAIT_SECONDS,
    DatabaseService,
    DirectoryService,
    GatewayServices,
    Service,
)
from tests.support.lab.manager import Manager
from tests.support.lab.router import ROUTER, set_sysctl
from tests.support.manager.notifications.mailbox import Mailbox
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

TAKEOVER_SECONDS = 6.0
"""The time after which a takeover would have happened: more than twice the five TTLs of 0.5 s."""
ALERTS = ("SplitBrain", "WritesDiverged", "WritesOutOfService")
MAX_ELECTIONS = 20
SENDER = "hasys@example.com"
ACL = "ip saddr 10.77.0.1 ip daddr 10.77.0.2 drop; ip saddr 10.77.0.2 ip daddr 10.77.0.1 drop;"


def count_events(pair: GatewayServices, service: Service, *reasons: str) -> int:
    options = [word for reason in reasons for word in ("--reason", reason)]
    output = pair.cluster.hasys("events", service.group, *options, "--limit", "1000")
    return sum(any(reason in line.split() for reason in reasons) for line in output.splitlines())


@contextmanager
def without_divergence(pair: GatewayServices) -> Iterator[tuple[str, str]]:
    """Yield the Active and the Standby. Afterwards, assert that no write is missing or in a quarantine."""

    def observe() -> object:
        return [(count_events(pair, s, *ALERTS), [s.quarantine_entries(n) for n in nodes]) for s in pair.services]

    nodes = pair.settle()
    before = observe()
    for service in pair.services:
        service.forget_requests()
    yield nodes
    active, _ = pair.settle()
    for service in pair.services:
        missing = service.missing(active)
        assert not missing, describe_missing(pair, service, active, missing)
    assert observe() == before


def describe_missing(pair: GatewayServices, service: Service, node: str, missing: set[int]) -> str:
    """Describe missing requests in enough detail to tell a loss from a group that has just left the node."""
    return (
        f"{node} lacks {len(missing)} requests to {service.group}, from {min(missing)} to {max(missing)}; "
        f"its last is {max(service.stored(node))}\n{pair.cluster.hasys('events', '--limit', '60')}"
        f"{pair.cluster.diagnostics()}"
    )


def assert_no_answers(pair: GatewayServices) -> None:
    since = time.monotonic()
    pause(TAKEOVER_SECONDS)
    assert not any(request.received for service in pair.services for request in service.client.questions(since))


def test_directory_is_taken_over_with_every_acknowledged_write() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService])
        with without_divergence(pair) as (active, _):
            lab.power_off(active)
            pair.wait_for_answers()


@pytest.mark.deep
def test_former_active_waits_for_the_slow_report_of_a_peer_that_wrote_alone() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService])
        with without_divergence(pair) as (active, standby):
            pair.cluster.machine(active).drop()
            pair.wait_for_answers()
            lab.power_off(standby)
            lab.heal()
            assert_no_answers(pair)
            lab.power_on(standby)
            machine = pair.cluster.machine(standby)
            until(lambda: machine.processes("hasys.directories"), WAIT_SECONDS, "the directory worker to start")
            worker = machine.freeze("hasys.directories")
            assert_no_answers(pair)
            machine.thaw(worker)


@pytest.fixture(scope="module")
def pair() -> Iterator[GatewayServices]:
    with lab_or_skip() as lab:
        yield GatewayServices(lab, [DirectoryService, DatabaseService])


@pytest.mark.deep
@pytest.mark.parametrize("fault", ["power loss", "unplugged cables"])
def test_lost_active_returns_without_a_quarantine(pair: GatewayServices, fault: str) -> None:
    with without_divergence(pair) as (active, standby):
        if fault == "power loss":
            pair.lab.power_off(active)
        else:
            pair.cluster.machine(active).cable(plugged=False)
        pair.wait_for_answers()
        pair.lab.power_off(standby)
        pair.lab.power_on(standby)
        pair.wait_for_answers()


@pytest.mark.deep
def test_active_continues_without_a_restart_when_the_standby_dies(pair: GatewayServices) -> None:
    with without_divergence(pair) as (active, standby):
        machine = pair.cluster.machine(active)
        pids = machine.processes("/srv/journal"), machine.run("sh", "-c", "head -1 /var/lib/postgresql/*/main/*.pid")
        pair.lab.power_off(standby)
        pair.wait_for_answers()
        assert pids == (
            machine.processes("/srv/journal"),
            machine.run("sh", "-c", "head -1 /var/lib/postgresql/*/main/*.pid"),
        )


@pytest.mark.deep
def test_isolated_former_active_waits_when_the_new_owner_is_dead(pair: GatewayServices) -> None:
    with without_divergence(pair) as (active, standby):
        pair.cluster.machine(active).drop()
        pair.wait_for_answers()
        pair.lab.power_off(standby)
        pair.lab.heal()
        assert_no_answers(pair)


@pytest.mark.deep
def test_writes_continue_when_the_router_and_then_the_standby_die(pair: GatewayServices) -> None:
    with without_divergence(pair) as (active, standby):
        pair.router.power_off()
        until(lambda: len(pair.gateway_status(active)["sole_owner"]) == 2, WAIT_SECONDS, "the Standby to be disarmed")
        pair.lab.power_off(standby)
        pair.wait_for_answers()


@pytest.mark.deep
@pytest.mark.parametrize("has_quorum", [True, False])
def test_standby_that_missed_writes_does_not_take_over(pair: GatewayServices, has_quorum: bool) -> None:
    with without_divergence(pair) as (active, standby):
        if has_quorum:
            pair.block_ports(active, DirectoryService.replication_port, DatabaseService.replication_port)
        else:
            pair.lab.partition([active], [standby])  # Only the heartbeats pass, through the router.
        pair.wait_for_answers()
        pair.lab.power_off(active)
        assert_no_answers(pair)


@pytest.mark.deep
def test_only_the_group_with_a_current_replica_is_taken_over(pair: GatewayServices) -> None:
    directory, database = pair.services
    with without_divergence(pair) as (active, standby):
        pair.cluster.hasys("switchover", database.group, "--to", standby, timeout=WAIT_SECONDS)
        until(lambda: pair.gateway_status(active)["armed"] == [database.group], WAIT_SECONDS, f"{active} to be armed")
        pair.block_ports(active, DirectoryService.replication_port)
        pair.wait_for_answers()
        pair.lab.power_off(active)
        since = time.monotonic()
        pause(TAKEOVER_SECONDS)
        database.client.wait_answer(WAIT_SECONDS)
        assert not any(request.received for request in directory.client.questions(since))


@pytest.mark.deep
def test_forced_failover_acknowledges_writes(pair: GatewayServices) -> None:
    active, standby = pair.settle()
    pair.router.power_off()
    pair.lab.power_off(active)
    until(
        lambda: "no quorum" in pair.cluster.on_node(standby, "status", "-o", "wide").stdout,
        WAIT_SECONDS,
        "the loss of quorum",
    )
    for service in pair.services:
        result = pair.cluster.on_node(standby, "failover", service.group, "--force", "--to", standby, "--yes")
        assert result.returncode == 0, result.stderr
    pair.wait_for_answers()
    assert pair.settle() == (standby, active)
    assert not any(service.missing(standby) for service in pair.services)


# ---------------------------------------------------------------- Violations of the assumption
def add_acl(pair: GatewayServices) -> None:
    """Cut the direct paths, and filter the traffic between the nodes in the router."""
    pair.lab.partition(["n1"], ["n2"])
    pair.router.filter(ACL)


def split_router(pair: GatewayServices) -> None:
    """Give n2 a router of its own that has the same addresses, as when a stack of two switches splits."""
    lab, first = pair.lab, pair.router.machine
    twin = lab.machines.get("twin") or lab.machine("twin", 253)
    lab.partition(["twin"], ["n1", "n2", "router"])
    twin.run("ip", "link", "set", "eth0", "address", first.mac())
    twin.run("ip", "address", "replace", f"{ROUTER}/24", "dev", "eth0")
    set_sysctl(twin, "ipv4/ip_forward", 1)
    for port in (first.ports[0], twin.ports[0]):  # The switch then sends the frames for this address to both.
        run("ip", "-n", lab.switch.netns, "link", "set", port, "type", "bridge_slave", "learning", "off", "fdb_flush")
    lab.heal()
    lab.partition(["n1", "router"], ["n2", "twin"])


def elect(pair: GatewayServices, node: str) -> None:
    """Restart the leader's store until ``node`` leads. With two voters, either can win each election."""
    for _ in range(MAX_ELECTIONS):
        cluster = pair.cluster.status()["cluster"]
        if cluster["leader"] == node:
            return
        pair.cluster.machine(cluster["leader"]).kill("store")
        pair.cluster.wait(partial(_has_new_leader, cluster["term"]), WAIT_SECONDS, "an election")
        pair.settle()
    pytest.fail(f"{node} never became the leader")


def _has_new_leader(term: str, status: Status) -> bool:
    return bool(status["cluster"]["leader"]) and status["cluster"]["term"] != term


def write_to(pair: GatewayServices, node: str) -> list[set[int]]:
    """Send the clients to one of two nodes that serve, and return some requests that it acknowledged for each."""
    mac = pair.cluster.machine(node).mac()
    for service in pair.services:
        pair.lab.client.run("ip", "neigh", "replace", service.address, "lladdr", mac, "dev", "eth0", "nud", "permanent")
    pause(1)  # Requests that were sent to the other node are answered or time out.
    since = time.monotonic()
    pair.wait_for_answers()
    return [service.acknowledged(since) for service in pair.services]


@pytest.fixture(scope="module")
def mails(pair: GatewayServices) -> Iterator[list[EmailMessage]]:
    """Start a manager on the client with a Korean contact, and yield the mails that the contact receives."""
    pair.settle()
    mailbox = Mailbox()
    server = Controller(mailbox, hostname="127.0.0.1", port=2525, server_hostname="client", ready_timeout=WAIT_SECONDS)
    in_netns(pair.lab.client.netns, server.start)
    mail = {"server": "127.0.0.1", "port": 2525, "security": "none", "sender": SENDER, "recipients": [SENDER]}
    Manager(pair.cluster).call("Notifications/PutContact", name="mail", language="ko", mail=mail)
    yield mailbox.mails
    server.stop()


@pytest.mark.deep
@pytest.mark.usefixtures("two_may_run")
@pytest.mark.parametrize(
    ("violate", "active", "leader", "rebooted"),
    [
        (add_acl, "n1", "n1", ""),
        (add_acl, "n2", "n1", ""),
        (add_acl, "n1", "n2", "n1"),
        (add_acl, "n2", "n2", "n1"),
        (split_router, "n1", "n2", ""),
    ],
)
def test_split_brain_is_quarantined_and_reported(
    pair: GatewayServices,
    mails: list[EmailMessage],
    violate: Callable[[GatewayServices], None],
    active: str,
    leader: str,
    rebooted: str,
) -> None:
    cluster, lab = pair.cluster, pair.lab
    pair.settle()
    elect(pair, leader)
    pair.move_to(active)
    (standby,) = set(cluster.nodes) - {active}
    for service in pair.services:
        service.forget_requests()
    mails.clear()
    before = [count_events(pair, service, "WritesDiverged") for service in pair.services]
    violate(pair)
    try:
        written = {node: write_to(pair, node) for node in (standby, active)}
    finally:
        lab.client.run("ip", "neigh", "flush", "dev", "eth0", "nud", "permanent")
    loser = rebooted or standby
    if rebooted:
        lab.power_off(rebooted)
    if "twin" in lab.machines:
        lab.machines["twin"].cable(plugged=False)
    winner, _ = pair.settle()

    assert winner != loser
    for index, service in enumerate(pair.services):
        missing = service.missing(winner)
        assert written[loser][index] <= missing <= service.quarantined(loser)
        assert not written[winner][index] & missing
        assert not written[loser][index] & service.stored(loser), "the replica has the data of the winner alone"
        assert count_events(pair, service, "WritesDiverged") > before[index]
    cluster.hasys("data", "verify", "data", timeout=WAIT_SECONDS)  # Fails on a difference.
    for phrase in ["주 사본과 갈라졌습니다", *([] if rebooted else ["두 노드에서 동시에 실행되었습니다"])]:
        wait_for_mail(mails, phrase)

    wait_for_mail(mails, "서비스에서 빠져 있습니다")
    for service in pair.services:
        group = cluster.group(service.group)
        assert (group["redundant"], {writes["node"] for writes in group["divergedWrites"]}) == (False, {loser})
        cluster.hasys("data", "quarantine", "resolve", service.group, "--keep", "current", "--yes")
        assert "divergedWrites" not in cluster.group(service.group)
    wait_for_mail(mails, "격리된 채로 남습니다")


@pytest.mark.deep
@pytest.mark.usefixtures("two_may_run")
def test_choice_between_two_sides_outlasts_reboots_and_a_failover() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService, DatabaseService], profile="wan")
        cluster, (files, database) = pair.cluster, pair.services
        winner, loser = pair.settle()
        began = time.time()
        add_acl(pair)
        try:
            written = {node: write_to(pair, node) for node in (loser, winner)}
        finally:
            lab.client.run("ip", "neigh", "flush", "dev", "eth0", "nud", "permanent")
        assert pair.settle() == (winner, loser)
        diverged = [cluster.group(service.group)["divergedWrites"] for service in pair.services]
        for (writes,) in diverged:
            assert began - 1 <= datetime.fromisoformat(writes["since"]).timestamp() <= time.time()
        assert diverged[1][0]["commits"] >= len(written[loser][1])
        assert cluster.on_node(winner, "check").returncode == 2

        for node in (loser, winner):  # The second power loss makes the groups fail over to the loser.
            lab.power_off(node)
            pause(1)  # Answers may still be on their way to the client.
            pair.wait_for_answers()
            (survivor,) = set(cluster.nodes) - {node}
            assert has_message(cluster.on_node(survivor, "status").stdout, "headline.diverged", group=files.group)
            pair.settle()
        assert [cluster.group(service.group)["divergedWrites"] for service in pair.services] == diverged

        for index, service in enumerate(pair.services):
            command = ("data", "quarantine", "resolve", service.group, "--keep", "quarantined", "--yes")
            cluster.hasys(*command, timeout=2 * WAIT_SECONDS)
            assert written[loser][index] <= service.stored(loser)
        pair.settle()
        assert written[winner][1] <= database.quarantined(loser)
        for service in pair.services:
            assert cluster.group(service.group)["redundant"]
            assert count_events(pair, service, "WritesOutOfService", "DivergenceResolved") == 2


def wait_for_mail(mails: list[EmailMessage], phrase: str) -> None:
    until(lambda: any(phrase in mail.get_content() for mail in mails), WAIT_SECONDS, f"a mail with {phrase!r}")


@pytest.mark.deep
@pytest.mark.usefixtures("two_may_run")
def test_node_restored_from_a_snapshot_loses_no_write_of_its_peer(tmp_path: Path) -> None:
    """The snapshot has a sole-owner record, so the restored node serves old data while it is separated."""
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DatabaseService])
        (service,) = pair.services
        assert pair.settle() == ("n1", "n2")
        disks = {tmp_path / "disk": lab.machines["n1"].disk, tmp_path / "hasys": pair.cluster.folder / "n1"}
        lab.power_off("n2")
        pair.wait_for_answers()
        lab.power_off("n1")
        for snapshot, disk in disks.items():
            run("cp", "-a", str(disk), str(snapshot))
        assert pair.settle() == ("n1", "n2")
        lab.power_off("n1")
        pair.wait_for_answers()
        for snapshot, disk in disks.items():
            run("find", str(disk), "-mindepth", "1", "-delete")
            run("cp", "-a", f"{snapshot}/.", str(disk))
        add_acl(pair)
        lab.power_on("n1")
        try:
            write_to(pair, "n1")
        finally:
            lab.client.run("ip", "neigh", "flush", "dev", "eth0", "nud", "permanent")
        winner, loser = pair.settle()
        assert set() < service.missing(winner) <= service.quarantined(loser)
        assert count_events(pair, service, "SplitBrain")
        assert count_events(pair, service, "WritesDiverged")


@pytest.mark.deep
def test_group_fails_over_as_soon_as_the_status_calls_it_redundant() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService])
        (service,) = pair.services
        active, standby = pair.settle()
        for _ in range(4):
            assert pair.cluster.wait_redundant(service.group, WAIT_SECONDS) == active
            lab.power_off(active)
            pause(1)  # Answers may still be on their way to the client.
            pair.wait_for_answers()
            assert not service.missing(standby)
            lab.power_on(active)
            pair.cluster.wait_ready(WAIT_SECONDS)
            active, standby = standby, active
