"""A web server with two virtual IPs and a replicated directory, and the client's view of it."""

import json
import time
from collections.abc import Sequence

from hasys.lab.shell import until
from hasys.lab.switch import OBSERVER
from tests.e2e.manual.servers import ADDRESSES, WAIT_SECONDS, Servers
from tests.support.lab.environment import pause

NODES = ("n1", "n2")
VIP, VIP6, PORT = "192.0.2.100", "fd77::100", 8080
GATEWAY = "192.0.2.250"
"""The lab's observer. It probes from another network, so the nodes need their default route to answer it."""
DIRECTORY = "/srv/web/data"
MAX_INTERRUPTION_SECONDS = 1.0
"""The longest time for which a command that does not move the group may interrupt the virtual IPs."""
MAX_FAILOVER_SECONDS = 5.0
OBSERVATION_SECONDS = 2.0
"""How long the cluster is observed after a command. A lease that is no longer renewed expires within this time."""

_MANIFEST = f"""\
apiVersion: hasys/v1
kind: Group
metadata: {{name: web}}
spec: {{nodes: [{{name: n1, priority: 100}}, {{name: n2, priority: 50}}]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: web-ip, group: web}}
spec: {{address: {VIP}/24}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: web-ip6, group: web}}
spec: {{address: "{VIP6}/64"}}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {{name: web-data, group: web}}
spec: {{path: {DIRECTORY}}}
---
apiVersion: hasys/v1
kind: Application
metadata: {{name: web-app, group: web}}
spec:
  after: [web-ip, web-ip6, web-data]
"""
_PYTHON_SERVER = f'  run: {{command: [python3, -m, http.server, "{PORT}", --bind, "::", --directory, {DIRECTORY}]}}\n'


def address6(name: str) -> str:
    """Return the IPv6 address of a node."""
    return f"fd77::1{NODES.index(name) + 1}"


def boot(servers: Servers, software: Sequence[str] = (), native_directories: Sequence[str] = ()) -> None:
    """Boot the two nodes with the Debian packages ``software``, and give them an IPv6 address and a gateway."""
    servers.lab.machines[OBSERVER].run("ip", "addr", "add", f"{GATEWAY}/24", "dev", "eth0")
    servers.boot(*NODES, software=software, native_directories=["/srv/web", *native_directories])
    for name in NODES:
        commands = [f"ip addr add {address6(name)}/64 dev eth0 nodad", f"ip route replace default via {GATEWAY}"]
        lines = "".join(f"  up {command}\\n" for command in commands)
        servers[name].run(f"printf '{lines}' >>/etc/network/interfaces && {' && '.join(commands)}")


