"""Test two nodes behind a Linux router under the policy ``gateway``, on real kernels.

The tests cover the table of failures in docs/reference/two-node-policies.md.
The router is also the default gateway of both nodes.
"""

import json
import signal
import sys
import time
from collections.abc import Callable, Iterator, Set
from contextlib import contextmanager

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_of
from hasys.lab.feed import Status
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from hasys.lab.switch import Direction
from tests.proofs import proves
from tests.support.lab.environment import GROUP, VIP, lab_or_skip, pause
from tests.support.lab.farm_service import SERVER_SCRIPT, wait_served_by
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.router import GATEWAY_OPTIONS, LAND_FILTER, ROUTER, Router, set_sysctl
from tests.support.lab.two_nodes import LEASE_EXPIRY_SECONDS, SOLO_START_SECONDS, TwoNodeEnv
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, proves("S1a", "A26")]

TAKEOVER_SECONDS = 6.0
"""The time after which a takeover would have happened: more than twice the five TTLs of 0.5 s."""
NODES = frozenset({"n1", "n2"})
ROUTES = f"""\
route replace default via {ROUTER}
route replace unreachable 0.0.0.0/1
route replace unreachable 128.0.0.0/1
"""
"""The unreachable routes make the web server's DNS lookup fail at once instead of timing out."""

ISOLATIONS: dict[str, Callable[[Machine], None]] = {
    "unplugged": lambda machine: machine.cable(plugged=False),
    "silent": lambda machine: machine.drop(Direction.BOTH),
    "only-sends": lambda machine: machine.drop(Direction.IN),
    "only-receives": lambda machine: machine.drop(Direction.OUT),
}


def wait_failover_possible(cluster: Cluster, *, is_possible: bool) -> None:
    def is_shown(status: Status) -> bool:
        group = group_of(status, GROUP)
        return bool(group["redundant"]) if is_possible else has_message(json.dumps(group), "gateway.no_failover")

    cluster.wait_now(is_shown, 20, f"automatic failover to be {'on' if is_possible else 'off'}")


class GatewayPair(TwoNodeEnv):
    """Two nodes and their router."""

    def __init__(self, lab: Lab, profile: str = "fast") -> None:
        self.router = Router(lab)
        super().__init__(lab, *GATEWAY_OPTIONS, profile=profile)

    @property
    def nodes(self) -> list[Machine]:
        return [self.lab.machines[name] for name in sorted(NODES)]

    def settle(self) -> float:
        self.router.restore()
        for machine in self.nodes:
            if machine.on:
                machine.run("nft", "-f", "-", feed="table inet fault {}\ndelete table inet fault\n")
                machine.run("nft", "-f", "-", feed="table netdev fault {}\ndelete table netdev fault\n")
        began = super().settle()
        for machine in self.nodes:
            machine.run("ip", "-batch", "-", feed=ROUTES)
        self.wait_warning_on(set())
        self.cluster.wait_redundant(GROUP)
        return began

    def wait_warning_on(self, nodes: Set[str]) -> Status:
        """Wait until exactly these nodes report that there is no automatic failover."""

        def is_reported(status: Status) -> bool:
            return {n["name"] for n in status["nodes"] if has_message(n["message"], "gateway.no_failover")} == nodes

        return self.cluster.wait_now(is_reported, 20, f"a warning on {sorted(nodes) or 'no node'}")

    def power_off_router(self) -> None:
        """Cut the router's power, and wait until the group's status says that it would not fail over."""
        self.router.power_off()
        wait_failover_possible(self.cluster, is_possible=False)

    def predicted_successor(self) -> str:
        """Return the node that runs the group after the loss of n1, according to ``hasys doctor what-if``."""
        [forecast] = json.loads(self.cluster.hasys("doctor", "what-if", "n1", "-o", "json"))
        return str(forecast["groups"][0]["target"])

    def add_filter(self, name: str, family: str, hook: str, rule: str) -> None:
        """Add an nftables rule on a node until the next call of :meth:`settle`."""
        chain = f"chain {hook.split()[0]}_ {{ type filter hook {hook} priority 0; {rule}; }}"
        self.lab.machines[name].run("nft", "-f", "-", feed=f"table {family} fault {{\n{chain}\n}}\n")

    @contextmanager
    def undisturbed(self) -> Iterator[None]:
        """Assert that the program on n1 keeps running and answering the client, and that n2 starts nothing."""
        pids, began = self.server_pids("n1"), time.monotonic()
        yield
        self.web.wait_answer(10, since=time.monotonic())
        assert self.server_pids("n1") == pids
        assert self.watch.last_answer(VIP, "n2", began) is None
        assert self.web.outage(began).felt < LEASE_EXPIRY_SECONDS

    def assert_takeover(self) -> None:
        self.wait_holder(["n2"], SOLO_START_SECONDS)
        self.web.wait_answer(10, since=time.monotonic())


