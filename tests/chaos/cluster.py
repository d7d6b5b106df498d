"""A cluster of three real store processes on loopback addresses, whose connections a test can redirect.

Each node and the client have their own view of the other nodes' addresses, which may point to proxies.
"""

import asyncio
import secrets
import signal
import time
from collections.abc import Iterable, Mapping
from pathlib import Path

import yaml

from hasys.api.client import Client, Context
from hasys.config import API_PORT, LEASE_PORT, RAFT_PORT
from hasys.lease.wire import derive_key
from hasys.model.errors import TimedOut, Unavailable
from tests.support.certs import CertificateFiles, ClusterCa, issue, make_ca
from tests.support.fork_server import Process, shared_fork_server
from tests.support.ports import free_subnet

NAMES = ("n1", "n2", "n3")
CLIENT = "client"
CLUSTER = "chaos"


class StoreCluster:
    """Writes the configuration of three store processes, and starts, signals and kills them. Root is not required."""

    def __init__(self, directory: Path, *, network: str = "") -> None:
        self.directory = directory
        self.network = network or free_subnet()
        self.views: dict[str, dict[str, str]] = {}
        """For each viewer (a node or the client), the address it uses for each node if that is not the node's own."""
        self._processes: dict[str, Process] = {}
        self._cluster_id = secrets.token_hex(8)
        self._cluster_ca: ClusterCa = make_ca(self._cluster_id)
        self._lease_secret = secrets.token_bytes(32)
        self._admin: CertificateFiles | None = None
        self.data_dirs: Mapping[str, Path] = {}
        """The data directory of each node that does not keep its data below its own directory."""

    def address(self, name: str) -> str:
        """Return the address on which the node actually listens."""
        return f"{self.network}.{NAMES.index(name) + 1}"

    def write_configs(self) -> None:
        """Write the certificates, secrets and node.yaml of every node."""
        self._admin = issue(self._cluster_ca, self.directory / CLIENT, "admin", ou="admin")
        for name in NAMES:
            self._write_node(name)

    def _write_node(self, name: str) -> None:
        directory = self.directory / name
        addresses = {self.address(name), *(view[name] for view in self.views.values() if name in view)}
        issue(self._cluster_ca, directory, name, ips=tuple(sorted(addresses)))
        for file, secret in (
            ("lease.secret", self._lease_secret), ("node.secret", derive_key(self._lease_secret, name)),
        ):  # fmt: skip
            (directory / file).touch(mode=0o600)
            (directory / file).write_text(secret.hex())
        view = self.views.get(name, {})
        members = [
            {"name": n, "role": "Voter", "addresses": [view.get(n, self.address(n))],
             "apiPort": API_PORT, "raftPort": RAFT_PORT, "leasePort": LEASE_PORT}
            for n in NAMES
        ]  # fmt: skip
        config = {
            "cluster": CLUSTER, "clusterId": self._cluster_id, "node": name, "members": members,
            "dataDir": str(self.data_dirs.get(name, directory / "data")), "runDir": str(directory / "run"),
        }  # fmt: skip
        (directory / "node.yaml").write_text(yaml.safe_dump(config))

    def context(self, names: Iterable[str] = NAMES) -> Context:
        """Return the client context with which an administrator reaches the given nodes."""
        assert self._admin is not None, "write() first"
        view = self.views.get(CLIENT, {})
        servers = tuple(f"{view.get(name, self.address(name))}:{API_PORT}" for name in names)
        return Context(CLUSTER, servers, self._admin.ca, self._admin.certificate, self._admin.key)

    # ------------------------------------------------------------ processes
    @property
    def running(self) -> list[str]:
        """The nodes whose process has been started and has not exited."""
        return [name for name, process in self._processes.items() if process.poll() is None]

    def start(self, names: Iterable[str] = NAMES) -> None:
        """Start each of the given stores that is not already running."""
        for name in sorted(set(names) - set(self.running)):
            config, log = self.directory / name / "node.yaml", self.directory / f"{name}.log"
            self._processes[name] = shared_fork_server().start_store(config, log)

    def signal(self, name: str, number: signal.Signals) -> None:
        """Send a signal to a node's store."""
        self._processes[name].send_signal(number)

    def kill(self, names: Iterable[str]) -> None:
        """Send SIGKILL to all of the given stores before waiting for any of them."""
        processes = [self._processes[name] for name in names if name in self._processes]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def close(self) -> None:
        """Kill every store."""
        self.kill(tuple(self._processes))

    async def wait_ready(self, timeout: float) -> None:
        """Wait until the cluster answers requests and lists all of its nodes.

        Raise ``Unavailable`` or ``TimedOut`` if it still does not answer after ``timeout`` seconds.
        """
        deadline = time.monotonic() + timeout
        async with Client(self.context()) as client:
            while True:
                try:
                    nodes = await client.list("Node", timeout=1.0)
                    if len(nodes.objects) == len(NAMES):
                        return
                except Unavailable, TimedOut:
                    if time.monotonic() > deadline:
                        raise
                await asyncio.sleep(0.05)

    def log(self, name: str) -> str:
        """Return the output of the node's store so far."""
        return (self.directory / f"{name}.log").read_text(errors="replace")
