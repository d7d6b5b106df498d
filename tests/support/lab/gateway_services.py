"""Services on two nodes behind a router, each with a client that records which requests were acknowledged."""

import json
import shutil
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Any

import anyio

from hasys.guard import client as guard_client
from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.database import Writer
from hasys.lab.instruments import Instrument
from hasys.lab.shell import until
from hasys.resources.postgresql.data_copy_for_admin_inspection import PORT as INSPECTION_PORT
from tests.support.databases import postgresql_versions
from tests.support.lab import journal
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.replicated_directory import PATH, mount_node_disks
from tests.support.lab.router import GATEWAY_OPTIONS, Router

WAIT_SECONDS = 120.0
"""The time within which a service must recover, even on a busy machine."""


class Service(ABC):
    """A group on n1 and n2. Creating the object starts the group and its client."""

    group: str
    address: str
    client: Instrument

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self._since = cluster, 0.0

    def forget_requests(self) -> None:
        """Ignore the requests that have been sent so far, of which an earlier test may have quarantined some."""
        self._since = time.monotonic()

    def acknowledged(self, since: float = 0.0) -> set[int]:
        """Return the numbers of the requests, sent from the time ``since`` on, that the service has acknowledged."""
        requests, since = enumerate(self.client.questions()), max(since, self._since)
        return {number for number, request in requests if request.received and request.sent >= since}

    def missing(self, node: str) -> set[int]:
        """Return the acknowledged requests that the Active ``node`` lacks."""
        acknowledged = self.acknowledged()
        return acknowledged - self.stored(node)

    @abstractmethod
    def stored(self, node: str) -> set[int]:
        """Return the numbers of the requests in a node's data."""

    def quarantine_entries(self, node: str) -> list[Path]:
        """Return the files or whole databases that a node has quarantined."""
        return []

    def quarantined(self, node: str) -> set[int]:
        """Return the numbers of the requests in a node's quarantine."""
        return _parse_numbers(self._read_entry(node, entry) for entry in self.quarantine_entries(node))

    def _read_entry(self, node: str, entry: Path) -> str:
        return entry.read_text()


class AddressService(Service):
    """A virtual IP alone, which has no data."""

    group, address = "web", "10.77.0.100"

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        cluster.apply(group_manifest(self.group) + address_manifest(f"{self.address}/24"))
        self.client = cluster.lab.probe(self.address)

    def stored(self, node: str) -> set[int]:
        return self.acknowledged()


class DirectoryService(Service):
    """A program that appends each request to a file in a replicated directory."""

    group, address = "shop", "10.77.0.101"
    replication_port = 7413

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        mount_node_disks(cluster)
        command = [sys.executable, "-ISc", journal.SERVER_SCRIPT, f"{PATH}/journal", self.address]
        cluster.apply(
            group_manifest(self.group)
            + f"---\napiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {{name: data, group: {self.group}}}\n"
            + f"spec: {json.dumps({'path': PATH, 'exclude': ['local']})}\n"
            + address_manifest(f"{self.address}/24", name="shop-ip", group=self.group)
            + application_manifest(command, name="shop-app", group=self.group, extra={"after": ["data", "shop-ip"]})
        )
        self.client = Instrument(cluster.lab.client, journal.__name__, [self.address])
        cluster.lab.on_close(self.client.close)

    def stored(self, node: str) -> set[int]:
        return journal.parse(self._read_journal(node))[0]

    def count_torn_records(self, node: str) -> int:
        return len(journal.parse(self._read_journal(node))[1])

    def save_evidence(self, lost: Collection[int], target: Path) -> str:
        """Copy each node's replica below ``target``, and return its bytes around the first lost requests."""
        lines = [f"the replicas are saved in {target}"]
        target.mkdir(parents=True)
        for node in self.cluster.nodes:
            # The service goes on, so a file may vanish during the copy.
            subprocess.run(["cp", "-a", self.cluster.machine(node).disk / "srv", target / node], check=False)
            content = (target / node / "journal").read_bytes()
            lines += (f"{node}, write {number}, {journal.describe_gap(content, number)}" for number in sorted(lost)[:5])
        return "\n".join(lines)

    def _read_journal(self, node: str) -> bytes:
        return (self.cluster.machine(node).disk / "srv/journal").read_bytes()

    def quarantine_entries(self, node: str) -> list[Path]:
        return sorted(self.cluster.machine(node).disk.glob("srv/.hasys/kept-*/**/*journal"))


