"""A module played as its own test says: two servers with the program, one command that protects it, a client that
writes all the time, and faults. Nothing that the client was told to be safe may ever be missing."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise

from hasys.lab import booted
from hasys.lab.cluster import Cluster, group_of, runs
from hasys.lab.feed import Status
from hasys.lab.lab import Lab
from hasys.lab.shell import LabError, until
from hasys.modules import filling
from hasys.modules.module import Module
from hasys.modules.trial import ModuleTest, values_for_test

FAULTS = ("kill", "move", "power")
PROGRESS = 180.0
"""Seconds within which the client must be served again after a fault, also on a busy computer; told is how long."""
LATE = 30.0
"""Seconds in which everything that was acknowledged must be there."""
READ = 300.0
"""Seconds for reading all that is there: thousands of mails."""
INSTALL = 600.0
"""Seconds for what is typed on a server, and for the module."""

_CLIENT_SCRIPT = """
n=0
while :; do
  n=$((n + 1))
  export n
  if timeout 3 sh -c "$1"; then
    read -r now rest </proc/uptime
    echo "$n $now" >>"$2"
  else
    sleep 0.1
  fi
done
"""
"""One number after the other; noted is which was acknowledged, and when."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What the client saw of one fault."""

    fault: str
    lost: int
    """Numbers that had been acknowledged and are missing."""
    outage: float
    """Seconds: the longest time between two acknowledged ones."""