class WebService:
    """The group ``web`` on an existing cluster. Every method that injects a fault also checks what the client sees."""

    def __init__(self, servers: Servers, program: str = _PYTHON_SERVER) -> None:
        """Start the group on n1. ``program`` is the part of the Application's spec that runs the web server."""
        self.servers, lab = servers, servers.lab
        servers["n2"].run(f"mkdir -p {DIRECTORY}")
        servers["n1"].run(f"mkdir -p {DIRECTORY} && echo first >{DIRECTORY}/index.html")
        servers.write("n1", "web.yaml", _MANIFEST + program)
        servers["n1"].run("hasys apply -f web.yaml --wait")
        self.active, self._epoch = self._settle()
        self.watch = lab.watch([VIP, VIP6], NODES)
        self._pings = [lab.probe(address, period=0.02) for address in (VIP, VIP6)]
        self._requests = [lab.http_probe(address, PORT, period=0.2) for address in (VIP, VIP6)]
        self._wait_answers()

    @property
    def standby(self) -> str:
        return next(name for name in NODES if name != self.active)

    def survive(self, *commands: str, seconds: float = MAX_INTERRUPTION_SECONDS) -> None:
        """Run each command on the Active and on the Standby, and check that the group stays where it is."""
        for command in commands:
            for name in (self.active, self.standby):
                self.survive_on(name, command, seconds)

    def survive_on(self, name: str, command: str, seconds: float = MAX_INTERRUPTION_SECONDS) -> None:
        """Run a command on a node, and check that the group stays and is interrupted for at most ``seconds``."""
        since = time.monotonic()
        self.servers[name].run(command)
        pause(OBSERVATION_SECONDS)
        role = {self.active: "Active", self.standby: "Standby"}.get(name, name)
        outage = self._report(f"{role}# {command}", since)
        assert self._settle() == (self.active, self._epoch), f"{name}# {command}: the group moved"
        assert outage <= seconds, f"{name}# {command}"
        assert not self.has_virtual_ip(self.standby), f"{name}# {command}"
        self.assert_own_source_address(self.active)

    def switch_over(self) -> None:
        """Move the group to the Standby, and check that the client gets the latest page from there."""
        page, since, target = self._write_page(), time.monotonic(), self.standby
        self.servers["n1"].run(f"hasys switchover web --to {target}")
        self._assert_moved("switchover", page, since)
        self.active, self._epoch = self._settle()
        assert self.active == target

    def cut_power(self) -> None:
        """Cut the power of the Active, check the failover, and boot the node again as the Standby."""
        page, since, failed = self._write_page(), time.monotonic(), self.active
        self.servers[failed].power_off()
        self._assert_moved("power cut", page, since)
        since = time.monotonic()
        self.servers[failed].power_on()
        self.active, self._epoch = self._settle()
        assert self._report("boot of the former Active", since) <= MAX_INTERRUPTION_SECONDS
        assert self.standby == failed
        assert not self.has_virtual_ip(failed)

    def freeze(self) -> None:
        """Freeze all hasys processes of the Active, check the failover, and let the node return as the Standby."""
        page, since, failed = self._write_page(), time.monotonic(), self.active
        machine = self.servers[failed].machine
        pids = machine.freeze()
        until(lambda: self.watch.holders(VIP) == [self.standby], WAIT_SECONDS, "the Standby to take over")
        self._assert_moved("frozen Active", page, since)
        machine.thaw(pids)
        self.active, self._epoch = self._settle()
        self.watch.assert_never_two(since)
        assert self.standby == failed

    def has_virtual_ip(self, name: str) -> bool:
        addresses = self.servers[name].run("ip -o address").output
        return f"{VIP}/" in addresses or f"{VIP6}/" in addresses

    def assert_own_source_address(self, name: str) -> None:
        """Check that the node still has its default route, and connects to other hosts from its own addresses."""
        routes = self.servers[name].run("ip route get 203.0.113.1; ip route get fd77::200").output
        assert f"src {ADDRESSES[name]} " in routes
        assert f"src {address6(name)} " in routes

    def _write_page(self) -> str:
        page = f"written on {self.active} in epoch {self._epoch}"
        self.servers[self.active].run(f"echo {page} >{DIRECTORY}/index.html && sync {DIRECTORY}/index.html")
        return page

    def _assert_moved(self, fault: str, page: str, since: float) -> None:
        assert self._report(fault, since) <= MAX_FAILOVER_SECONDS
        assert [self.servers.get(f"http://{host}:{PORT}/") for host in (VIP, f"[{VIP6}]")] == [page, page]

    def _report(self, action: str, since: float) -> float:
        """Wait until the service answers, print the outages, and return the longer one of the two addresses."""
        self._wait_answers()
        self.watch.assert_never_two(since)
        ipv4, ipv6, http4, http6 = (probe.outage(since).felt for probe in (*self._pings, *self._requests))
        print(f"outage: IPv4 {ipv4:.2f} s, IPv6 {ipv6:.2f} s, HTTP {max(http4, http6):.1f} s: {action}", flush=True)
        return max(ipv4, ipv6)

    def _wait_answers(self) -> None:
        for probe in (*self._pings, *self._requests):
            probe.wait_answer(30)

    def _settle(self) -> tuple[str, str]:
        group = self.servers.wait_redundant("web", "w")
        return group["active"], group["epoch"]


def doctor(servers: Servers, name: str, check: str) -> list[dict[str, str]]:
    """Return the findings of one check of ``hasys doctor``."""
    output = servers[name].run("hasys doctor -o json 2>/dev/null", check=False).output
    findings = [finding for finding in json.loads(output) if finding["check"] == check]
    print(f"{name}# hasys doctor: {findings}", flush=True)
    return findings
