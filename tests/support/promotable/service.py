"""A lab cluster that runs one of the promotable examples, while a client writes to it."""

import os
import re
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import combinations, pairwise
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.cluster import group_of
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from hasys.linux import cgroup, procfs
from tests import ROOT
from tests.support.lab.environment import VIP, lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.promotable import client
from tests.support.promotable.products import Product

TIMEOUT_SECONDS = 120.0


class PromotableService:
    """The cluster, and the evidence that the client collects."""

    def __init__(self, cluster: Cluster, product: Product) -> None:
        self.cluster, self.lab, self.product, self.group = cluster, cluster.lab, product, product.group
        self._log = self.lab.record.data / "writer.log"
        self._log.touch()
        self._excused: list[tuple[str, float, float]] = []

    def install(self) -> None:
        """Give each node its own configuration and data, and let it resolve the names of the others."""
        machines = [self.cluster.machine(name) for name in self.cluster.nodes]
        hosts = "127.0.0.1 localhost\n" + "".join(f"{machine.address()} {machine.name}\n" for machine in machines)
        for machine in machines:
            for path in self.product.directories:
                directory = self._private_path(machine, path)
                directory.mkdir()
                if path.startswith("/var/lib/"):
                    shutil.chown(directory, self.product.user, self.product.user)
            self._private_path(machine, "/etc/hosts").write_text(hosts)
            self._private_path(machine, "/etc/nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
            for path in (*self.product.directories, "/etc/hosts", "/etc/nsswitch.conf"):
                machine.devices[path] = str(self._private_path(machine, path))
                machine.run("mount", "--bind", machine.devices[path], path)
            self.product.install(machine)

    @staticmethod
    def _private_path(machine: Machine, path: str) -> Path:
        return machine.disk / path.strip("/").replace("/", "-")

    def manifest(self) -> str:
        """Return the example, for the lab's nodes and address."""
        text = (ROOT / f"examples/promotable/{self.product.name}.yaml").read_text()
        if "n3" in self.cluster.nodes:
            text = text.replace("priority: 50}", "priority: 50}, {name: n3, priority: 10}").replace("n1 n2", "n1 n2 n3")
        return re.sub(r"192\.0\.2\.\d+", VIP, text)

    def start_client(self) -> None:
        nodes = (f"{name}={self.cluster.machine(name).address()}" for name in self.cluster.nodes)
        self.lab.client.spawn(sys.executable, "-IS", client.__file__, self.product.name, str(self._log), VIP, *nodes)

    # ------------------------------------------------------------ the client's log
    def _read_log(self, kind: str) -> list[list[str]]:
        lines = self._log.read_text().split("\n")[:-1]
        return [fields[1:] for fields in map(str.split, lines) if fields[0] == kind]

    def acknowledged(self) -> dict[int, float]:
        """Return the numbers whose write was acknowledged, each with the time of the acknowledgment."""
        return {int(number): float(at) for number, at in self._read_log("ack")}

    def wait_for_writes(self) -> None:
        """Wait until the client has completed ten more writes."""
        count = len(self.acknowledged()) + 10
        self.until(lambda: len(self.acknowledged()) >= count, "the client to write")

    def longest_outage(self, since: float) -> float:
        times = [since, *(at for at in self.acknowledged().values() if at > since)]
        return max((later - earlier for earlier, later in pairwise(times)), default=0.0)

    def find_lost_writes(self, node: str) -> dict[int, float]:
        """Return the acknowledged writes that the node lacks."""
        acknowledged = self.acknowledged()
        present = self.product.read_numbers(self.cluster.machine(node))
        return {number: at for number, at in acknowledged.items() if number not in present}

    def assert_one_primary(self) -> None:
        """Assert that no two nodes were primaries at once."""
        samples: dict[tuple[str, str], list[tuple[float, float]]] = {}
        for node, period, sent, received in self._read_log("primary"):
            if not any(node == name and start <= float(received) <= end for name, start, end in self._excused):
                samples.setdefault((node, period), []).append((float(sent), float(received)))
        assert samples, "the client never saw a primary"
        # A node was the primary at some time during each request, and so from the first response to the last request.
        bounds = ((node, times[0][1], times[-1][0]) for (node, _), times in samples.items())
        periods = [(node, min(first, last), max(first, last)) for node, first, last in bounds]
        for (node, start, end), (other, other_start, other_end) in combinations(periods, 2):
            assert node == other or end < other_start or other_end < start, f"{node} and {other} were both primaries"

    # ------------------------------------------------------------ the cluster
    def until(self, condition: Callable[[], object], what: str) -> None:
        until(condition, TIMEOUT_SECONDS, what)

    def describe(self) -> str:
        """Return what helps to understand a failure."""
        commands = (("events", "--limit", "60"), ("config", "get", "ocf", "-o", "yaml"))
        results = [self.cluster.on_node(self._any_node(), *command) for command in commands]
        return "\n".join(result.stdout.partition("notifications:")[0] + result.stderr for result in results)

    def _any_node(self) -> str:
        return next(name for name in self.cluster.nodes if self.cluster.machine(name).on)

    def latest_status(self) -> dict[str, Any]:
        """Return the group in the latest status that the client has received."""
        return group_of(self.cluster.wait(lambda status: status["groups"], TIMEOUT_SECONDS, "a status"), self.group)

    def resource_message(self) -> str:
        """Return what ``hasys status`` says about the promotable resource."""
        return _resource_message(self.latest_status())

    def pids(self, node: str) -> list[int]:
        """Return the host's process IDs of the database server on a node."""
        pids = self.cluster.machine(node).processes()
        return [pid for pid in pids if procfs.read_value(f"/proc/{pid}/comm") in self.product.process_names]

    def kill(self, node: str) -> None:
        for pid in self.pids(node):
            os.kill(pid, signal.SIGKILL)

    def is_promoted(self, node: str) -> bool:
        """Return whether the node has processes in the cgroup of a promoted instance."""
        return cgroup.is_populated(f"{self.cluster.machine(node).cgroup}/hasys.*/groups/{self.group}")

    @contextmanager
    def excusing(self, node: str) -> Iterator[None]:
        """Allow the node to be a second primary while the block runs."""
        start = time.monotonic()
        yield
        self._excused.append((node, start, time.monotonic() + client.TIMEOUT_SECONDS))

    def wait_settled(self, repair: Callable[[], None] = lambda: None) -> str:
        """Wait until the client writes and every other node can take over with the latest data. Return the Active.

        ``repair`` is called repeatedly meanwhile.
        """

        def find_active(group: Mapping[str, Any], latest: int) -> str:
            standbys = [name for name in self.cluster.nodes if name != group["active"]]
            is_settled = (
                group["phase"] == "Running"
                and group["redundant"]
                and _resource_message(group).endswith(f"can be promoted on {', '.join(standbys)}")
                and all(latest in self.product.read_numbers(self.cluster.machine(name)) for name in standbys)
            )
            return str(group["active"]) if is_settled else ""

        def check() -> str:
            repair()
            latest = max(self.acknowledged())
            self.wait_for_writes()
            try:  # The feed of statuses is cheap, but can be older than the last fault.
                return find_active(self.latest_status(), latest) and find_active(self.cluster.group(self.group), latest)
            except LabError:
                return ""

        self.cluster.wait_ready(TIMEOUT_SECONDS)
        self.wait_for_writes()
        return until(check, TIMEOUT_SECONDS, "every Standby to follow the primary")


def _resource_message(group: Mapping[str, Any]) -> str:
    return str(next(entry for entry in group["resources"] if entry["kind"] == "OcfResource").get("message", ""))


@contextmanager
def promotable_service(
    product: Product, nodes: Sequence[str] = ("n1", "n2"), profile: str = "default"
) -> Iterator[PromotableService]:
    """Yield a cluster on which the product is installed but not applied. Two nodes get a witness."""
    if not product.is_installed:
        pytest.skip(f"needs resource-agents and {product.program}: make promotable")
    with lab_or_skip() as lab:
        cluster = Cluster(lab, nodes=nodes, witness="w" if len(nodes) == 2 else None, profile=profile)
        cluster.start()
        service = PromotableService(cluster, product)
        service.install()
        cluster.wait_ready()
        service.start_client()
        try:
            yield service
        finally:
            if any(cluster.machine(name).on for name in nodes):
                print(service.describe())
