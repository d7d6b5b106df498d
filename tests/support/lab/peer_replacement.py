"""A two-node cluster with a replicated directory and a database, in which a machine can be replaced."""

import json
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

from hasys.lab.cluster import has_standby, hasys_command
from hasys.lab.database import Writer
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from hasys.reconciler.replicas import two_node_record_file
from tests.support.databases import postgresql_versions
from tests.support.lab import replicated_directory
from tests.support.lab.commands import CommandResult, run_hasys, start_at_boot
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.joining import JOIN_COMMAND_PATTERN
from tests.support.lab.replicated_directory import DirectoryWorkload

WAIT_SECONDS = 90.0
SHOP_ADDRESS, DATABASE_ADDRESS = replicated_directory.VIP, "10.77.0.101"


class Pair:
    """The nodes n1 and n2, each with its own cluster directory, and the clients of the groups ``shop`` and ``db``."""

    def __init__(self, cluster: Cluster, *, has_database: bool) -> None:
        self.cluster, self.lab, self.has_database = cluster, cluster.lab, has_database
        self.groups = ("shop", "db") if has_database else ("shop",)
        self.machines: dict[str, Machine] = {}
        """The machine that is each node now."""
        self.shop = DirectoryWorkload(cluster, self.lab.record.data / "answered")
        self.writer: Writer | None = None

    def home(self, machine: Machine | str) -> Path:
        return self.lab.record.data / f"home-{machine if isinstance(machine, str) else machine.name}"

    def run(self, machine: Machine, *args: str, timeout: float = WAIT_SECONDS) -> CommandResult:
        """Run hasys on a machine with that machine's own client settings."""
        return run_hasys(machine, ("--context", str(self.home(machine) / "client"), *args), timeout=timeout)

    def check(self, node: str, *args: str) -> str:
        """Run hasys on a node, assert that it succeeds, and return its output."""
        try:
            result = self.run(self.machines[node], *args)
        except TimeoutError as e:
            raise TimeoutError(f"{args}: {e}{self.describe_nodes()}") from None
        print(f"{time.strftime('%T')} {node}# hasys {' '.join(args)}")
        assert result.status == 0, f"{result.out}{result.err}{self.describe_nodes()}"
        return result.out

    def describe_nodes(self) -> str:
        """Return the status and the log of each running node."""
        return "".join(
            f"\n--- {m.name}\n{self.run(m, 'status').out}{m.tail(60)}" for m in self.machines.values() if m.on
        )

    def status(self, node: str) -> dict[str, Any]:
        """Return the status as a node sees it, or an empty one while its store restarts."""
        output = self.run(self.machines[node], "status", "-o", "json").out
        status: dict[str, Any] = json.loads(output) if output else {"cluster": {"quorum": False}, "groups": []}
        return status

    def wait(self, condition: Callable[[], object], what: str) -> None:
        """Wait for a condition. A timeout shows the status and the logs of both nodes."""
        try:
            until(condition, WAIT_SECONDS, what)
        except TimeoutError as e:
            raise TimeoutError(f"{e}{self.describe_nodes()}") from None

    def wait_for_clients(self) -> None:
        """Wait until each client has had further writes acknowledged."""
        before, since, writer = len(self.shop.acknowledged()), time.monotonic(), self.writer
        self.wait(lambda: len(self.shop.acknowledged()) > before + 50, "writes to the directory")
        self.wait(lambda: writer is None or any(q.received for q in writer.questions(since)), "commits")

    def wait_in_sync(self, active: str) -> None:
        """Wait until every group runs on ``active`` and the other node has all its data."""

        def is_in_sync() -> bool:
            status = self.status(active)
            groups = [g for g in status["groups"] if (g["phase"], g.get("active")) == ("Running", active)]
            if not status["cluster"]["quorum"] or len(groups) < len(self.groups):
                return False
            # After a reboot, the store can still have the records from before the failure.
            replicas = {c["node"]: c["state"] for g in groups for r in g["resources"] for c in r.get("copies", ())}
            policy = status["cluster"].get("policy")
            return (
                (policy == "safe" or all(map(has_standby, groups)))
                and replicas == {active: "Writing", peer_of(active): "InStep"}
                and (not (self.has_database and policy) or self._database_roles() == {(active, peer_of(active))})
            )

        self.wait_for_clients()
        self.wait(is_in_sync, f"all groups to run on {active} and to be in sync")

    def _database_roles(self) -> set[tuple[str, str]]:
        """Return the primary and the synchronous standby according to each node's own record."""
        files = (next(self.home(m).glob("*/data/replica-record.*.json"), Path()) for m in self.machines.values())
        return {(local.record.primary, local.record.partner) for local in map(two_node_record_file.read, files)}

    def start_directory_client(self) -> None:
        """Start the client of ``shop``, which also records the time of each acknowledgement."""
        ack = "print(number, flush=True)"
        script = replicated_directory.CLIENT_SCRIPT.replace(ack, f"{ack}; print(time.monotonic(), file=sys.stderr)")
        self.shop.ack_log.touch()
        redirected = f'exec "$@" >{self.shop.ack_log} 2>{self.shop.ack_log}.times'
        self.lab.client.spawn("sh", "-c", redirected, "sh", "python3", "-c", script, "0", SHOP_ADDRESS)

    def longest_write_pause(self, since: float) -> float:
        """Return the longest time between two acknowledged writes to the directory."""
        lines = Path(f"{self.shop.ack_log}.times").read_text().splitlines()[:-1]
        return max(later - earlier for earlier, later in pairwise(map(float, lines)) if later > since)

    def lose(self, node: str) -> None:
        """Power a node off, and wait until its peer serves every group."""
        survivor = peer_of(node)
        status = self.status(survivor)
        self.lab.power_off(self.machines[node].name)
        self.wait(lambda: not self.status(survivor)["cluster"]["quorum"], "the loss of quorum")
        for group in status["groups"]:
            if group["active"] == node and status["cluster"]["policy"] == "safe":
                args = ("failover", group["name"], "--force", "--to", survivor, "--yes")
                self.wait(lambda: self.run(self.machines[survivor], *args).status == 0, "a failover")  # noqa: B023
        self.wait_for_clients()

    def assert_nothing_lost(self, node: str) -> None:
        acknowledged = self.shop.acknowledged()
        stored = (self.machines[node].disk / "srv" / "journal").read_text().split()
        assert not acknowledged - set(map(int, stored))
        assert self.writer is None or self.writer.lost() == 0

    def replace_arguments(self, node: str, host: int, *options: str) -> tuple[str, ...]:
        return ("node", "replace", node, node, "--address", f"10.77.0.{host},10.78.0.{host}", *options)

    def start_replacement(self, node: str, host: int, *options: str) -> tuple[subprocess.Popen[bytes], str]:
        """Start ``hasys node replace`` on the survivor, and return its process and the token that it prints."""
        survivor = self.machines[peer_of(node)]
        output = self.lab.record.data / "replace.out"
        output.write_text("")
        argv = (*hasys_command(), "--context", str(self.home(survivor) / "client"))
        arguments = self.replace_arguments(node, host, "--yes", *options)
        process = survivor.spawn("sh", "-c", f'exec "$@" >{output} 2>&1', "sh", *argv, *arguments)
        self.wait(lambda: "waiting for" in output.read_text() or process.poll() is not None, "a token")
        found = JOIN_COMMAND_PATTERN.search(output.read_text())
        assert found, output.read_text()
        return process, found[2].split()[1]

    def finish_replacement(self, process: subprocess.Popen[bytes]) -> str:
        """Wait until ``hasys node replace`` has succeeded, and return its output."""
        self.wait(lambda: process.poll() is not None, "the end of the replacement")
        output = (self.lab.record.data / "replace.out").read_text()
        assert process.returncode == 0, output
        return output

    def add_machine(self, name: str, host: int) -> Machine:
        """Power on a machine that has the software of the groups, but no data."""
        same_address = {n: m for n, m in self.lab.machines.items() if m.spec.host == host}
        for other in same_address:
            del self.lab.machines[other]
        machine = self.lab.machine(name, host)
        self.lab.machines.update(same_address)
        self.install_software(machine)
        return machine

    def install_software(self, machine: Machine, *, starts: bool = False) -> None:
        replicated_directory.mount_disk(machine)
        if self.has_database:
            postgresql_versions.install(machine, starts=starts)

    def join(
        self, machine: Machine, node: str, token: str, before_start: Callable[[Path], None] = lambda _: None
    ) -> None:
        """Run ``hasys join`` on a machine, and start hasys there as systemd would."""
        result = run_hasys(machine, ("join", token, "--base-dir", str(self.home(machine))))
        assert result.status == 0, result.err
        self.machines[node] = machine
        before_start(self.home(machine) / node / "node.yaml")
        self.start_hasys(node)

    def start_hasys(self, node: str) -> None:
        machine = self.machines[node]
        start_at_boot(machine, ("node", "run", "--config", str(self.home(machine) / node / "node.yaml")))

    def power_on(self, node: str) -> None:
        self.lab.power_on(self.machines[node].name)
        if self.machines[node].name != node:  # The lab starts hasys only on the original machines.
            self.start_hasys(node)


