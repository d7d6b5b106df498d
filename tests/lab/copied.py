"""A cluster whose group has a replicated directory, and a program that writes into it."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest, group_of
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.lab.stage import lab_or_skip
from tests.lab.watched import Cluster

PATH = "/srv"
"""There on every Debian, and empty: each machine of a lab gets one of its own."""
VIP = "10.77.0.100"
SERVER_SCRIPT = f"""
import os, socket, sys
log = os.open("{PATH}/journal", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o640)
door = socket.create_server(("", 7000))
while True:
    client, _ = door.accept()
    with client, client.makefile("rwb", buffering=0) as talk:
        for line in talk:
            os.write(log, line)
            if int(line) % 10 == 0:
                os.fsync(log)
            if int(line) % 50 == 0:
                with open("{PATH}/new", "w") as new:
                    new.write(line.decode())
                os.rename("{PATH}/new", "{PATH}/last")
            talk.write(line)
"""
"""Answers a number when it stands in the journal."""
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
    """It runs."""

    cluster: Cluster
    ack_log: Path
    """The numbers that were answered."""
    policy: str = ""
    """Of two nodes without a witness."""

    def start_client(self, address: str = VIP) -> None:
        """A client begins, and does not stop."""
        self.ack_log.touch()
        self.cluster.lab.client.spawn("sh", "-c", f"exec python3 -c '{CLIENT_SCRIPT}' 0 {address} > {self.ack_log}")
        until(lambda: len(self.acknowledged()) > 20, 20, "the client to be answered")

    def machine(self, name: str) -> Machine:
        return self.cluster.machine(name)

    def replica_path(self, name: str) -> Path:
        """The copy of a node, as it lies on its disk."""
        return self.machine(name).disk / "srv"

    def replica_states(self) -> Mapping[str, str]:
        """Node -> state of its copy."""
        resources = group_of(self.cluster.status(), "shop")["resources"]
        replicas = next(entry for entry in resources if entry["kind"] == "ReplicatedDirectory").get("copies", ())
        return {entry["node"]: entry["state"] for entry in replicas}

    def wait_in_sync(self, timeout: float = 40.0) -> str:
        """Every copy has everything; returns the Active."""
        active = self.cluster.wait_running("shop", timeout=timeout)
        if self.policy != "safe":
            active = self.cluster.wait_redundant("shop", timeout)
        until(
            lambda: sorted(self.replica_states().values()) == ["InStep", "Writing"],
            timeout,
            "both copies to be in step",
        )
        return active

    def acknowledged(self) -> set[int]:
        return {int(line) for line in self.ack_log.read_text().split()}

    def missing(self, node: str) -> set[int]:
        """What was answered and is not in the journal of that copy."""
        acknowledged = self.acknowledged()
        return acknowledged - {int(line) for line in (self.replica_path(node) / "journal").read_text().split()}


def manifest(address: str = VIP, **directory_spec: Any) -> str:
    """The group: directory, address, program."""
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
    """Each node has a directory of its own at that path, also after its next start."""
    for name in cluster.nodes:
        machine = cluster.machine(name)
        backing_dir = machine.disk / "srv"
        (backing_dir / "local").mkdir(parents=True)
        machine.devices[PATH] = str(backing_dir)
        machine.run("mount", "--bind", str(backing_dir), PATH)


@contextmanager
def directory_workload(
    policy: str = "", *options: str, before_start: Callable[[Cluster], None] = lambda _: None, **directory_spec: Any
) -> Iterator[DirectoryWorkload]:
    """Both copies in step, and a client that writes. ``policy``: two nodes without a witness; ``options`` of ``hasys
    init``; ``before_start``: what an operator does between that and the first start; ``directory_spec``: more of its spec."""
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
