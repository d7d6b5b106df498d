"""A hasys cluster in a lab, created by ``hasys init``, run by ``hasys node run`` and controlled from the client.

This module uses no internals of hasys. It uses a cluster in the same way as an operator.
"""

import json
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from hasys.lab.feed import Status, StatusFeed, holds
from hasys.lab.lab import Lab
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, run, until

_MAX_ELECTIONS = 20
"""If every election is an even chance, a member loses all of these about once in a million times."""
READY = 30.0
"""The seconds within which a cluster must become ready. This is far more than needed, so only a fault exceeds it."""


class CommandFailed(LabError):
    """A hasys command exited with a non-zero status. ``said`` holds its error output."""

    def __init__(self, argv: Sequence[str], status: int, said: str) -> None:
        super().__init__(f"hasys {' '.join(argv)}: exit {status}: {said.strip()}")
        self.status = status
        self.said = said


class Cluster:
    """The nodes and the witness of a cluster, and the command line that controls them."""

    def __init__(
        self,
        lab: Lab,
        *,
        nodes: Sequence[str] = ("n1", "n2"),
        witness: str | None = "w",
        observers: Sequence[str] = (),
        profile: str = "default",
        options: Sequence[str] = (),
    ) -> None:
        """Generate the cluster's configuration.

        ``observers`` are non-voting nodes. ``options`` are additional arguments for ``hasys init``.
        """
        self.lab = lab
        self.nodes = (*nodes, *observers)
        self.witness = witness
        self.folder = lab.record.data / "cluster"
        roles = {**dict.fromkeys(nodes, "node"), **({witness: "witness"} if witness else {})}
        self._roles = {**roles, **dict.fromkeys(observers, "observer")}
        self._hosts = {name: host for host, name in enumerate(self._roles, start=1)}
        self._feed: StatusFeed | None = None
        self._profile = profile
        self._init_cluster(profile, options)

    @property
    def members(self) -> tuple[str, ...]:
        return tuple(self._hosts)

    def machine(self, name: str) -> Machine:
        return self.lab.machines[name]

    # ------------------------------------------------------------------ lifecycle

    def start(self, *, pid1: bool = False, prefix: Sequence[str] = ()) -> None:
        """Power on every machine.

        With ``pid1``, ``hasys node run`` is PID 1 of its machine. ``prefix`` is a wrapper command, such as ``env``.
        """
        for name, host in self._hosts.items():
            role = "witness" if name == self.witness else "node"
            config = str(self.folder / name / "node.yaml")
            self.lab.machine(name, host, (*prefix, *hasys_command(), role, "run", "--config", config), pid1=pid1)

    def wait_ready(self, timeout: float = READY) -> Status:
        """Wait until there is a quorum and every member is ready, and return that status.

        The feed alone is not enough: a connection that a fault has stalled delivers old statuses when it resumes.
        """
        return self.wait_now(is_ready, timeout, "every member to be ready")

    def restore(self, timeout: float = READY) -> None:
        """Undo all faults and wait for every member: end packet loss, plug in cables, and power on stopped machines."""
        self._undo_faults()
        self.wait_ready(timeout)

    def settle(self, group: str, *, redundant: bool = True, timeout: float = 2 * READY) -> str:
        """Undo all faults as :meth:`restore` does, then call :meth:`wait_settled`."""
        self._undo_faults()
        return self.wait_settled(group, redundant=redundant, timeout=timeout)

    def wait_settled(self, group: str, *, redundant: bool = True, timeout: float = 2 * READY) -> str:
        """Wait until the cluster can survive the next fault, and return the group's Active node.

        A single status must show every member ready and the group running (and redundant, if ``redundant``). Every
        voter must also have caught up, because the majority may need it after the next fault.
        """
        description = f"every member to be ready and {group} to " + ("be redundant" if redundant else "run")
        status = self.wait_now(
            lambda s: is_ready(s) and runs(s, group) and (not redundant or has_standby(group_of(s, group))),
            timeout,
            description,
        )
        until(self._are_voters_caught_up, timeout, "every voter to be a follower or the leader")
        return str(group_of(status, group)["active"])

    def _are_voters_caught_up(self) -> bool:
        """Return whether every voter's store is reachable and up to date."""
        try:
            members = json.loads(self.hasys("node", "list", "-o", "json"))["members"]
        except CommandFailed:  # there is currently no quorum
            return False
        # A member of a former primary site keeps its role, and only its state shows that it has no vote.
        return all(m["state"] in ("Leader", "Follower", "Observer") for m in members if m["role"] != "Observer")

    def make_leader(self, wanted: str, group: str, *, freeze: bool = False) -> None:
        """Depose leaders until ``wanted`` leads, and let the cluster settle after each election.

        With etcd, pass ``freeze`` to suspend all other stores, which leaves ``wanted`` as the only candidate. A Raft
        election needs their votes, so its winner is random.
        """
        for _ in range(_MAX_ELECTIONS):
            leader = self.wait(lambda s: s["cluster"]["leader"], 10, "a leader")["cluster"]["leader"]
            if leader == wanted:
                return
            if freeze:
                self._elect_alone(wanted)
            else:
                self.depose(leader, 10, freeze=False)
            self.wait_settled(group)
        raise LabError(f"{wanted} never became the leader")

    def _elect_alone(self, wanted: str) -> None:
        pids = [pid for name in self.members if name != wanted for pid in self.machine(name).freeze("store")]
        try:
            self.wait(lambda s: s["cluster"]["leader"] == wanted, 20, f"{wanted} to lead")
        finally:
            Machine.thaw(pids)

    def depose(self, leader: str, timeout: float, *, freeze: bool) -> None:
        """Kill the leader's store and wait until another member leads.

        With etcd a killed store restarts before its leadership expires. Pass ``freeze`` to suspend it instead.
        """
        machine = self.machine(leader)
        pids = machine.freeze("store") if freeze else machine.kill("store")
        try:
            self.wait(lambda s: s["cluster"]["leader"] not in ("", leader), timeout, "another leader")
        finally:
            machine.thaw(pids if freeze else ())

    def _undo_faults(self) -> None:
        self.lab.heal()
        for name in self.members:
            machine = self.machine(name)
            if machine.on:
                machine.cable(plugged=True)
            else:
                self.lab.power_on(name)

    # -------------------------------------------------------------- commands

    @property
    def client_settings(self) -> Path:
        return self.folder / "client" / "client.yaml"

    def command(self, *argv: str) -> list[str]:
        """Return a hasys command line to run on the client machine."""
        return [*hasys_command(), "--context", str(self.client_settings), *argv]

    def hasys(self, *argv: str, feed: str | None = None, timeout: float = 30.0) -> str:
        """Run a hasys command on the client machine and return its output. Raises :class:`CommandFailed`.

        ``feed`` is passed as standard input.
        """
        command = self.lab.client.command(*self.command(*argv))
        try:
            result = subprocess.run(command, input=feed, capture_output=True, text=True, timeout=timeout, check=False)
        except subprocess.TimeoutExpired:
            raise LabError(f"hasys {' '.join(argv)}: timed out after {timeout:g} s") from None
        if result.returncode:
            raise CommandFailed(argv, result.returncode, result.stderr or result.stdout)
        return result.stdout

    def on_node(self, name: str, *argv: str) -> subprocess.CompletedProcess[str]:
        """Run a hasys command on a node, without standard input, and return the result whatever its exit status."""
        command = self.machine(name).command(*self.command(*argv))
        return subprocess.run(
            command, capture_output=True, text=True, timeout=40, check=False, stdin=subprocess.DEVNULL
        )

    def group(self, name: str) -> dict[str, Any]:
        """Return one group of the current status. Raises :class:`KeyError`."""
        return group_of(self.status(), name)

    def status(self) -> dict[str, Any]:
        """Return the parsed output of ``hasys status -o json``."""
        status: dict[str, Any] = json.loads(self.hasys("status", "-o", "json"))
        return status

    def apply(self, manifest: str) -> str:
        """Apply manifests and return the command's output."""
        return self.hasys("apply", "-f", "-", feed=manifest)

    def enroll_manager(self, directory: Path, ceiling: str, name: str = "manager") -> None:
        """Enroll a web manager whose administrators have every role up to ``ceiling``.

        Its settings are written into ``directory``.
        """
        self.hasys("manager", "invite", name, "--ceiling", ceiling, "--grant", "--yes", "--save-to", str(directory))

    def retime(self, figures: Mapping[str, str]) -> None:
        """Override timings of the cluster's profile, as in ``{"ttl": "400ms"}``.

        Raises :class:`CommandFailed` if refused.
        """
        spec = {"profile": self._profile, "timing": dict(figures)}
        self.apply(
            json.dumps({"apiVersion": "hasys/v1", "kind": "Cluster", "metadata": {"name": "demo"}, "spec": spec})
        )

    def wait_running(self, group: str, active: str | None = None, timeout: float = READY) -> str:
        """Wait until a group and all its resources run (on ``active``, if given), and return its Active node."""
        description = f"group {group} to run" + (f" on {active}" if active else "")
        status = self.wait_now(lambda s: runs(s, group, active), timeout, description)
        return str(group_of(status, group)["active"])

    def wait_redundant(self, group: str, timeout: float = READY) -> str:
        """Wait until a group runs and another node could take it over, and return its Active node."""
        description = f"group {group} to run and to be redundant"
        status = self.wait_now(lambda s: runs(s, group) and has_standby(group_of(s, group)), timeout, description)
        return str(group_of(status, group)["active"])

    def wait_known_connections(self, node: str, address: str, count: int, timeout: float = READY) -> None:
        """Wait until ``node`` knows at least ``count`` TCP connections of a virtual IP."""

        def is_known(status: Status) -> bool:
            metrics = next(view for view in status["nodes"] if view["name"] == node).get("figures", {})
            return any(c["address"] == address and c["count"] >= count for c in metrics.get("connections", ()))

        self.wait(is_known, timeout, f"{node} to know {count} connections of {address}")

    @property
    def feed(self) -> StatusFeed:
        """The stream of status updates, started on first use."""
        if self._feed is None:
            self._feed = StatusFeed(self.lab.client, self.command("status", "-w", "-o", "json", "--repeat"))
            self.lab.on_close(self._feed.close)
        return self._feed

    def wait(self, condition: Callable[[Status], object], timeout: float, what: str) -> Status:
        """Wait until a status meets ``condition``. Raises :class:`TimeoutError` with the end of every machine's log."""
        try:
            return self.feed.wait(condition, timeout, what)
        except TimeoutError as e:
            logs = "\n".join(f"--- log of {m}\n{self.machine(m).tail(15)}" for m in self.members)
            raise TimeoutError(f"{e}\n{logs}") from None

    def wait_now(self, condition: Callable[[Status], object], timeout: float, what: str) -> Status:
        """Wait like :meth:`wait`, but return a status that is no older than this call.

        On a busy host the feed lags, and the state from before a fault may be the very state that is awaited after it.
        The feed therefore only determines when to query the status directly.
        """
        deadline = time.monotonic() + timeout
        while True:
            self.wait(condition, deadline - time.monotonic(), what)
            with suppress(CommandFailed):  # there is currently no quorum
                status = self.status()
                if holds(condition, status):
                    return status

    def _init_cluster(self, profile: str, options: Sequence[str]) -> None:
        argv = ["init", "--cluster", "demo", "--profile", profile, "--save-to", str(self.folder), *options]
        for name, host in self._hosts.items():
            argv += [f"--{self._roles[name]}", f"{name}=10.77.0.{host},10.78.0.{host}"]
        self._run_offline(*argv)

    def _run_offline(self, *argv: str) -> None:
        """Run a hasys command that does not need a running cluster."""
        run(*hasys_command(), *argv)