@pytest.fixture(scope="module")
def shared_pair() -> Iterator[GatewayPair]:
    with lab_or_skip() as lab:
        yield GatewayPair(lab)


@pytest.fixture
def pair(shared_pair: GatewayPair) -> Iterator[TwoNodeEnv]:
    yield from shared_pair.checked()


@proves("J8", "gateway-1")
def test_lost_active_is_taken_over_and_returns_as_standby(pair: GatewayPair) -> None:
    assert pair.predicted_successor() == "n2"
    assert pair.cluster.group(GROUP)["failoverBound"]
    pair.assert_failover_and_return_as_standby("gateway")


@proves("gateway-2")
@pytest.mark.deep
def test_active_without_standby_needs_no_router_even_after_reboot(pair: GatewayPair) -> None:
    with pair.undisturbed():
        pair.power_off("n2")
        pause(TAKEOVER_SECONDS)
        pair.router.power_off()
        pause(TAKEOVER_SECONDS)
    pair.power_off("n1")
    pair.lab.power_on("n1")
    pair.wait_holder(["n1"], SOLO_START_SECONDS)


@proves("gateway-3")
@pytest.mark.deep
@pytest.mark.parametrize("fault", ISOLATIONS)
def test_isolated_active_stops_and_is_taken_over(pair: GatewayPair, fault: str) -> None:
    ISOLATIONS[fault](pair.nodes[0])
    pair.assert_takeover()
    assert not pair.server_pids("n1")
    pids = pair.server_pids("n2")
    pair.cluster.restore()
    pair.cluster.wait_running(GROUP, active="n2")
    pair.wait_standby("n1")
    assert pair.server_pids("n2") == pids


@proves("gateway-3")
@pytest.mark.deep
def test_replaced_active_waits_although_its_echoes_return_and_its_successor_is_dead(pair: GatewayPair) -> None:
    pair.nodes[0].drop()
    pair.assert_takeover()
    pair.power_off("n2")
    pair.lab.heal()
    pause(SOLO_START_SECONDS)
    assert pair.watch.holders(VIP) == []
    pair.lab.power_on("n2")
    pair.cluster.wait_running(GROUP)


@proves("gateway-2")
@pytest.mark.deep
@pytest.mark.parametrize("fault", ISOLATIONS)
def test_isolated_standby_changes_nothing(pair: GatewayPair, fault: str) -> None:
    with pair.undisturbed():
        ISOLATIONS[fault](pair.nodes[1])
        pause(TAKEOVER_SECONDS)
        pair.cluster.settle(GROUP)


@proves("gateway-4")
@pytest.mark.deep
def test_nodes_that_reach_only_the_router_change_nothing(pair: GatewayPair) -> None:
    """Both nodes would serve here if they merely pinged the router."""
    with pair.undisturbed():
        pair.lab.partition(["n1"], ["n2"])
        pause(2 * TAKEOVER_SECONDS)
        assert has_message(pair.group_status_on("n2")["reason"], "local_override.gateway_peer_alive", node="n2")
    pair.power_off("n1")
    pair.assert_takeover()


@proves("gateway-4")
@pytest.mark.deep
@pytest.mark.parametrize("hooks", ["input", "output", "input output"])
@pytest.mark.parametrize("nodes", ["n1", "n2", "n1 n2"])
def test_host_firewall_changes_nothing(pair: GatewayPair, nodes: str, hooks: str) -> None:
    """The firewall drops every packet except those of the client and the observer."""
    with pair.undisturbed():
        for name in nodes.split():
            for hook in hooks.split():
                address = "ip saddr" if hook == "input" else "ip daddr"
                pair.add_filter(name, "inet", hook, f"{address} != {{ 10.77.0.200, 10.77.0.250, 127.0.0.1 }} drop")
        pause(TAKEOVER_SECONDS)


