"""A cluster of guests with virtual IPs on a bond, a VLAN, a bridge, and a VLAN on the bond.

The members communicate through eth0, so they keep their quorum when the other interfaces fail. The cards of User Mode
Linux cannot lose their carrier. The cards under test are therefore veth devices, whose peers are bridge ports in
another network namespace of the guest. The host needs no VLAN support, because the observer tags its own frames.
"""

import ipaddress
import itertools
import json
import os
import re
import select
import socket
import struct
import sys
import threading
import time
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hasys.lab.cluster import group_manifest, group_of, is_ready, runs
from hasys.lab.frames import ARP_TAGS, Asker, parse_mac
from hasys.lab.shell import LabError, run, until
from tests import ROOT
from tests.e2e.vm.guests import NET, NODES, READY_TIMEOUT, VmEnv, create_guest
from tests.e2e.vm.vmlab import qemu

BOND_PORTS, VLAN_PARENT, BRIDGE_PORT = (1, 2), 3, 4
"""The numbers of the guests' network cards."""
_SWITCH_OF_CARD = {1: "sw-bond", 2: "sw-bond", 3: "sw-vlan", 4: "sw-bridge"}
_SWITCHES = ("sw-bond", "sw-vlan", "sw-bridge")
_OBSERVER_MAC = "02:00:00:00:00:fe"
_ETH_P_ALL, _ETH_P_8021Q = 3, 0x8100
_PROBE_INTERVAL_SECONDS = 0.1


@dataclass(frozen=True, slots=True)
class Network:
    """An interface of the guests, and the network that it is connected to."""

    interface: str
    number: int
    card: int
    """The network card whose MAC address the interface has."""
    vlan: int = 0

    def addresses(self, host: int) -> tuple[str, str]:
        return f"10.99.{self.number}.{host}", f"fd99:{self.number}::{host}"

    @property
    def virtual_ips(self) -> tuple[str, str]:
        return self.addresses(100)


NETWORKS = (
    Network("bond0", 1, BOND_PORTS[0]),
    Network("bond0.30", 2, BOND_PORTS[0], vlan=30),
    Network("card3.20", 3, VLAN_PARENT, vlan=20),
    Network("br0", 4, BRIDGE_PORT),
)
VIRTUAL_IPS = tuple(address for network in NETWORKS for address in network.virtual_ips)

_CREATE_INTERFACES = """set -e
modprobe -a ipv6 veth bridge 8021q
modprobe bonding max_bonds=0
ip netns add switch
ip -batch - <<EOF
{cards}
link add bond0 type bond mode active-backup miimon 100
link set card1 master bond0
link set card2 master bond0
link add link bond0 name bond0.30 type vlan id 30
link add link card3 name card3.20 type vlan id 20
link add br0 type bridge
link set card4 master br0 up
link set card3 up
{addresses}
EOF
ip -n switch -batch - <<EOF
{switches}
EOF
"""


def card_mac(guest: str, card: int) -> str:
    return qemu.mac(guest, 16 + card)


