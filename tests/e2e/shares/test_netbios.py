"""Test that Samba's client and WINS server find a group's NetBIOS name at its address, and nowhere else."""

import json
import re
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, VIP, lab_or_skip
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import has_message

pytestmark = [
    proves("A29"),
    pytest.mark.timeout(300),
    pytest.mark.skipif(shutil.which("nmbd") is None, reason="needs samba"),
]
BROADCAST, WINS, OTHER_VIP = "10.77.0.255", "10.77.0.53", "10.77.0.101"


def name_manifest(name: str = "Shop", after: tuple[str, ...] = ("web-ip",), servers: tuple[str, ...] = (WINS,)) -> str:
    spec = json.dumps({"name": name, "after": after, "winsServers": servers})
    return f"---\napiVersion: hasys/v1\nkind: NetbiosName\nmetadata: {{name: name, group: {GROUP}}}\nspec: {spec}\n"


class Network:
    """A cluster with the group ``web``, a WINS server, and a client that runs nmblookup."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab, self._directory = lab, directory
        self.cluster = Cluster(lab)
        self.cluster.start()
        self.start_nmbd(lab.machine("wins", 53), "wins support = yes")
        self.cluster.wait_ready()

    def start_nmbd(self, machine: Machine, *settings: str) -> None:
        """Start nmbd with the machine's name, and wait until it answers."""
        state = self._directory / f"{machine.name}-{time.monotonic_ns()}"
        state.mkdir()
        kinds = ("private dir", "lock directory", "state directory", "cache directory", "pid directory")
        lines = [f"{kind} = {state}" for kind in (*kinds, "ncalrpc dir", "nmbd:socket dir")]
        lines += [f"log file = {state}/log", f"netbios name = {machine.name}", "dns proxy = no", "local master = no"]
        (state / "smb.conf").write_text("\n".join(["[global]", *lines, *settings, ""]))
        machine.spawn("nmbd", "--foreground", "--no-process-group", "-s", str(state / "smb.conf"), "-l", str(state))
        until(lambda: self.by_broadcast(machine.name), 30, f"nmbd on {machine.name} to answer")

    def nmblookup(self, *args: str) -> str:
        command = self.lab.client.command("nmblookup", "-s", "/dev/null", *args)
        return subprocess.run(command, capture_output=True, text=True, timeout=30, check=False).stdout

    def by_broadcast(self, name: str = "SHOP#20", broadcast: str = BROADCAST) -> list[str]:
        """Return the address in every response. The debug output includes the duplicates that nmblookup omits."""
        return re.findall(
            r"positive name query response from \S+ \( (\S+)",
            self.nmblookup("-d2", "--debug-stdout", "-B", broadcast, name),
        )

    def by_wins(self, name: str = "SHOP#20") -> list[str]:
        return re.findall(r"^(\S+) \S+<..>$", self.nmblookup("--recursion", "-U", WINS, name), re.MULTILINE)

    def wait_resolves(self, address: str, name: str = "SHOP") -> None:
        """Wait until both methods give exactly one answer. No broadcast may get two answers in the meantime."""

        def resolves(service: str) -> bool:
            answers = self.by_broadcast(service)
            assert len(answers) <= 1, answers
            return answers == self.by_wins(service) == [address]

        began = time.monotonic()
        for service in (f"{name}#20", name):
            until(lambda: resolves(service), 15, f"{service} to resolve to {address}")  # noqa: B023
        print(f"{name} resolves to {address} after {time.monotonic() - began:.1f} s")

    def assert_unknown(self, name: str = "SHOP") -> None:
        assert (self.by_broadcast(f"{name}#20"), self.by_wins(f"{name}#20"), self.by_wins(name)) == ([], [], [])

    def wait_message(self, code: str, **arguments: object) -> None:
        until(lambda: has_message(self.cluster.hasys("status"), code, **arguments), 45, f"the status to show {code}")


