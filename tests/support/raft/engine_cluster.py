"""A cluster of Raft engines on loopback, with real TLS."""

import asyncio
import contextlib
import ssl
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from hasys.config import Member, NodeConfig
from hasys.model.timing import PROFILES, Timing
from hasys.store.interfaces import ConsensusEngine
from hasys.store.raft.engine import RaftEngine
from tests.support import waiting
from tests.support.certs import ClusterCa, issue, make_ca
from tests.support.ports import free_ports

NAMES = ("n1", "n2", "n3")


class RecordingMachine:
    """A state machine that records every command."""

    def __init__(self) -> None:
        self.commands: list[bytes] = []

    def apply(self, index: int, command: bytes) -> bytes:
        self.commands.append(command)
        return b"%d" % len(self.commands)

    def snapshot_parts(self) -> Iterator[bytes]:
        return iter((b"\n".join(self.commands),))

    def restore(self, index: int, data: bytes) -> None:
        self.commands = data.split(b"\n") if data else []


@dataclass
class RunningMember:
    """The engine and state machine of a member, and the task that runs the engine."""

    engine: RaftEngine
    machine: RecordingMachine
    task: asyncio.Task[None]

    async def stop(self) -> None:
        self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.task


class Cluster:
    """Three members in one event loop, with two networks that are both on loopback."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ca = make_ca("engine-test")
        ports = free_ports(len(NAMES))
        self.members = tuple(
            Member(n, "Voter", ("127.0.0.1", "127.0.0.2"), raft_port=p) for n, p in zip(NAMES, ports, strict=True)
        )
        self.running: dict[str, RunningMember] = {}

    def config(self, name: str, ca: ClusterCa | None = None) -> NodeConfig:
        files = issue(ca or self.ca, self.directory / name, name)
        base = self.directory / name
        return NodeConfig(
            path=base / "node.yaml", cluster="test", cluster_id="engine-test", name=name, members=self.members,
            profile="default", ca=files.ca, certificate=files.certificate, key=files.key, lease_secret=base / "x",
            node_secret=base / "x", data_dir=base / "data", run_dir=base / "run",
        )  # fmt: skip

    def start(self, name: str, config: NodeConfig | None = None) -> RunningMember:
        config = config or self.config(name)
        machine = RecordingMachine()
        engine = RaftEngine(config, PROFILES["default"], machine, data_dir=config.data_dir)
        interface: ConsensusEngine = engine  # lets the type checker verify the interface
        assert interface.leadership_proof() is None
        self.running[name] = RunningMember(engine, machine, asyncio.create_task(engine.run()))
        return self.running[name]

    def leader(self) -> str | None:
        return next((n for n, r in self.running.items() if r.engine.leadership_proof() is not None), None)

    async def wait_for_leader(self) -> None:
        """Wait for a leader, then relax the timing so that it keeps its leadership."""
        await self.wait_until(lambda: self.leader() is not None)
        self.set_timing(waiting.RELAXED_TIMING)

    def set_timing(self, timing: Timing) -> None:
        """Apply the timing to every member, including its running election timer."""
        for running in self.running.values():
            running.engine.set_timing(timing)
            if running.engine._core is not None:
                running.engine._core.elections.restart_timer()

    async def pin_leader(self) -> None:
        """Wait for a leader, and prevent stalls of the test machine from deposing it."""
        await self.wait_until(lambda: self.leader() is not None)
        self.set_timing(waiting.STABLE_TIMING)

    async def wait_until_all_vote(self) -> None:
        """A member that was slow to start joins as a non-voter, and the cluster then does not survive a fault."""
        await self.wait_until(
            lambda: all(member.engine.status().role != "NonVoting" for member in self.running.values())
        )

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Poll until ``condition`` holds, because the engine sends no notification about connections and responses."""
        await waiting.until(condition, lambda: [running.engine.status() for running in self.running.values()])

    async def stop(self) -> None:
        await asyncio.gather(*(r.stop() for r in self.running.values()))


def client_tls_context(
    cluster: Cluster, authority: ClusterCa, name: str, *, ou: str = "node", valid_days: int = 365
) -> ssl.SSLContext:
    files = issue(authority, cluster.directory / f"intruder-{name}", name, ou=ou, valid_days=valid_days)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(files.certificate, files.key)
    return context
