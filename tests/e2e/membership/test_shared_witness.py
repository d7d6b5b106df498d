"""Test one machine as the witness of several clusters, with real nodes."""

import json
import time
from collections.abc import Mapping

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, hasys_command
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, run, until
from hasys.node.shared_witness.registry import DIRECTORY_VARIABLE
from hasys.node.shared_witness.service import UNIT
from tests.e2e.install.bare_machine import CommandResult
from tests.e2e.manual.reader import Reader
from tests.support.lab import booted
from tests.support.lab.environment import GROUP, MAX_OUTAGE_SECONDS, VIP, lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.joining import JOIN_COMMAND_PATTERN, hasys
from tests.support.messages import english, has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


def test_address_fails_over_with_the_vote_of_a_shared_witness() -> None:
    with lab_or_skip() as lab:
        cluster, links = Cluster(lab), lab.record.data / "witness.d"
        other = ["--node=n1=10.77.0.11", "--node=n2=10.77.0.12", "--witness=w=10.77.0.3"]
        run(*hasys_command(), "init", "--cluster=other", *other, f"--save-to={lab.record.data / 'other'}")
        links.mkdir()
        (links / "demo").symlink_to(cluster.folder / "w" / "node.yaml")
        (links / "other").symlink_to(lab.record.data / "other" / "w" / "node.yaml")
        (links / "broken").symlink_to(links / "missing.yaml")
        for host, name in enumerate(cluster.nodes, start=1):
            lab.machine(name, host, (*hasys_command(), "node", "run", "--config", str(cluster.folder / name)))
        lab.machine("w", 3, ("env", f"{DIRECTORY_VARIABLE}={links}", *hasys_command(), "witness", "serve"))
        cluster.wait_ready()
        cluster.apply(group_manifest(GROUP) + address_manifest(f"{VIP}/24"))
        active = cluster.wait_settled(GROUP)
        probe, watch = lab.probe(VIP), lab.watch([VIP], cluster.nodes)
        probe.wait_answer(10)

        fault_time = time.monotonic()
        lab.power_off(active)
        probe.wait_answer(30, since=time.monotonic())

        cluster.wait_running(GROUP, next(name for name in cluster.nodes if name != active))
        outage = probe.outage(fault_time)
        assert outage.felt <= MAX_OUTAGE_SECONDS
        watch.assert_never_two()


def states(witness: Machine) -> dict[str, str]:
    return {c["name"]: c["state"] for c in json.loads(hasys(witness, "witness", "list", "-o", "json"))["clusters"]}


def units(machine: Machine) -> list[str]:
    return [name for name in machine.run("ls", "/etc/systemd/system").split() if name.endswith(".service")]


def create_cluster(name: str, first: Machine, second: Machine, witness: Machine) -> list[str]:
    """Create a cluster with the default ports, and return the arguments with which the witness joins."""
    members = [f"--node=n1={first.address()}", f"--node=n2={second.address()}", f"--witness=w={witness.address()}"]
    output = hasys(first, "init", "--cluster", name, "--profile=wan", *members)
    assert not has_message(output, "init.member_port_open")
    commands = dict(JOIN_COMMAND_PATTERN.findall(output))
    reason = english("join.voter_not_running", member="w")
    assert has_message(hasys(second, *commands["n2"].split()), "join.cluster_not_ready", reason=reason)
    return commands["w"].split()