class DatabaseService(Service):
    """A replicated PostgreSQL that gets one row for each request."""

    group, address = "db", "10.77.0.102"
    replication_port = 5432

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        lab, first = cluster.lab, cluster.machine("n1")
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        for name in cluster.nodes:
            postgresql_versions.install(cluster.machine(name), starts=name == "n1")
        manifest = str(lab.record.data / "db.yaml")
        command = cluster.command(
            "new", "postgresql", "--address", f"{self.address}/24", "--save-to", manifest, "--apply"
        )
        first.run("env", f"HOME={first.disk}", *command, timeout=WAIT_SECONDS)
        passwords = shutil.copy(first.disk / ".pgpass", lab.record.data / "pgpass")  # The disk of n1 may fail.
        self.client = Writer(lab, self.address, passwords)

    def stored(self, node: str) -> set[int]:
        query = ("runuser", "-u", "postgres", "--", "psql", "-XAtqc", "select n from t")
        return _parse_numbers([self.cluster.machine(node).run(*query)])

    def quarantine_entries(self, node: str) -> list[Path]:
        versions = self.cluster.machine(node).disk.glob("var-lib-postgresql/*/main.quarantine/*/*/PG_VERSION")
        return sorted(file.parent for file in versions)

    def _read_entry(self, node: str, entry: Path) -> str:
        machine = self.cluster.machine(node)
        inside = Path("/var/lib/postgresql", entry.relative_to(machine.disk / "var-lib-postgresql"))
        pg_ctl = f"/usr/lib/postgresql/{(entry / 'PG_VERSION').read_text().strip()}/bin/pg_ctl -s -D {inside}"
        query = f"psql -h /tmp -p {INSPECTION_PORT} -XAtqc 'select n from t'"
        # pg_ctl returns while the server still replays its WAL.
        wait = f"timeout 60 sh -c 'until pg_isready -q -h /tmp -p {INSPECTION_PORT}; do sleep 0.2; done'"
        script = f"cd / && {pg_ctl} -l /dev/null start && {wait} && {query} && {pg_ctl} stop"
        return machine.run("runuser", "-u", "postgres", "--", "sh", "-c", script, timeout=WAIT_SECONDS)


def _parse_numbers(texts: Iterable[str]) -> set[int]:
    return {int(word) for text in texts for word in text.split()}


class GatewayServices:
    """Two nodes under the policy ``gateway``, their router, and some services."""

    def __init__(self, lab: Lab, kinds: Sequence[type[Service]], profile: str = "fast") -> None:
        self.lab, self.router = lab, Router(lab)
        self.cluster = Cluster(lab, witness=None, profile=profile, options=GATEWAY_OPTIONS)
        self.cluster.start()
        self.cluster.wait_ready(WAIT_SECONDS)
        self.services = [kind(self.cluster) for kind in kinds]

    def settle(self) -> tuple[str, str]:
        """Undo all faults, and wait until every group runs on one node and could fail over.

        Return the Active and the Standby.
        """
        self.router.restore()
        for machine in map(self.cluster.machine, self.cluster.nodes):
            if machine.on:
                machine.run("nft", "-f", "-", feed="table ip fault {}\ndelete table ip fault\n")
        actives = [self.cluster.settle(service.group, timeout=WAIT_SECONDS) for service in self.services]
        active = actives[0]
        (standby,) = set(self.cluster.nodes) - {active}
        self.move_to(active)
        return active, standby

    def move_to(self, node: str) -> None:
        """Switch the groups over to a node if necessary, and wait until the other node could take them over."""
        groups = {service.group for service in self.services}
        for group in sorted(groups):
            if self.cluster.wait_settled(group, timeout=WAIT_SECONDS) != node:
                self.cluster.hasys("switchover", group, "--to", node, timeout=WAIT_SECONDS)
        (standby,) = set(self.cluster.nodes) - {node}
        until(lambda: set(self.gateway_status(standby)["armed"]) == groups, WAIT_SECONDS, f"{standby} to be armed")
        self.wait_for_answers()

    def block_ports(self, node: str, *ports: int) -> None:
        """Drop the TCP traffic of these ports between a node and its peer, until :meth:`settle` is called."""
        (peer,) = (self.cluster.machine(name) for name in self.cluster.nodes if name != node)
        source = f"ip saddr {{ {peer.address(0)}, {peer.address(1)} }}"
        rules = "".join(f"{source} tcp {field} {port} drop\n" for port in ports for field in ("sport", "dport"))
        table = f"table ip fault {{\nchain input {{\ntype filter hook input priority 0\n{rules}}}\n}}\n"
        self.cluster.machine(node).run("nft", "-f", "-", feed=table)

    def gateway_status(self, node: str) -> dict[str, Any]:
        """Return the state of the gateway protocol in a node's guard."""

        async def query() -> dict[str, Any]:
            path = self.cluster.machine(node).root / f"run/hasys/demo-{node}/guard.sock"
            async with guard_client.connect(path) as connection:
                return dict((await connection.status())["gateway"])

        return anyio.run(query)

    def wait_for_answers(self) -> None:
        """Wait until every service has acknowledged a request that is sent from now on."""
        since = time.monotonic()
        for service in self.services:
            service.client.wait_answer(WAIT_SECONDS, since)
