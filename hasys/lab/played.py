"""Run a module's test: install the module on two servers, then inject faults while a client writes continuously.

No write that was acknowledged to the client may ever be lost.
"""

import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import pairwise

from hasys.lab import booted
from hasys.lab.cluster import Cluster, group_of, runs
from hasys.lab.feed import Status
from hasys.lab.lab import Lab
from hasys.lab.shell import LabError, until
from hasys.modules import templates
from hasys.modules.definition import Module
from hasys.modules.test_spec import ModuleTest, values_for_test
from hasys.util.install_hints import APT, format_command
from hasys.util.waiting import Attempts

FAULTS = ("kill", "move", "power")
PROGRESS = 180.0
"""The seconds within which service must resume after a fault, even on a busy host. The actual time is reported."""
LATE = 30.0
"""The seconds within which all acknowledged writes must become readable."""
READ = 300.0
"""The timeout in seconds for reading all stored data, which can be thousands of mails."""
INSTALL = 600.0
"""The timeout in seconds for a server's setup commands, and for installing the module."""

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
"""Writes consecutive numbers, and logs each acknowledged number with the time."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The effect of one fault on the client."""

    fault: str
    lost: int
    """How many acknowledged numbers are missing."""
    outage: float
    """The longest time between two acknowledged writes, in seconds."""


class Play:
    """One run of a module's test, on a cluster that has not been started yet."""

    def __init__(self, cluster: Cluster, module: Module, source: str, trial: ModuleTest) -> None:
        """Prepare the run. ``source`` is the module argument for ``hasys protect --module``."""
        self.cluster = cluster
        self.group = module.name
        self._source, self._test = source, trial
        self.answers = values_for_test(module, trial)
        defaults = {parameter.name: parameter.default for parameter in module.parameters if parameter.default}
        self._variables = templates.display_values(module, {**defaults, **self.answers}, self.group)
        # else a disk is mounted there
        is_replicated_directory = self._variables.get("data", "directory") == "directory"
        self._data_dirs = [
            self._variables[parameter.name]
            for parameter in module.parameters
            if is_replicated_directory and parameter.type == "directory" and self._variables.get(parameter.name)
        ]
        self._ack_log = cluster.lab.record.data / "acknowledged"
        self.active = ""
        """The node that runs the service, or that answers for a farm."""

    def prepare(self) -> None:
        """Boot the servers and set up the service independently on each. Raises :class:`LabError`."""
        missing = missing_packages(self._test.packages)
        if missing:
            raise LabError(f"the test needs packages that are not installed: {format_command(APT, *missing)}")
        self.cluster.lab.record.data.chmod(0o711)  # the service's user needs access
        booted.start(self.cluster, whole=True)
        with ThreadPoolExecutor() as executor:
            list(executor.map(self._set_up_server, self.cluster.nodes))
        self.cluster.wait_ready()

    def _set_up_server(self, node: str) -> None:
        """Run the commands that an administrator would run on a new server."""
        machine = self.cluster.machine(node)
        for directory in self._data_dirs:
            booted.disk_at(machine, directory)
        try:
            machine.run("sh", "-ec", self._substitute(self._test.server), timeout=INSTALL)
        except LabError as e:
            raise LabError(f"server: {e}\n{machine.tail()}") from None

    def install(self, *options: str) -> str:
        """Run ``hasys protect --module`` on the first server and return its output. Raises :class:`LabError`."""
        settings = [argument for name, value in self.answers.items() for argument in ("--set", f"{name}={value}")]
        command = self.cluster.command("protect", "--module", self._source, "--group", self.group, *settings, *options)
        first = self.cluster.machine(self.cluster.nodes[0])
        try:
            return first.run(*command, timeout=INSTALL)
        except LabError as e:
            raise LabError(f"{e}\n{first.tail(40)}") from None

    def begin(self) -> None:
        """Start the client, and wait until it is served and the group is redundant."""
        client = self.cluster.lab.client
        if self._test.client:
            client.spawn("sh", "-c", self._substitute(self._test.client))
        client.spawn("sh", "-c", _CLIENT_SCRIPT, "client", self._substitute(self._test.write), str(self._ack_log))
        self.served()
        self.whole()

    def strike(self, fault: str) -> Outcome:
        """Inject a fault on the server that runs the service, recover from it, and return its effect on the client.

        Raises :class:`TimeoutError` if service does not resume.
        """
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
        """Return the time at which each of the test client's numbered writes was acknowledged."""
        lines = self._ack_log.read_text().splitlines() if self._ack_log.exists() else []
        return {int(number): float(timestamp) for number, timestamp in (line.split() for line in lines)}

    def there(self) -> set[int]:
        """Return the numbers of all the test client's writes that the service has stored."""
        output = self.cluster.lab.client.run("sh", "-c", self._substitute(self._test.read), timeout=READ)
        return {int(word) for word in output.split()}

    def whole(self) -> None:
        """Wait until the group runs and is redundant, so that the next fault can be injected."""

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
        """Wait until more of the client's writes are acknowledged."""
        before = len(self.acknowledged())
        until(lambda: len(self.acknowledged()) > before + 2, PROGRESS, "the client to be served", every=0.1)

    def _find_lost(self, acknowledged: set[int]) -> set[int]:
        """Return the numbers of acknowledged writes that cannot be read back within :data:`LATE` seconds.

        The wait is needed because mail is queued before delivery. Raises :class:`LabError` if reading still fails by
        then.
        """
        if not acknowledged or not self._test.read:
            return set()
        for _ in Attempts(LATE, 0.5):
            with suppress(LabError):
                if acknowledged <= self.there():
                    return set()
        return acknowledged - self.there()

    def _substitute(self, text: str) -> str:
        return templates.substitute_placeholders(text, self._variables)


@contextmanager
def staged(module: Module, source: str, trial: ModuleTest) -> Iterator[Play]:
    """Yield a :class:`Play` in a new lab, and remove the lab afterwards."""
    with Lab() as lab:
        yield Play(Cluster(lab), module, source, trial)


def missing_packages(packages: Sequence[str]) -> list[str]:
    """Return those of the Debian ``packages`` that this host lacks. Without dpkg the list is empty."""
    if shutil.which("dpkg-query") is None:
        return []
    query = ["dpkg-query", "-W", "-f=${db:Status-Status}"]
    state = {p: subprocess.run([*query, p], capture_output=True, text=True, check=False).stdout for p in packages}
    return [package for package, status in state.items() if status != "installed"]


def _longest_gap(acknowledged: Mapping[int, float], since: float) -> float:
    """Return the longest time between two acknowledgments in seconds, starting with the last one before ``since``."""
    times = sorted(acknowledged.values())
    before = [timestamp for timestamp in times if timestamp <= since][-1:]
    return max(
        (b - a for a, b in pairwise([*before, *(timestamp for timestamp in times if timestamp > since)])), default=0.0
    )