@pytest.mark.deep
def test_witness_is_shared_by_joining_and_is_upgraded_and_removed_with_its_clusters() -> None:
    with lab_or_skip() as lab:
        n1, n2, w, m1, m2 = (booted.bare(lab, name, i) for i, name in enumerate(("n1", "n2", "w", "m1", "m2"), start=1))
        hasys(w, *create_cluster("shop", n1, n2, w))
        assert units(w) == ["hasys-shop-w-store.service", "hasys-shop-w.service"]
        hasys(n1, "apply", "-f", "-", "--wait", feed=group_manifest(GROUP) + address_manifest(f"{VIP}/24"))
        probe = lab.probe(VIP, period=0.05)
        probe.wait_answer(10)
        start = time.monotonic()

        # The second cluster has the same name, and joins while the first cannot spare its witness.
        join = create_cluster("shop", m1, m2, w)
        with pytest.raises(LabError, match=pattern("join.witness_name_taken", path="/etc/hasys/shop")):
            hasys(w, *join)
        n2.run("systemctl", "stop", "hasys-shop-n2-store")
        until(lambda: "Unreachable" in hasys(n1, "node", "list"), 60, "n2 to be missed")
        with pytest.raises(LabError, match=pattern("shared_witness.conversion_unsafe", names="shop")):
            hasys(w, *join, "--base-dir", "/etc/hasys/shop-2")
        n2.run("systemctl", "start", "hasys-shop-n2-store")
        until(lambda: "Unreachable" not in hasys(n1, "node", "list"), 60, "n2 to be back")
        assert has_message(hasys(w, *join, "--base-dir", "/etc/hasys/shop-2"), "shared_witness.added", name="shop-2")
        assert units(w) == [UNIT]
        until(lambda: states(w) == {"shop": "Ready", "shop-2": "Ready"}, 60, "both clusters to be ready")
        assert not w.run("find", "/etc/hasys/", "-name", "journal.*")

        assert "serving as w" in hasys(m1, "node", "logs", "w")
        with pytest.raises(LabError, match=pattern("job.shared_witness")):
            hasys(m1, "cluster", "patch", "--yes", "--", "true")
        doctor = w.run("sh", "-c", '"$@" doctor || true', "sh", *hasys_command(), timeout=120)
        assert has_message(doctor, "doctor.shared_witness_summary", ready=2, count=2)
        assert has_message(hasys(w, "node", "upgrade"), "renew.up_to_date")
        assert has_message(hasys(w, "renew"), "shared_witness.restarted")
        until(lambda: states(w) == {"shop": "Ready", "shop-2": "Ready"}, 60, "both clusters to be ready again")

        with pytest.raises(LabError, match=pattern("leave.no_admin_certificate", node="w")):
            hasys(w, "witness", "remove", "shop-2", "--yes")
        hasys(m1, "node", "remove", "w")
        hasys(w, "witness", "remove", "shop-2", "--yes")
        assert states(w) == {"shop": "Ready"}
        assert w.run("ls", "/etc/hasys").split() == ["shop", "witness.d"]

        hasys(w, "node", "uninstall", "--yes")
        assert (units(w), w.run("ls", "/etc/hasys").split()) == ([], ["shop"])
        hasys(w, "witness", "add", "--config", "/etc/hasys/shop/w")
        until(lambda: states(w) == {"shop": "Ready"}, 60, "shop to be served again")
        hasys(w, "renew", "--remove")
        assert (units(w), w.processes("serve")) == ([], [])
        outage = probe.outage(start)
        assert outage.felt < 1.0


class BareShells:
    """Runs the commands of a page on lab machines."""

    def __init__(self, machines: Mapping[str, Machine]) -> None:
        self._machines = machines

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        return CommandResult(0, hasys(self._machines[machine], *command.split()[1:]))

    def write(self, machine: str, path: str, content: str) -> None:
        raise AssertionError("the page creates no file")


@pytest.mark.deep
@pytest.mark.page("advanced/shared-witness.md")
def test_guide() -> None:
    hosts = {"n1": 11, "n2": 12, "w": 13, "m1": 21, "m2": 22}
    with lab_or_skip() as lab:
        machines = {name: booted.bare(lab, name, host) for name, host in hosts.items()}
        page = Reader(BareShells(machines), "advanced/shared-witness.md")
        page.values = {f"192.0.2.{host}": machines[name].address() for name, host in hosts.items()}
        page.run_until("hasys witness list")
        until(lambda: set(states(machines["w"]).values()) == {"Ready"}, 60, "both clusters to be ready")
        page.run_rest()
        page.assert_finished()
        until(lambda: states(machines["w"]) == {"shop": "Ready"}, 60, "shop to be ready after the restart")


@pytest.mark.deep
def test_running_two_node_cluster_gains_a_shared_witness_and_fails_over() -> None:
    with lab_or_skip() as lab:
        n1, n2, w = (booted.bare(lab, name, host) for host, name in enumerate(("n1", "n2", "w"), start=1))
        other = ["--node=n1=10.77.0.11", "--node=n2=10.77.0.12", f"--witness=w={w.address()}"]
        hasys(w, "init", "--cluster=other", *other, "--save-to=/etc/hasys/other")
        hasys(w, "witness", "add", "--config=/etc/hasys/other/w")
        nodes = [f"--node=n1={n1.address()}", f"--node=n2={n2.address()}"]
        [(_, join)] = JOIN_COMMAND_PATTERN.findall(hasys(n1, "init", "--cluster=shop", "--policy=safe", *nodes))
        hasys(n2, *join.split())
        hasys(n1, "apply", "-f", "-", "--wait", feed=group_manifest(GROUP) + address_manifest(f"{VIP}/24"))
        probe, watch = lab.probe(VIP), lab.watch([VIP], ["n1", "n2"])

        added = hasys(n1, "node", "add", "w", "--role=Witness", f"--address={w.address()}")
        [(_, join)] = JOIN_COMMAND_PATTERN.findall(added)
        assert has_message(hasys(w, *join.split()), "shared_witness.added", name="shop")

        def has_finished_change() -> bool:
            status = json.loads(hasys(n1, "status", "-o", "json"))
            cluster = status["cluster"]
            is_changing = cluster.get("policy") or cluster.get("policyChange")
            return cluster["voters"] == 3 and not is_changing and status["groups"][0]["redundant"]

        until(has_finished_change, 120, "the majority to decide")
        assert states(w) == {"other": "Joining", "shop": "Ready"}
        [active] = watch.holders(VIP)
        lab.power_off(active)
        probe.wait_answer(30, since=time.monotonic())
        watch.assert_never_two()