def test_name_follows_the_group_beside_nmbd_and_ends_with_it(tmp_path: Path) -> None:
    with lab_or_skip() as lab:
        network = Network(lab, tmp_path)
        cluster = network.cluster
        network.start_nmbd(cluster.machine("n1"))
        cluster.apply(group_manifest(GROUP) + address_manifest(f"{VIP}/24") + name_manifest())
        assert cluster.wait_redundant(GROUP) == "n1"
        network.wait_resolves(VIP)
        lab.client.run("ip", "route", "add", "255.255.255.255", "dev", "eth0")
        assert network.by_broadcast(broadcast="255.255.255.255") == [VIP]
        assert network.by_broadcast("shop") == [VIP]
        assert "10.77.0.1 n1<00>" in network.nmblookup("-U", "10.77.0.1", "n1")
        assert "SHOP            <20>" in network.nmblookup("-A", VIP)
        assert has_message(
            cluster.machine("n2").run(
                "sh",
                "-c",
                " ".join(cluster.command("doctor", "--config", str(cluster.folder / "n2/node.yaml"))) + " || true",
            ),
            "doctor.wins_server_responds",
            server=WINS,
        )

        cluster.hasys("switchover", GROUP, "--to", "n2")
        network.wait_resolves(VIP)
        network.start_nmbd(cluster.machine("n2"))  # This nmbd binds the virtual IP after hasys has.
        until(lambda: f"{VIP} SHOP<00>" in network.nmblookup("-U", VIP, "SHOP"), 10, "an answer to a directed query")
        cluster.machine("n2").kill("agent")
        network.wait_resolves(VIP)

        cluster.wait_redundant(GROUP)
        lab.power_off("n2")
        cluster.wait_running(GROUP, active="n1")
        network.wait_resolves(VIP)

        cluster.hasys("stop", GROUP)
        network.assert_unknown()
        cluster.hasys("start", GROUP)
        network.wait_resolves(VIP)
        cluster.apply(name_manifest("STORE"))
        network.wait_resolves(VIP, "STORE")
        network.assert_unknown()
        cluster.hasys("config", "delete", "netbiosname", "name")
        until(lambda: not network.by_wins("STORE"), 10, "the name to be released")
        network.assert_unknown("STORE")
        cluster.apply(name_manifest())
        network.wait_resolves(VIP)
        cluster.hasys("config", "delete", "group", GROUP)
        until(lambda: not network.by_wins("SHOP"), 10, "the name to be released")
        network.assert_unknown()


def test_name_moves_between_addresses_and_a_node_without_a_lease_does_not_answer(tmp_path: Path) -> None:
    with lab_or_skip() as lab:
        network = Network(lab, tmp_path)
        cluster = network.cluster
        addresses = "".join(
            address_manifest(f"{address}/24", f"ip-{node}").replace("eth0}", f"eth0, nodes: [{node}]}}")
            for node, address in (("n1", VIP), ("n2", OTHER_VIP))
        )
        cluster.apply(group_manifest(GROUP) + addresses + name_manifest(after=("ip-n1", "ip-n2")))
        assert cluster.wait_redundant(GROUP) == "n1"
        network.wait_resolves(VIP)
        cluster.hasys("switchover", GROUP, "--to", "n2")
        assert VIP not in network.by_wins()
        network.wait_resolves(OTHER_VIP)

        cluster.wait_redundant(GROUP)
        frozen = cluster.machine("n2").freeze("guard", "store")  # The agent keeps running, and learns nothing.
        cluster.wait_running(GROUP, active="n1")
        assert OTHER_VIP not in network.by_broadcast()
        network.wait_resolves(VIP)
        Machine.thaw(frozen)

        assert cluster.settle(GROUP) == "n1"
        lab.power_off("n1")
        cluster.wait_running(GROUP, active="n2")
        network.wait_resolves(OTHER_VIP)


def test_name_of_another_host_is_reported_and_a_claimed_name_is_defended(tmp_path: Path) -> None:
    with lab_or_skip() as lab:
        network = Network(lab, tmp_path)
        cluster = network.cluster
        owner = lab.machine("other", 60)
        network.start_nmbd(owner, "netbios aliases = SHOP", "interfaces = 10.77.0.60/24")
        until(lambda: network.by_broadcast(), 30, "the other host to answer")
        cluster.apply(
            group_manifest(GROUP) + address_manifest(f"{VIP}/24") + name_manifest(servers=(WINS, "10.77.0.54"))
        )
        cluster.wait_running(GROUP)
        network.wait_message("netbios.name_in_use", address="10.77.0.60")
        assert network.by_broadcast() == ["10.77.0.60"]
        owner.kill("nmbd")
        network.wait_resolves(VIP)
        network.wait_message("netbios.server_unreachable", server="10.77.0.54")

        network.start_nmbd(owner, "netbios aliases = SHOP", "interfaces = 10.77.0.60/24", f"wins server = {WINS}")
        until(lambda: network.by_wins("other"), 30, "the other host to register its names")
        until(lambda: has_message(cluster.hasys("events"), "netbios.other_address_removed"), 45, "the repair at WINS")
        for _ in range(10):
            assert network.by_broadcast() == network.by_wins() == [VIP]
