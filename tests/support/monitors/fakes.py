"""A fake agent state and command runners for the monitor checks."""

import os
from collections.abc import Mapping, Sequence

import anyio

from hasys.linux.netlink import Link
from hasys.monitors.command_runner import CommandResult
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english


class FakeAgentState:
    """The agent state of a node with one working interface, one that is down, and one without a carrier."""

    links: Mapping[str, Link] = {
        "eth0": Link("eth0", 2, b"", up=True, carrier=True),
        "eth1": Link("eth1", 3, b"", up=False, carrier=False),
        "eth2": Link("eth2", 4, b"", up=True, carrier=False),
    }
    address_interfaces: Mapping[str, str] = {"10.0.0.9": "eth0", "10.0.1.9": "eth2"}
    groups: Mapping[str, pb.GroupStatus] = {
        "db": pb.GroupStatus(phase="Running", assignment=pb.Assignment(node="n1")),
        "off": pb.GroupStatus(phase="Stopped"),
        "www": pb.GroupStatus(phase="Running", assignment=pb.Assignment(node="n1")),
        "www@n2": pb.GroupStatus(phase="Running", assignment=pb.Assignment(node="n2")),
        "api": pb.GroupStatus(phase="Running", assignment=pb.Assignment(node="n2")),
        "api@n2": pb.GroupStatus(phase="Failed", assignment=pb.Assignment(node="n2")),
    }
    processes: Mapping[str, str] = {"Guard": english("check.guard_unresponsive"), "Store": ""}

    def link(self, name: str) -> Link | None:
        return self.links.get(name)

    def interface_of(self, address: str) -> str:
        return self.address_interfaces.get(address, "")

    def virtual_ips(self, group: str) -> Mapping[str, str]:
        return {"ip": "10.0.0.9", "lost": "10.0.0.8"}

    def replicated_volumes(self, group: str) -> Mapping[str, tuple[str, str]]:
        return {"data": ("r0", "/dev/drbd0")}

    def group_status(self, name: str) -> pb.GroupStatus | None:
        return self.groups.get(name)

    async def check_own_processes(self) -> Mapping[str, str]:
        return self.processes


class SubprocessRunner:
    """A command runner that executes each command as a plain subprocess."""

    async def run(
        self, argv: Sequence[str], *, user: str = "root", directory: str = "/", env: Mapping[str, str] | None = None
    ) -> CommandResult:
        completed = await anyio.run_process(argv, check=False, cwd=directory, env={**os.environ, **(env or {})})
        return CommandResult(completed.returncode, (completed.stdout + completed.stderr).decode())


class StubRunner:
    """A command runner that records ``argv`` and returns a fixed output and exit code."""

    def __init__(self, output: str, code: int = 0) -> None:
        self.result = CommandResult(code, output)
        self.outputs: list[str] = []
        """If not empty, successive calls cycle through these outputs instead of returning ``result``."""
        self.argv: Sequence[str] = ()

    async def run(
        self, argv: Sequence[str], *, user: str = "root", directory: str = "/", env: Mapping[str, str] | None = None
    ) -> CommandResult:
        self.argv = argv
        if self.outputs:
            self.outputs.append(self.outputs.pop(0))
            return CommandResult(0, self.outputs[-1])
        return self.result
