"""Three bare machines of one Debian release with the addresses from the README, and a client."""

import json
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from hasys.lab.cluster import group_of, is_ready, runs
from hasys.lab.feed import Status
from hasys.lab.shell import run, until
from tests.e2e.install import doc_commands
from tests.e2e.install.bare_machine import BareMachine, CommandResult
from tests.e2e.install.doc_commands import DocCommand
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Lab

ADDRESSES = {"n1": "192.0.2.11/24", "n2": "192.0.2.12/24", "w": "192.0.2.13/24"}
SERVERS = ("n1", "n2")
CLIENT_ADDRESS = "192.0.2.200/24"
SHARED_DISK_BYTES = 600 << 20
SETTLE_TIMEOUT_SECONDS = 90.0
"""Far more than the cluster normally needs."""


@dataclass
class MachineSet:
    """The machines, and the commands that have been run on them."""

    lab: Lab
    machines: Mapping[str, BareMachine]
    outputs: dict[str, str] = field(default_factory=dict)
    """The output of each command, in the order of execution."""

    def run_commands(self, commands: Sequence[DocCommand]) -> None:
        """Run the commands one after another, each to completion."""
        for command in commands:
            text = doc_commands.substitute_token(command, "\n".join(self.outputs.values()))
            result = self.machines[command.machine].run(text)
            self.outputs[f"{command.machine}# {text}"] = result.output
            print(f"{command.machine}# {text}\n{result.output}")

    def status(self, name: str = "n1") -> Status:
        """Run ``hasys status`` on a machine and return the parsed JSON output."""
        parsed: Status = json.loads(self.machines[name].run("hasys status -o json").output)
        return parsed

    def run_until_success(self, name: str, command: str) -> str:
        """Repeat a command until it succeeds, and return the output of that run."""

        def attempt() -> CommandResult | None:
            result = self.machines[name].run(command, check=False)
            return result if result.status == 0 else None

        return until(attempt, SETTLE_TIMEOUT_SECONDS, f"{command} on {name}", every=0.2).output

    def wait_settled(self, group: str, name: str = "n1") -> Status:
        """Wait until every member is ready and the group is redundant, and return the group's status."""

        def poll() -> Status | None:
            try:
                status = self.status(name)
                group_status = group_of(status, group)
            except AssertionError, KeyError:  # The machine is still booting.
                return None
            return group_status if is_ready(status) and runs(status, group) and group_status["redundant"] else None

        return until(poll, SETTLE_TIMEOUT_SECONDS, f"{group} to be redundant", every=0.5)


@contextmanager
def boot_machines(
    root: Path, packages: Sequence[Path], *, shared_image: Path | None = None, layer: Path | None = None
) -> Iterator[MachineSet]:
    """Boot the machines, with ``packages`` in root's home directory as if they had been downloaded.

    ``shared_image`` is the image of an empty disk that both servers see as /dev/sdb. ``layer`` is an overlay on top of
    the root file system.
    """
    layers = f"{layer}:{root}" if layer else str(root)
    with lab_or_skip() as lab, shared_disk(shared_image) as loops:
        lab.client.run("ip", "addr", "add", CLIENT_ADDRESS, "dev", "eth0")
        booted = {}
        for host, (name, address) in enumerate(ADDRESSES.items(), start=1):
            booted[name] = BareMachine(lab, name, host, layers, address, loops.get(name, ""))
        for machine in booted.values():
            machine.wait_booted()
            for package in packages:
                shutil.copy(package, machine.machine.root / "root")
        yield MachineSet(lab, booted)


@contextmanager
def shared_disk(image: Path | None) -> Iterator[Mapping[str, str]]:
    """Yield a separate loop device for each server.

    The machines share one kernel, which would refuse operations on a single device that two kernels allow.
    """
    loops: dict[str, str] = {}
    try:
        if image:
            with image.open("wb") as file:
                file.truncate(SHARED_DISK_BYTES)
            for name in SERVERS:
                loops[name] = run("losetup", "--find", "--show", str(image)).strip()
        yield loops
    finally:
        for loop in loops.values():
            run("losetup", "--detach", loop)