class Observer:
    """Sends ARP and echo requests for every virtual IP to the MAC address of each guest."""

    def __init__(self) -> None:
        self._replies: dict[tuple[str, str], list[tuple[float, float]]] = defaultdict(list)
        """The times of each answered request and of its reply, by address and guest."""
        self._stopping = threading.Event()
        self._threads = [threading.Thread(target=self._probe, args=(network,)) for network in NETWORKS]
        for thread in self._threads:
            thread.start()

    def close(self) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def _probe(self, network: Network) -> None:
        ipv4, ipv6 = network.addresses(254)
        asker = Asker(parse_mac(_OBSERVER_MAC), ipaddress.IPv4Address(ipv4), ipaddress.IPv6Address(ipv6), 1)
        guests = {parse_mac(card_mac(name, network.card)): name for name in NODES}
        tag = struct.pack("!HH", _ETH_P_8021Q, network.vlan) if network.vlan else b""
        sent_at: list[float] = []
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETH_P_ALL)) as link:
            link.bind((_SWITCH_OF_CARD[network.card], _ETH_P_ALL))
            while not self._stopping.is_set():
                number = len(sent_at)
                sent_at.append(time.monotonic())
                for mac in guests:
                    frames = [asker.echo(mac, address, number) for address in network.virtual_ips]
                    for frame in (*frames, asker.who_has(mac, network.virtual_ips[0], number)):
                        link.send(frame[:12] + tag + frame[12:])
                end = sent_at[-1] + _PROBE_INTERVAL_SECONDS
                while (remaining := end - time.monotonic()) > 0 and select.select([link], [], [], remaining)[0]:
                    frame = link.recv(2048).ljust(80, b"\0")  # The kernel has removed the VLAN tag.
                    reply = asker.echo_answer(frame)
                    if arp := asker.arp_answer(frame):
                        reply = arp[0], number - (number - arp[1]) % ARP_TAGS
                    if reply and reply[0] in network.virtual_ips and frame[6:12] in guests:
                        self._replies[reply[0], guests[frame[6:12]]].append((sent_at[reply[1]], time.monotonic()))

    def replies(self, address: str, guest: str, since: float) -> list[tuple[float, float]]:
        """Return the times of the requests since ``since`` that a guest answered, and of its replies."""
        return [times for times in list(self._replies[address, guest]) if times[0] >= since]

    def wait_holder(self, guest: str) -> None:
        """Wait until a guest answers for every virtual IP."""
        now = time.monotonic()
        until(lambda: all(self.replies(a, guest, now) for a in VIRTUAL_IPS), READY_TIMEOUT, f"{guest} to answer", 0.2)

    def handover(self, old: str, new: str, since: float) -> tuple[float, float]:
        """Return the shortest and the longest time in which neither guest answered for a virtual IP.

        A negative time means that ``old`` answered a request that was sent after a reply of ``new``.
        """
        gaps = [
            min(received for _, received in self.replies(address, new, since))
            - max((sent for sent, _ in self.replies(address, old, since)), default=since)
            for address in VIRTUAL_IPS
        ]
        return min(gaps), max(gaps)

    def longest_silence(self, guest: str, since: float) -> float:
        """Return the longest time in which a guest did not answer for one of the virtual IPs."""
        now, longest = time.monotonic(), 0.0
        for address in VIRTUAL_IPS:
            times = [since, *(received for _, received in self.replies(address, guest, since)), now]
            longest = max(longest, *(later - earlier for earlier, later in itertools.pairwise(times)))
        return longest