def hasys_command() -> list[str]:
    """Return the command that starts hasys from the current installation."""
    script = Path(sys.executable).with_name("hasys")
    return [str(script)] if script.exists() else [sys.executable, "-m", "hasys"]


def is_ready(status: Status) -> bool:
    """Return whether there is a quorum and every member is ready."""
    return bool(status["cluster"]["quorum"] and status["nodes"] and all(n["state"] == "Ready" for n in status["nodes"]))


def has_standby(group: Status) -> bool:
    """Return whether a group is redundant, or would be after a user's choice between two sides."""
    return bool(group["redundant"] or (group.get("divergedWrites") and group.get("onlyDifferences")))


def runs(status: Status, group: str, active: str | None = None) -> bool:
    """Return whether a group and all its resources run (on ``active``, if given). Raises :class:`KeyError`.

    Only a status with a quorum counts, because callers go on to change the cluster or to inject the next fault.
    A virtual IP that is restricted to other nodes is Stopped and has no node. It is ignored.
    """
    view = group_of(status, group)
    if not status["cluster"]["quorum"]:
        return False
    node = view.get("active")
    is_on_expected_node = bool(node) and active in (None, node)
    return view["phase"] == "Running" and is_on_expected_node and all(
        (r["state"] == "Running" and r["node"] == node)
        or (r["state"] == "Stopped" and r.get("kind") == "VirtualIP" and not r.get("node"))
        for r in view["resources"]
    )  # fmt: skip