@pytest.mark.deep
def test_active_without_public_cable_hands_over_through_direct_link(pair: GatewayPair) -> None:
    pair.nodes[0].cable(plugged=False, networks=[0])
    pair.assert_takeover()
    pair.cluster.wait_running(GROUP, active="n2")


@pytest.mark.deep
def test_takeover_works_without_direct_link(pair: GatewayPair) -> None:
    with pair.undisturbed():
        pair.nodes[0].cable(plugged=False, networks=[1])
        pause(TAKEOVER_SECONDS)
    pair.power_off("n1")
    pair.assert_takeover()


@proves("gateway-5")
@pytest.mark.deep
def test_router_reboot_moves_nothing(pair: GatewayPair) -> None:
    with pair.undisturbed():
        pair.power_off_router()
        assert pair.predicted_successor() == ""
        pause(TAKEOVER_SECONDS)
        pair.router.power_on()
        pair.cluster.wait_redundant(GROUP)
        pause(TAKEOVER_SECONDS)
    pair.power_off("n1")
    pair.assert_takeover()


@proves("gateway-5")
@pytest.mark.deep
def test_active_continues_if_standby_dies_while_router_is_down(pair: GatewayPair) -> None:
    with pair.undisturbed():
        pair.power_off_router()
        pair.power_off("n2")
        pause(TAKEOVER_SECONDS)


@proves("gateway-5")
@pytest.mark.deep
def test_replaced_router_is_adopted(pair: GatewayPair) -> None:
    with pair.undisturbed():
        pair.router.set_mac("02:00:00:00:00:99")
        pair.wait_warning_on(NODES)
        pair.wait_warning_on(set())
        pause(LEASE_EXPIRY_SECONDS)
    pair.power_off("n1")
    pair.assert_takeover()


@proves("gateway-6")
@pytest.mark.deep
def test_service_resumes_after_reboot_of_only_switch(pair: GatewayPair) -> None:
    ports = [port for machine in (*pair.nodes, pair.router.machine) for port in machine.ports]
    pair.lab.switch.carrier(ports, up=False)
    pause(TAKEOVER_SECONDS)
    assert not pair.server_pids("n2")
    pair.lab.switch.carrier(ports, up=True)
    pair.web.wait_answer(SOLO_START_SECONDS, since=time.monotonic())
    pair.cluster.wait_redundant(GROUP)


@proves("gateway-7")
@pytest.mark.deep
def test_after_power_loss_of_both_nodes_one_alone_waits_for_operator(pair: GatewayPair) -> None:
    pair.lab.switch.carrier([port for machine in pair.nodes for port in machine.ports], up=False)
    pair.power_off("n1")
    pair.power_off("n2")
    pair.lab.power_on("n1")
    pause(SOLO_START_SECONDS)
    assert pair.watch.holders(VIP) == []
    assert has_message(pair.group_status_on("n1")["reason"], "local_override.gateway_waits", node="n1")
    forced = pair.cluster.on_node("n1", "failover", GROUP, "--force", "--to", "n1", "--yes", "--reason", "n2 is off")
    assert forced.returncode == 0, forced.stderr
    pair.wait_holder(["n1"], SOLO_START_SECONDS)
    pair.lab.power_on("n2")
    pair.cluster.wait_running(GROUP, active="n1")


@proves("gateway-7")
@pytest.mark.deep
def test_simultaneous_boot_runs_group_on_last_active(pair: GatewayPair) -> None:
    pair.assert_last_active_wins_cold_start()


@proves("gateway-8")
@pytest.mark.deep
@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGKILL], ids=["upgrade", "crash"])
def test_restart_of_each_process_interrupts_nothing(lab: Lab, signum: int) -> None:
    """The lease of the ``fast`` profile leaves a new guard no time to spare on a busy machine."""
    pair = GatewayPair(lab, profile="default")
    began = pair.settle()
    with pair.undisturbed():
        for node in reversed(pair.nodes):
            for role in ("store", "agent", "guard"):
                killed = set(node.kill(role, signum))
                until(lambda n=node, r=role, k=killed: set(n.processes(r)) - k, 10, f"a new {role}")  # type: ignore[misc]
                pause(2 * LEASE_EXPIRY_SECONDS)
                pair.cluster.wait_settled(GROUP)
    pair.power_off("n1")
    pair.assert_takeover()
    pair.watch.assert_never_two(began)


