"""Measure how soon clients that wait for a response learn that the Active has lost power.

    python -m bench.waiting_clients [--connections 10000] [--runs 1] [--case NAME] [--cost]

Requires root. The clients connect to a server that never responds, and send nothing. Times are counted from the
takeover, which is the first gratuitous ARP of the new Active. The CPU time of its agent includes the work of the lab's
switch and of the client's kernel, which run in the sending thread. With ``--cost`` the program also reports the CPU
time of both agents while connections are idle and while they are opened and closed.
"""

import argparse
import os
import resource
import select
import socket
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from bench.failover import describe_host, format_table
from hasys.lab.cluster import Cluster, address_manifest, application_manifest, group_manifest
from hasys.lab.lab import Lab, missing
from hasys.lab.machine import Machine
from hasys.lab.shell import in_netns

VIP4, VIP6, PORT, SHORT_PORT = "10.77.0.100", "fd77::100", 7000, 7001
SERVER = f"""
import resource, socket, threading
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
def listen(port):
    return socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096)
def close_at_once(listener):
    while True:
        listener.accept()[0].close()
threading.Thread(target=close_at_once, args=(listen({SHORT_PORT}),)).start()
listener, held = listen({PORT}), []
while True:
    held.append(listener.accept()[0])
"""
FIREWALL = """
table inet bench {
    chain input {
        type filter hook input priority 0
        ct state invalid drop
        ct state established,related accept
        tcp dport 7000 tcp flags & (syn | ack) != syn drop
    }
}
"""
CASES = {"IPv4": (VIP4, False), "IPv6": (VIP6, False), "firewalls": (VIP4, True)}
"""The address of each case, and whether the nodes and the client have a stateful firewall."""
TIMEOUT_SECONDS = 15.0
COST_SECONDS = 10.0
_ETHERTYPE_ARP = 0x0806


def connect(client: Machine, address: str, count: int, stack: ExitStack) -> list[socket.socket]:
    def connect_all() -> list[socket.socket]:
        return [stack.enter_context(socket.create_connection((address, PORT), 10)) for _ in range(count)]

    return in_netns(client.netns, connect_all)


def time_resets(
    client: Machine, sockets: Sequence[socket.socket], new_mac: bytes, fault: Callable[[], None]
) -> list[float]:
    """Cause the fault, and return the seconds from the takeover to each reset, in ascending order."""
    arp = in_netns(
        client.netns, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_ETHERTYPE_ARP))
    )
    with arp, select.epoll() as resets:
        for sock in sockets:
            resets.register(sock, select.EPOLLIN | select.EPOLLONESHOT)
        fault()
        arp.settimeout(TIMEOUT_SECONDS)
        while arp.recv(64)[8:18] != new_mac + socket.inet_aton(VIP4):  # The sender's addresses.
            pass
        takeover, times = time.monotonic(), list[float]()
        while len(times) < len(sockets) and time.monotonic() < takeover + TIMEOUT_SECONDS:
            time.sleep(0.005)  # A wake-up for each reset would take a processor from the nodes.
            count = len(resets.poll(0, len(sockets)))
            times += [time.monotonic() - takeover] * count
    return times


def measure(lab: Lab, cluster: Cluster, case: str, count: int) -> list[str]:
    address, has_firewalls = CASES[case]
    active = cluster.settle("web")
    standby = next(name for name in cluster.nodes if name != active)
    machines = [lab.client, *(cluster.machine(name) for name in cluster.nodes)] if has_firewalls else []
    for machine in machines:
        machine.run("nft", "-f", "-", feed=FIREWALL)
    with ExitStack() as stack:
        sockets = connect(lab.client, address, count, stack)
        cluster.wait_known_connections(standby, address, count)
        new_mac = bytes.fromhex(cluster.machine(standby).mac().replace(":", ""))
        cpu = -agent_cpu_seconds(cluster.machine(standby))
        times = time_resets(lab.client, sockets, new_mac, lambda: power_off_later(lab, active, stack))
        cpu += agent_cpu_seconds(cluster.machine(standby))
    for machine in machines:
        if machine.on:
            machine.run("nft", "delete", "table", "inet", "bench")
    quantiles = [f"{times[i] * 1000:.0f} ms" if times else "-" for i in (0, len(times) // 2, -1)]
    return [case, f"{len(times)} of {count}", *quantiles, f"{cpu * 1000:.0f} ms"]


def power_off_later(lab: Lab, name: str, stack: ExitStack) -> None:
    """Pull a machine's cables and stop its processes now, and remove it at the end of the measurement.

    The removal of thousands of sockets would otherwise compete with the takeover for this host's processors.
    """
    machine = lab.machines[name]
    machine.cable(plugged=False)
    machine.freeze()
    stack.callback(lab.power_off, name)


def disable_bridge_netfilter() -> None:
    """Keep the lab's bridges from passing each frame through the IP hooks, which a real switch does not do."""
    for setting in Path("/proc/sys/net/bridge").glob("bridge-nf-call-*"):
        setting.write_text("0")


def agent_cpu_seconds(machine: Machine) -> float:
    fields = Path(f"/proc/{machine.processes('agent')[0]}/stat").read_text().rpartition(") ")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")  # utime and stime


def measure_cost(lab: Lab, cluster: Cluster, count: int) -> list[list[str]]:
    active = cluster.settle("web")
    machines = [cluster.machine(name) for name in sorted(cluster.nodes, key=lambda name: name != active)]

    def open_and_close() -> None:
        for _ in range(int(COST_SECONDS * 1000)):
            socket.create_connection((VIP4, SHORT_PORT), 10).close()
            time.sleep(0.001)

    def row(name: str, load: Callable[[], None]) -> list[str]:
        started, before = time.monotonic(), [agent_cpu_seconds(machine) for machine in machines]
        in_netns(lab.client.netns, load)
        used = [agent_cpu_seconds(machine) - seconds for machine, seconds in zip(machines, before, strict=True)]
        return [name, *(f"{100 * seconds / (time.monotonic() - started):.1f} %" for seconds in used)]

    time.sleep(3)  # The agents finish their start.
    rows = [row("no connections", lambda: time.sleep(COST_SECONDS)), row("short connections", open_and_close)]
    with ExitStack() as stack:
        connect(lab.client, VIP4, count, stack)
        time.sleep(3)
        rows += [
            row(f"{count} idle", lambda: time.sleep(COST_SECONDS)),
            row(f"{count} idle, and short ones", open_and_close),
        ]
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--connections", type=int, default=10_000)
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--case", action="append", choices=CASES)
    parser.add_argument("--cost", action="store_true")
    args = parser.parse_args()
    if reason := missing():
        sys.exit(reason)
    limit = max(args.connections + 1000, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    print(describe_host())
    with Lab() as lab:
        in_netns(lab.switch.netns, disable_bridge_netfilter)
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        cluster.apply(
            group_manifest()
            + address_manifest(f"{VIP4}/24")
            + address_manifest(f"{VIP6}/64", "web-ip6")
            + application_manifest([sys.executable, "-c", SERVER])
        )
        if args.cost:
            print(
                format_table(
                    ["load", "Active's agent", "Standby's agent"], measure_cost(lab, cluster, args.connections)
                )
            )
        rows = [measure(lab, cluster, case, args.connections) for case in args.case or CASES for _ in range(args.runs)]
    print(format_table(["case", "reset", "first", "median", "last", "agent's CPU time"], rows))


if __name__ == "__main__":
    main()