def group_of(status: Mapping[str, Any], name: str) -> dict[str, Any]:
    """Return one group of a status. Raises :class:`KeyError`."""
    for group in status["groups"]:
        if group["name"] == name:
            view: dict[str, Any] = group
            return view
    raise KeyError(f"group {name} is not in the status")


def group_manifest(
    name: str = "web", nodes: Mapping[str, int] | None = None, failover: Mapping[str, Any] | None = None
) -> str:
    """Return the manifest of a Mirror group.

    ``nodes`` maps names to priorities, and ``failover`` is its ``spec.failover``.
    """
    entries = ", ".join(f"{{name: {n}, priority: {p}}}" for n, p in (nodes or {"n1": 100, "n2": 50}).items())
    policy = f", failover: {json.dumps(failover)}" if failover else ""
    return f"---\napiVersion: hasys/v1\nkind: Group\nmetadata: {{name: {name}}}\nspec: {{nodes: [{entries}]{policy}}}\n"


def address_manifest(address: str, name: str = "web-ip", group: str = "web") -> str:
    """Return the manifest of a virtual IP on the public network. ``address`` includes the prefix length."""
    return (
        f"---\napiVersion: hasys/v1\nkind: VirtualIP\nmetadata: {{name: {name}, group: {group}}}\n"
        f"spec: {{address: {address}, interface: eth0}}\n"
    )


def application_manifest(
    command: Sequence[str], name: str = "web-app", group: str = "web", extra: Mapping[str, Any] | None = None
) -> str:
    """Return the manifest of a supervised program that starts after ``<group>-ip``.

    ``extra`` adds fields to its spec.
    """
    spec = {"after": [f"{group}-ip"], "run": {"command": list(command), "stopTimeout": "2s"}, **(extra or {})}
    return (
        f"---\napiVersion: hasys/v1\nkind: Application\nmetadata: {{name: {name}, group: {group}}}\n"
        f"spec: {json.dumps(spec)}\n"
    )


def disk_manifest(
    device: str, point: str, name: str = "data", group: str = "web", extra: Mapping[str, Any] | None = None
) -> str:
    """Return the manifest of a shared disk. ``extra`` adds fields to its spec."""
    spec = {"device": device, "mountPoint": point, **(extra or {})}
    return (
        f"---\napiVersion: hasys/v1\nkind: SharedDisk\nmetadata: {{name: {name}, group: {group}}}\n"
        f"spec: {json.dumps(spec)}\n"
    )
