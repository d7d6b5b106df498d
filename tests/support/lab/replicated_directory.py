"""A cluster whose group has a replicated directory, a server that writes into it, and a client."""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest, group_of
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.volatile_machine import VolatileMachine

PATH = "/srv"
"""The replicated directory. It exists and is empty on every Debian system, and each lab machine gets its own."""
VIP = "10.77.0.100"
SERVER_SCRIPT = f"""
import os, socket, sys
log = os.open("{PATH}/journal", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o640)
door = socket.create_server(("", 7000))
while True:
    client, _ = door.accept()
    with client, client.makefile("rwb", buffering=0) as talk:
        for line in talk:
            os.write(log, line.rjust(16))
            if int(line) % 10 == 0:
                os.fsync(log)
            if int(line) % 50 == 0:
                with open("{PATH}/new", "w") as new:
                    new.write(line.decode())
                os.rename("{PATH}/new", "{PATH}/last")
            talk.write(line)
"""
"""A server that acknowledges each number after it has appended the number to the journal.

The padding keeps each record within one page, because a server that dies can leave a write cut off at a page boundary.
"""
CLIENT_SCRIPT = """
import socket, sys, time
number = int(sys.argv[1])
while True:
    try:
        with socket.create_connection((sys.argv[2], 7000), 1) as door, door.makefile("rwb", buffering=0) as talk:
            door.settimeout(5)
            while True:
                number += 1
                talk.write(b"%d\\n" % number)
                if int(talk.readline()) == number:
                    print(number, flush=True)
                time.sleep(0.002)
    except (OSError, ValueError):
        time.sleep(0.05)
"""


@dataclass
class DirectoryWorkload:
    """The running group ``shop`` with its replicated directory, and the record of its client."""

    cluster: Cluster
    ack_log: Path
    """The file that lists the acknowledged numbers."""
    policy: str = ""
    """The policy of two nodes without a witness, or empty if the cluster has a witness."""

    def start_client(self, address: str = VIP) -> None:
        """Start a client that writes until it is killed, and wait for its first acknowledgements."""
        self.ack_log.touch()
        self.cluster.lab.client.spawn("sh", "-c", f"exec python3 -c '{CLIENT_SCRIPT}' 0 {address} > {self.ack_log}")
        until(lambda: len(self.acknowledged()) > 20, 20, "the client to be answered")

    def machine(self, name: str) -> Machine:
        return self.cluster.machine(name)

    def replica_path(self, name: str) -> Path:
        """Return the path of a node's replica on its backing disk."""
        return self.machine(name).disk / "srv"

    def replica_states(self) -> Mapping[str, str]:
        """Return the state of each node's replica."""
        resources = group_of(self.cluster.status(), "shop")["resources"]
        replicas = next(entry for entry in resources if entry["kind"] == "ReplicatedDirectory").get("copies", ())
        return {entry["node"]: entry["state"] for entry in replicas}

    def wait_in_sync(self, timeout: float = 40.0) -> str:
        """Wait until both replicas are in sync, and return the Active."""
        active = self.cluster.wait_running("shop", timeout=timeout)
        if self.policy != "safe":
            active = self.cluster.wait_redundant("shop", timeout)
        until(
            lambda: sorted(self.replica_states().values()) == ["InStep", "Writing"],
            timeout,
            "both replicas to be in sync",
        )
        return active

    def acknowledged(self) -> set[int]:
        return {int(line) for line in self.ack_log.read_text().split()}

    def missing(self, node: str) -> set[int]:
        """Return the acknowledged numbers that are missing from the journal of a node's replica."""
        acknowledged = self.acknowledged()
        return acknowledged - {int(line) for line in (self.replica_path(node) / "journal").read_text().split()}


def manifest(address: str = VIP, **directory_spec: Any) -> str:
    """Return the manifests of the group, with its directory, address and application."""
    spec = {"path": PATH, **directory_spec}
    return (
        group_manifest("shop")
        + "---\napiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {name: data, group: shop}\n"
        + f"spec: {json.dumps(spec)}\n"
        + address_manifest(f"{address}/24", name="shop-ip", group="shop")
        + application_manifest(
            ["python3", "-c", SERVER_SCRIPT], name="shop-app", group="shop", extra={"after": ["data", "shop-ip"]}
        )
    )


def mount_node_disks(cluster: Cluster) -> None:
    for name in cluster.nodes:
        mount_disk(cluster.machine(name))


def mount_disk(machine: Machine) -> None:
    """Give a machine its own directory at :data:`PATH`. The mount also returns after a reboot."""
    backing_dir = machine.disk / "srv"
    (backing_dir / "local").mkdir(parents=True)
    machine.devices[PATH] = str(backing_dir)
    machine.run("mount", "--bind", str(backing_dir), PATH)
    if isinstance(machine, VolatileMachine):
        # The servers acknowledge unsynced writes, to show that these are replicated too. A power cut of the last
        # replica would rightly lose them. The life-cycle test syncs every write, and spares no file.
        machine.spared.append(backing_dir / "journal")


@contextmanager
def directory_workload(
    policy: str = "", *options: str, before_start: Callable[[Cluster], None] = lambda _: None, **directory_spec: Any
) -> Iterator[DirectoryWorkload]:
    """Yield a workload whose two replicas are in sync and whose client is writing.

    :param policy: if given, the cluster has two nodes with this policy and no witness.
    :param options: further options of ``hasys init``.
    :param before_start: is called between ``hasys init`` and the first start.
    :param directory_spec: further fields for the spec of the directory.
    """
    with lab_or_skip() as lab:
        init_options = ("--policy", policy, *options)
        cluster = Cluster(lab, witness=None, profile="fast", options=init_options) if policy else Cluster(lab)
        before_start(cluster)
        cluster.start()
        mount_node_disks(cluster)
        cluster.wait_ready()
        cluster.apply(manifest(exclude=["local"], **directory_spec))
        workload = DirectoryWorkload(cluster, lab.record.data / "answered", policy)
        workload.wait_in_sync()
        workload.start_client()
        yield workload