class Play:
    """One module on one cluster that is not started yet."""

    def __init__(self, cluster: Cluster, module: Module, source: str, trial: ModuleTest) -> None:
        """``source``: what ``hasys module install`` is told."""
        self.cluster = cluster
        self.group = module.name
        self._source, self._test = source, trial
        self.answers = values_for_test(module, trial)
        defaults = {parameter.name: parameter.default for parameter in module.parameters if parameter.default}
        self._variables = filling.display_values(module, {**defaults, **self.answers}, self.group)
        is_replicated_directory = (
            self._variables.get("data", "directory") == "directory"
        )  # else a volume or a shared disk is mounted there
        self._data_dirs = [
            self._variables[parameter.name]
            for parameter in module.parameters
            if is_replicated_directory and parameter.type == "directory"
        ]
        self._ack_log = cluster.lab.record.data / "acknowledged"
        self.active = ""
        """The node that has the service, or answers for a farm."""

    def prepare(self) -> None:
        """Two servers on which the service runs, each for itself. Raises :class:`LabError`."""
        missing = missing_packages(self._test.packages)
        if missing:
            raise LabError(f"the test needs programs that are not here: apt install {' '.join(missing)}")
        self.cluster.lab.record.data.chmod(0o711)  # the service's user must get there
        booted.start(self.cluster, whole=True)
        with ThreadPoolExecutor() as executor:
            list(executor.map(self._set_up_server, self.cluster.nodes))
        self.cluster.wait_ready()

    def _set_up_server(self, node: str) -> None:
        """What somebody types on a new server."""
        machine = self.cluster.machine(node)
        for directory in self._data_dirs:
            booted.disk_at(machine, directory)
        try:
            machine.run("sh", "-ec", self._substitute(self._test.server), timeout=INSTALL)
        except LabError as e:
            raise LabError(f"server: {e}\n{machine.tail()}") from None

    def install(self, *options: str) -> str:
        """The one command, typed on the first server; returns what it printed. Raises :class:`LabError`."""
        settings = [argument for name, value in self.answers.items() for argument in ("--set", f"{name}={value}")]
        command = self.cluster.command("module", "install", self._source, "--group", self.group, *settings, *options)
        first = self.cluster.machine(self.cluster.nodes[0])
        try:
            return first.run(*command, timeout=INSTALL)
        except LabError as e:
            raise LabError(f"{e}\n{first.tail(40)}") from None

    def begin(self) -> None:
        """The client comes, and stays."""
        client = self.cluster.lab.client
        if self._test.client:
            client.spawn("sh", "-c", self._substitute(self._test.client))
        client.spawn("sh", "-c", _CLIENT_SCRIPT, "client", self._substitute(self._test.write), str(self._ack_log))
        self.served()
        self.whole()

    def strike(self, fault: str) -> Outcome:
        """Do one thing to the server that has the service, and undo it. Raises :class:`TimeoutError` when the client is
        not served again."""
        fault_time = time.clock_gettime(time.CLOCK_BOOTTIME)
        match fault:
            case "kill":
                self.cluster.machine(self.active).kill(self._test.kill)
            case "move":
                self.cluster.hasys("switchover", self.group, timeout=PROGRESS)
            case "power":
                self.cluster.lab.power_off(self.active)
                self.served()
                self.cluster.restore()
        self.served()
        self.whole()
        self.served()
        acknowledged = self.acknowledged()
        return Outcome(fault, len(self._find_lost(set(acknowledged))), _longest_gap(acknowledged, fault_time))

    def acknowledged(self) -> Mapping[int, float]:
        """Number -> when the client was told that it is safe."""
        lines = self._ack_log.read_text().splitlines() if self._ack_log.exists() else []
        return {int(number): float(timestamp) for number, timestamp in (line.split() for line in lines)}

    def there(self) -> set[int]:
        """Every number that the service has."""
        output = self.cluster.lab.client.run("sh", "-c", self._substitute(self._test.read), timeout=READ)
        return {int(word) for word in output.split()}

    def whole(self) -> None:
        """Wait until the next fault can come."""

        def is_recovered(status: Status) -> bool:
            group = group_of(status, self.group)
            instances = group.get("seats", [])
            is_running = (
                all(instance["phase"] == "Running" for instance in instances) if instances else runs(status, self.group)
            )
            return is_running and bool(group["redundant"])

        status = self.cluster.wait_now(is_recovered, PROGRESS, f"{self.group} to run and to be redundant")
        self.active = str(group_of(status, self.group)["active"])

    def served(self) -> None:
        """Wait until the client gets answers."""
        before = len(self.acknowledged())
        until(lambda: len(self.acknowledged()) > before + 2, PROGRESS, "the client to be served", every=0.1)

    def _find_lost(self, acknowledged: set[int]) -> set[int]:
        """What does not come in a while either: mail waits in a queue before it is delivered. Raises :class:`LabError`
        when nothing can be read then."""
        missing: set[int] = acknowledged if self._test.read else set()
        deadline = time.monotonic() + LATE
        while missing:
            try:
                missing = acknowledged - self.there()
            except LabError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)
            if time.monotonic() > deadline:
                break
        return missing

    def _substitute(self, text: str) -> str:
        return filling.substitute(text, self._variables)


@contextmanager
def staged(module: Module, source: str, trial: ModuleTest) -> Iterator[Play]:
    """A lab for it, gone afterwards."""
    with Lab() as lab:
        yield Play(Cluster(lab), module, source, trial)


def missing_packages(packages: Sequence[str]) -> list[str]:
    """Those of Debian's packages that this computer does not have; none where there is no dpkg."""
    if shutil.which("dpkg-query") is None:
        return []
    query = ["dpkg-query", "-W", "-f=${db:Status-Status}"]
    state = {p: subprocess.run([*query, p], capture_output=True, text=True, check=False).stdout for p in packages}
    return [package for package, status in state.items() if status != "installed"]


def _longest_gap(acknowledged: Mapping[int, float], since: float) -> float:
    """Seconds between two answers, the last one before ``since`` included."""
    times = sorted(acknowledged.values())
    before = [timestamp for timestamp in times if timestamp <= since][-1:]
    return max(
        (b - a for a, b in pairwise([*before, *(timestamp for timestamp in times if timestamp > since)])), default=0.0
    )