def service_processes(machine: Machine) -> list[int]:
    """Return the processes of the application, the directory worker and the database server."""
    markers = (b"create_server", b"hasys.directories", b"bin/postgres\0")
    commands = {pid: read_command(pid) for pid in machine.processes()}
    return sorted(pid for pid, command in commands.items() if any(marker in command for marker in markers))


def read_command(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:  # The process has exited.
        return b""


def peer_of(node: str) -> str:
    return "n2" if node == "n1" else "n1"


@contextmanager
def running_pair(
    policy: str,
    *options: str,
    has_database: bool = True,
    before_start: Callable[[Cluster], object] = lambda _: None,
    profile: str = "",
) -> Iterator[Pair]:
    """Yield a pair whose groups run on n1, are in sync, and are being written to. No policy means a witness."""
    with lab_or_skip() as lab:
        if policy:
            cluster = Cluster(lab, witness=None, profile=profile or "fast", options=("--policy", policy, *options))
        else:
            cluster = Cluster(lab, profile=profile or "default", options=options)
        before_start(cluster)
        pair = Pair(cluster, has_database=has_database)
        for node in cluster.nodes:
            for shared in ("ca", "client"):
                shutil.copytree(cluster.folder / shared, pair.home(node) / shared)
            (cluster.folder / node).rename(pair.home(node) / node)
            (cluster.folder / node).symlink_to(pair.home(node) / node)
        cluster.start()
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        for node in cluster.nodes:
            pair.machines[node] = cluster.machine(node)
            pair.install_software(cluster.machine(node), starts=node == "n1")
        cluster.wait_ready()
        cluster.apply(replicated_directory.manifest(exclude=["local"], bothMayWrite=policy == "alone-allowed"))
        if has_database:
            first = cluster.machine("n1")
            args = ("--address", f"{DATABASE_ADDRESS}/24", "--save-to", str(lab.record.data / "db.yaml"), "--apply")
            first.run("env", f"HOME={first.disk}", *cluster.command("new", "postgresql", *args), timeout=120)
            cluster.wait_running("db", timeout=WAIT_SECONDS)
            pair.writer = Writer(lab, DATABASE_ADDRESS, first.disk / ".pgpass")
        cluster.wait_running("shop", timeout=WAIT_SECONDS)
        pair.start_directory_client()
        pair.wait_in_sync("n1")
        yield pair