class StackedEnv(VmEnv):
    """The cluster. It has no watchdog, so only the address filter keeps a frozen node from answering."""

    LONG_TIMEOUTS = True
    PREFER_UML = True

    def _configure_members(self, directory: Path) -> None:
        super()._configure_members(directory)
        for name in NODES:
            file = directory / name / "node.yaml"
            file.write_text(re.sub(r"(?m)^watchdog: .*\n", "", file.read_text()))

    def _create_network(self) -> None:
        super()._create_network()
        for switch in _SWITCHES:
            run("ip", "link", "add", switch, "address", _OBSERVER_MAC, "up", "type", "bridge")
            for name in NODES:
                run("ip", "tuntap", "add", f"{switch}-{name}", "mode", "tap")
                run("ip", "link", "set", f"{switch}-{name}", "master", switch, "up")

    def _create_guest(self, name: str, number: int) -> Any:
        taps = {f"tap-{name}": f"{NET}.{number}/24"}
        taps |= {f"{switch}-{name}": f"10.98.{index}.{number}/24" for index, switch in enumerate(_SWITCHES)}
        return create_guest(
            name, taps, self._create_disks(name), self.GUEST_MEMORY_MIB, self.directory, self.INIT_PROGRAM,
            use_uml=self.uses_uml,
        )  # fmt: skip

    def _create_interfaces(self, name: str) -> None:
        cards, switches, addresses = [], [], []
        for number, switch in enumerate(_SWITCHES, 1):
            cards += [f"link set eth{number} netns switch"]
            switches += [f"link add {switch} up type bridge", f"link set eth{number} master {switch} up"]
        for card, switch in _SWITCH_OF_CARD.items():
            cards += [f"link add card{card} address {card_mac(name, card)} type veth peer port{card} netns switch"]
            switches += [f"link set port{card} master {switch} up"]
        for network in NETWORKS:
            ipv4, ipv6 = network.addresses(NODES.index(name) + 1)
            device = f"dev {network.interface}"
            addresses += [f"link set {device} up", f"address add {ipv4}/24 {device}"]
            addresses += [f"address add {ipv6}/64 {device} nodad"]
        lines = {"cards": cards, "switches": switches, "addresses": addresses}
        self.sh(name, _CREATE_INTERFACES.format_map({key: "\n".join(some) for key, some in lines.items()}))

    def run_node(self, name: str) -> None:
        """Create the interfaces, then start hasys."""
        self._create_interfaces(name)
        self.add_observer_neighbors(name)
        self.sh(name, f"mkdir -p /state/{name}; cp /cluster/{name}/* /state/{name}/; chmod 600 /state/{name}/*")
        hook = f"HASYS_EGRESS_HOOK={os.environ.get('HASYS_EGRESS_HOOK', '')}"
        command = f"{sys.executable} -m tests.e2e.vm.node /state/{name}/node.yaml '{' ' * 200}' patient"
        self.sh(name, f"cd {ROOT}; {hook} setsid {command} >>/state/log 2>&1 </dev/null & echo started")

    def add_observer_neighbors(self, name: str) -> None:
        """Tell a guest the MAC address of the observer, which does not answer ARP requests or solicitations."""
        lines = [
            f"neighbor replace {address} lladdr {_OBSERVER_MAC} dev {network.interface}\n"
            for network in NETWORKS
            for address in network.addresses(254)
        ]
        self.sh(name, "ip -batch -", stdin="".join(lines))

    def create_group(self) -> None:
        """Create the group ``web`` with an IPv4 and an IPv6 address on every network."""
        manifest = group_manifest("web") + "".join(
            "---\napiVersion: hasys/v1\nkind: VirtualIP\n"
            f"metadata: {{name: ip{network.number}-{prefix}, group: web}}\n"
            f'spec: {{address: "{address}/{prefix}", interface: {network.interface}}}\n'
            for network in NETWORKS
            for address, prefix in zip(network.virtual_ips, (24, 64), strict=True)
        )
        (self.directory / "web.yaml").write_text(manifest)
        until(self._is_ready, READY_TIMEOUT, "every member to be ready", every=2.0)
        self.hasys("apply", "-f", str(self.directory / "web.yaml"))

    def _is_ready(self) -> bool:
        try:
            return is_ready(json.loads(self.hasys("status", "-o", "json")))
        except LabError:
            return False

    def wait_redundant(self) -> tuple[str, str]:
        """Wait until the group is redundant, and return its Active and its epoch."""

        def poll() -> tuple[str, str] | None:
            status = self.status()
            if not (status and is_ready(status) and runs(status, "web")):
                return None
            group = group_of(status, "web")
            return (group["active"], group["epoch"]) if group["redundant"] else None

        return until(poll, READY_TIMEOUT, "the group to be redundant", every=1.0)

    def set_cables(self, name: str, *cards: int, plugged: bool) -> None:
        """Plug in or unplug the cables of a guest's network cards."""
        lines = "".join(f"link set port{card} {'up' if plugged else 'down'}\n" for card in cards)
        self.sh(name, "ip -n switch -batch -", stdin=lines)