@proves("gateway-9")
@pytest.mark.deep
def test_land_filter_is_reported_and_pair_behaves_as_under_policy_safe(pair: GatewayPair) -> None:
    with pair.undisturbed():
        pair.router.filter(LAND_FILTER)
        status = pair.wait_warning_on(NODES)
        assert all(has_message(node["message"], "gateway.no_echoes", router=ROUTER) for node in status["nodes"])
    pair.power_off("n1")
    pause(TAKEOVER_SECONDS)
    assert pair.watch.holders(VIP) == []
    pair.lab.power_on("n1")
    pair.cluster.wait_running(GROUP, active="n1")


@proves("gateway-9")
@pytest.mark.deep
def test_missing_echoes_of_active_alone_make_group_not_redundant(pair: GatewayPair) -> None:
    pair.router.filter("ip saddr 10.77.0.1 ip daddr 10.77.0.1 drop")
    assert not group_of(pair.wait_warning_on(NODES), GROUP)["redundant"]
    assert pair.predicted_successor() == ""


@proves("gateway-9")
@pytest.mark.deep
def test_takeover_works_with_strict_reverse_path_filters_and_redirects(pair: GatewayPair) -> None:
    with pair.undisturbed():
        for machine in (*pair.nodes, pair.router.machine):
            for key in ("rp_filter", "accept_redirects", "send_redirects"):
                set_sysctl(machine, f"ipv4/conf/all/{key}", 1)
        pause(TAKEOVER_SECONDS)
    pair.power_off("n1")
    pair.assert_takeover()


@proves("gateway-9")
@pytest.mark.deep
@pytest.mark.parametrize(("name", "peer"), [("n1", 2), ("n2", 1)])
def test_egress_filter_never_gives_two_holders(pair: GatewayPair, name: str, peer: int) -> None:
    """The filter passes the node's echoes but not its heartbeats, so the node must stop sending echoes."""
    for network in (0, 1):
        chain = f"egress device eth{network}"
        rule = f"ip daddr 10.{77 + network}.0.{peer} drop"
        feed = f"table netdev fault {{\nchain out{network} {{ type filter hook {chain} priority 0; {rule}; }}\n}}\n"
        pair.lab.machines[name].run("nft", "-f", "-", feed=feed)
    pause(2 * TAKEOVER_SECONDS)
    assert len(pair.watch.holders(VIP)) == 1


@proves("gateway-9")
@pytest.mark.deep
def test_acl_on_router_turns_failover_off_before_direct_paths_fail(pair: GatewayPair) -> None:
    """The ACL violates the assumption. The nodes can notice that while their heartbeats still arrive directly."""
    with pair.undisturbed():
        pair.router.filter("ip saddr . ip daddr { 10.77.0.1 . 10.77.0.2, 10.77.0.2 . 10.77.0.1 } drop")
        status = pair.wait_warning_on(NODES)
        assert any(has_message(node["message"], "gateway.not_forwarded") for node in status["nodes"])
        pause(LEASE_EXPIRY_SECONDS)
        pair.lab.partition(["n1"], ["n2"])
        pause(2 * TAKEOVER_SECONDS)


@pytest.mark.deep
@pytest.mark.usefixtures("two_may_run")
@pytest.mark.parametrize("lost", sorted(NODES))
def test_survivor_serves_every_client_of_farm(lab: Lab, lost: str) -> None:
    router = Router(lab)
    cluster = Cluster(lab, witness=None, profile="fast", options=GATEWAY_OPTIONS)
    cluster.start()
    cluster.wait_ready()
    spec = {"mode": "Farm", "nodes": [{"name": name} for name in sorted(NODES)]}
    farm = json.dumps({"apiVersion": "hasys/v1", "kind": "Group", "metadata": {"name": GROUP}, "spec": spec})
    cluster.apply(
        f"{farm}\n" + address_manifest(f"{VIP}/24") + application_manifest([sys.executable, "-c", SERVER_SCRIPT])
    )
    wait_served_by(lab, {*NODES}, 30)
    router.filter(LAND_FILTER)
    wait_failover_possible(cluster, is_possible=False)
    router.restore()
    wait_failover_possible(cluster, is_possible=True)
    lab.power_off(lost)
    wait_served_by(lab, {*NODES} - {lost}, 30)
    lab.power_on(lost)
    wait_served_by(lab, {*NODES}, 60)
