"""A lab in which each node is in its own subnet and announces the addresses of a group to a BIRD router.

The nodes use the configurations that are printed in the guide. The router keeps a dead session for three minutes, so
only a withdrawal or a lower MED can move the traffic.
"""

import re
from collections.abc import Callable, Mapping
from pathlib import Path

from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.support.lab.instrumented import Cluster, Lab

GROUP = "portal"
ADDRESSES = ("192.0.2.100", "2001:db8:100::100")
DAEMONS = ("bird", "frr")
TIMEOUT_SECONDS = 40.0

_ROOT = Path(__file__).parents[3]
MANIFEST = (_ROOT / "examples/bgp.yaml").read_text()
_ROUTER = """
router id 198.51.100.1;
protocol device {}
protocol kernel { ipv4 { export all; }; }
protocol kernel { ipv6 { export all; }; }
template bgp node { local as 65000; passive; graceful restart; error wait time 1, 1; }
"""
_ROUTER_SESSIONS = """
protocol bgp n{0}v4 from node {{ neighbor 10.81.{0}.2 as 65010; ipv4 {{ import all; export none; }}; }}
protocol bgp n{0}v6 from node {{ neighbor fd81:{0}::2 as 65010; ipv6 {{ import all; export none; }}; }}
"""
_START_FRR = """
mkdir -p /var/tmp/frr && mount -t tmpfs tmpfs /var/tmp/frr && chown -R frr:frr /run/frr /var/tmp/frr &&
/usr/lib/frr/zebra -d -P 0 -f /dev/null && /usr/lib/frr/bgpd -d -P 0 -f /run/frr/daemon.conf
"""


def guide_configuration(daemon: str, host: int) -> str:
    """Return the guide's configuration of a daemon, with the addresses of the node that has this host number."""
    blocks = re.findall(r"```text\n(.*?)```", (_ROOT / "docs/advanced/bgp.md").read_text(), re.DOTALL)
    return str(blocks[DAEMONS.index(daemon)]).replace("10.81.1.", f"10.81.{host}.").replace("fd81:1:", f"fd81:{host}:")


class BgpCluster:
    """Two nodes and a witness, with a router between the client and the nodes. ``daemons`` maps nodes to daemons."""

    def __init__(self, lab: Lab, daemons: Mapping[str, str], profile: str = "default") -> None:
        self.lab = lab
        self.daemons = daemons
        self.cluster = Cluster(lab, profile=profile)
        self.cluster.start()
        self.router = lab.machine("router", 254)
        self._set_up_router()
        for node in daemons:
            self._connect(node)
        self.cluster.wait_ready()
        self.cluster.apply(MANIFEST)

    def settle(self) -> tuple[str, str]:
        """Undo all faults, wait until only the Active announces, and return the Active and the Standby."""
        self.lab.heal()
        for node in self.daemons:
            if not self.cluster.machine(node).on:
                self.lab.power_on(node)
                # The router refuses a new session until it has noticed the end of the old one, which can take a minute.
                self.router.run("birdc", "restart", f'"{node}v*"')
                self._connect(node)
        active = self.cluster.wait_settled(GROUP)
        self.wait_for_announcers(active)
        return active, next(node for node in self.daemons if node != active)

    def announcers(self, address: str) -> list[str]:
        """Return the nodes from which the router has a route to the address, the preferred one first."""
        return re.findall(r"\[(n\d)v", self.router.run("birdc", "show", "route", "where", f"net.ip = {address}"))

    def wait_for_announcers(self, *nodes: str) -> None:
        """Wait until the router has routes from exactly these nodes, in this order of preference."""
        self._wait_for_routes(lambda announcers: announcers == list(nodes), f"routes from {nodes}")

    def wait_for_preferred_route(self, node: str) -> None:
        self._wait_for_routes(lambda announcers: announcers[:1] == [node], f"its best routes from {node}")

    def _wait_for_routes(self, condition: Callable[[list[str]], bool], what: str) -> None:
        try:
            until(
                lambda: all(condition(self.announcers(address)) for address in ADDRESSES),
                TIMEOUT_SECONDS,
                f"the router to have {what}",
                every=0.25,
            )
        except TimeoutError as e:
            raise TimeoutError(f"{e}\n{self.router.run('birdc', 'show', 'route', 'all')}") from None

    def start_daemon(self, node: str) -> None:
        machine, daemon = self.cluster.machine(node), self.daemons[node]
        configuration = guide_configuration(daemon, machine.spec.host)
        if daemon == "bird":
            _start_bird(machine, configuration.replace("as 65000;", "as 65000; connect delay time 1;"))
        else:
            _write_configuration(machine, "frr", configuration)
            machine.run("sh", "-c", f"({_START_FRR}) >/run/frr/log 2>&1")

    def kill_daemon(self, node: str) -> None:
        for program in ("bird",) if self.daemons[node] == "bird" else ("bgpd", "zebra"):
            self.cluster.machine(node).kill(program)

    def _set_up_router(self) -> None:
        hosts = [self.cluster.machine(node).spec.host for node in self.daemons]
        self.router.run("sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
        _run_ip(self.router, "addr add 198.51.100.1/24 dev eth0", "addr add 2001:db8:c::1/64 dev eth0 nodad")
        _run_ip(self.router, "route add blackhole 192.0.2.0/24", "route add blackhole 2001:db8:100::/64")
        for host in hosts:
            _run_ip(self.router, f"addr add 10.81.{host}.1/24 dev eth1", f"addr add fd81:{host}::1/64 dev eth1 nodad")
        _start_bird(self.router, _ROUTER + "".join(map(_ROUTER_SESSIONS.format, hosts)))
        _run_ip(
            self.lab.client,
            "addr add 198.51.100.200/24 dev eth0",
            "addr add 2001:db8:c::200/64 dev eth0 nodad",
            "route add 192.0.2.0/24 via 198.51.100.1",
            "route add 2001:db8:100::/64 via 2001:db8:c::1 src 2001:db8:c::200",
        )

    def _connect(self, node: str) -> None:
        machine = self.cluster.machine(node)
        host = machine.spec.host
        _run_ip(
            machine,
            f"addr add 10.81.{host}.2/24 dev eth1",
            f"addr add fd81:{host}::2/64 dev eth1 nodad",
            f"route add 198.51.100.0/24 via 10.81.{host}.1",
            f"route add 2001:db8:c::/64 via fd81:{host}::1",
        )
        self.start_daemon(node)


def _run_ip(machine: Machine, *commands: str) -> None:
    machine.run("ip", "-batch", "-", feed="\n".join(commands) + "\n")


def _write_configuration(machine: Machine, daemon: str, text: str) -> None:
    machine.run("sh", "-c", f"mkdir -p /run/{daemon} && cat >/run/{daemon}/daemon.conf", feed=text)


def _start_bird(machine: Machine, configuration: str) -> None:
    _write_configuration(machine, "bird", configuration)
    machine.run("bird", "-c", "/run/bird/daemon.conf")
