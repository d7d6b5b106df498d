"""Two Debian servers and a router. The first server already runs an application."""

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager

from tests.e2e.applications.images import Software, bare, installed, wait_booted
from tests.e2e.install.bare_machine import BareMachine, CommandResult
from tests.e2e.manual.images import Images
from tests.e2e.manual.servers import ADDRESSES, Servers
from tests.e2e.manual.terminal import run_on_terminal
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.router import Router

VIP = "192.0.2.125"
COMMAND_SECONDS = 1200
_ROUTER = "192.0.2.254"
_NATIVE_DIRECTORIES = ("/etc", "/data", "/home", "/opt", "/root", "/usr/local", "/var")
"""Only these can contain a replicated directory."""


class Office(Servers):
    """The servers n1 and n2, and the witness w if the test asks for one."""

    def sh(self, name: str, command: str, answers: str = "", *, check: bool = True) -> CommandResult:
        """Type a command at a terminal, and print the transcript. Each prompt gets a line of ``answers``."""
        start = time.monotonic()
        result = run_on_terminal(self[name].machine, f"cd; {command}", answers, COMMAND_SECONDS)
        print(f"{name}# {command}\n{result.output}\n[{result.status}, {time.monotonic() - start:.0f} s]", flush=True)
        assert not check or result.status == 0, f"{name}# {command}"
        return result

    def add(self, name: str, layers: str) -> None:
        """Start to boot a server."""
        host, address = int(ADDRESSES[name].split(".")[-1]), f"{ADDRESSES[name]}/24\n  gateway {_ROUTER}"
        root = self.images.with_checkout(layers)
        self.machines[name] = BareMachine(self.lab, name, host, root, address, "", _NATIVE_DIRECTORIES)

    def pair(self, first: str = "n1", second: str = "n2", cluster: str = "office", profile: str = "wan") -> None:
        """Create a cluster of two servers that fails over without a witness."""
        nodes = f"--node {first}={ADDRESSES[first]} --node {second}={ADDRESSES[second]}"
        command = f"hasys init --cluster {cluster} {nodes} --policy gateway --profile {profile}"
        result = self.type(first, command, "y\ny")
        assert result.status == 0, result.output
        result = self.type(second, re.findall(r"hasys join \S{20,}", result.output)[-1], "y")
        assert result.status == 0, result.output

    def swap_machine(self, name: str, software: Software) -> None:
        """Cut the power of a server for good, and boot a bare one with the host name n4 in its place."""
        self[name].power_off()
        self.add("n4", bare(self.images, software))
        self.machines[name] = self.machines.pop("n4")
        wait_booted(self[name])

    def replace_member(self, name: str, survivor: str, timeout: str = "90s") -> None:
        """Let the machine of :meth:`swap_machine` join the cluster as ``name``."""
        self.wait_success(survivor, f"hasys status | grep 'hasys node replace {name} {name}'")
        command = f"hasys node replace {name} {name} --address {ADDRESSES['n4']} --yes"
        instructions = self.sh(survivor, f"{command} --timeout 1s", check=False).output
        self.sh(name, re.findall(r"hasys join \S{20,}", instructions)[-1], "y")
        self.wait_success(survivor, f"hasys status -o wide | grep '{name} .*Drained'")
        self.sh(survivor, "hasys status")
        result = self.sh(survivor, f"{command} --timeout {timeout}", check=False)
        assert result.status == 0, f"{survivor}# {command}\n{self.read_job_logs(name)}"

    def read_job_logs(self, name: str) -> str:
        """Return the end of the output of the programs that have prepared a server, such as apt."""
        return self[name].run(f"tail -n 40 /etc/hasys/office/{name}/data/jobs/*/output", check=False).output


@contextmanager
def open_office(
    images: Images, software: Software, *, second: Software | None = None, cluster: str = "pair", profile: str = "wan"
) -> Iterator[Office]:
    """Yield an office whose n1 runs ``software``. n2 has ``second``, or else only hasys.

    ``cluster`` is ``pair``, ``witness`` for three members with the default profile, or ``none`` for n1 alone.
    ``profile`` is the timing profile of a pair.
    """
    layers = {"n1": installed(images, software)}
    if cluster != "none":
        layers["n2"] = installed(images, second) if second else bare(images, software)
    if cluster == "witness":
        layers["w"] = images.installed()
    with lab_or_skip() as lab:
        office = Office(lab, images)
        Router(lab).machine.run("ip", "addr", "add", f"{_ROUTER}/24", "dev", "eth0")
        for name, root in layers.items():
            office.add(name, root)
        for machine in office.machines.values():
            wait_booted(machine)
        try:
            if cluster == "pair":
                office.pair(profile=profile)
            elif cluster == "witness":
                office.create_cluster()
            yield office
        except Exception:
            print(office.diagnostics())
            raise
