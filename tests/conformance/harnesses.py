"""Test harnesses for the consensus engines. Each engine has one, and all of them share the same small interface."""

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol

from hasys.config import Member, NodeConfig
from hasys.model.timing import PROFILES
from hasys.store.etcd.engine import EtcdEngine
from hasys.store.interfaces import ConsensusEngine
from hasys.store.raft.engine import RaftEngine
from hasys.store.state_machine import ClusterStateMachine
from hasys.store.watch import WatchHub
from tests.support import waiting
from tests.support.certs import issue, make_ca
from tests.support.etcd_server import EtcdServer
from tests.support.memory_engine import MemoryEngine
from tests.support.ports import free_ports

NAMES = ("n1", "n2", "n3")


@dataclass
class RunningMember:
    """A member with its engine, its state machine and the task that runs the engine."""

    name: str
    engine: ConsensusEngine
    machine: ClusterStateMachine
    hub: WatchHub
    task: asyncio.Task[None]

    async def stop(self) -> None:
        self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.task


class EngineHarness(Protocol):
    """The members of one replicated log. ``members`` holds those that are running."""

    members: dict[str, RunningMember]

    async def start(self) -> None:
        """Start every member and wait until a leader is elected."""
        ...

    async def lose_majority(self) -> None:
        """Lose quorum permanently while at least one member keeps running."""
        ...

    async def replace_leader(self) -> None:
        """Remove the leader and wait until a leader is elected in a later term."""
        ...

    async def restart(self) -> None:
        """Stop every member and start it again from its stored state."""
        ...

    async def stop(self) -> None: ...


def current_leader(harness: EngineHarness) -> RunningMember | None:
    return next((s for s in harness.members.values() if s.engine.leadership_proof() is not None), None)


async def wait_until(harness: EngineHarness, condition: Callable[[], bool]) -> None:
    """Poll until ``condition`` holds. Engines send no notification about connections and responses."""
    await waiting.until(condition, lambda: [member.engine.status() for member in harness.members.values()])


async def wait_for_leader(harness: EngineHarness) -> RunningMember:
    """Wait until a leader is elected and return it."""
    await wait_until(harness, lambda: current_leader(harness) is not None)
    member = current_leader(harness)
    assert member is not None
    return member


class MemoryHarness:
    """A single member with the in-memory engine, which needs no consensus."""

    def __init__(self, directory: Path) -> None:
        self.members: dict[str, RunningMember] = {}

    @property
    def engine(self) -> MemoryEngine:
        engine = self.members["n1"].engine
        assert isinstance(engine, MemoryEngine)
        return engine

    async def start(self) -> None:
        machine = ClusterStateMachine()
        engine = MemoryEngine(machine)
        self.members["n1"] = RunningMember("n1", engine, machine, WatchHub(machine), asyncio.create_task(engine.run()))

    async def lose_majority(self) -> None:
        self.engine.elect(None)

    async def replace_leader(self) -> None:
        self.engine.elect(None)
        self.engine.elect("n1")

    async def restart(self) -> None:
        """Restart only the task, because this engine keeps all of its state in memory."""
        await self.members["n1"].stop()
        self.members["n1"].task = asyncio.create_task(self.engine.run())

    async def stop(self) -> None:
        await self.members["n1"].stop()


def make_configs(directory: Path) -> dict[str, NodeConfig]:
    """Return the configurations of three members on loopback, and issue their certificates."""
    ports = free_ports(len(NAMES))
    members = tuple(Member(n, "Voter", ("127.0.0.1",), raft_port=p) for n, p in zip(NAMES, ports, strict=True))
    ca, node_configs = make_ca("conformance"), {}
    for name in NAMES:
        files, base = issue(ca, directory / name, name), directory / name
        node_configs[name] = NodeConfig(
            path=base / "node.yaml", cluster="test", cluster_id="conformance", name=name, members=members,
            profile="default", ca=files.ca, certificate=files.certificate, key=files.key, lease_secret=base / "x",
            node_secret=base / "x", data_dir=base / "data", run_dir=base / "run",
        )  # fmt: skip
    return node_configs


class RaftHarness:
    """Three Raft members on loopback, with real mutual TLS and real files."""

    def __init__(self, directory: Path) -> None:
        self.members: dict[str, RunningMember] = {}
        self._engines: dict[str, RaftEngine] = {}
        self._configs = make_configs(directory)

    async def start(self) -> None:
        for name in NAMES:
            self._start(name)
        await wait_for_leader(self)
        for engine in self._engines.values():
            engine.set_timing(waiting.RELAXED_TIMING)
        # A member that was slow to start joins as a non-voter, and no other leader can be elected until it votes.
        await wait_until(self, lambda: all(engine.status().role != "NonVoting" for engine in self._engines.values()))
        await wait_for_leader(self)
        for engine in self._engines.values():
            engine.set_timing(waiting.STABLE_TIMING)

    def _start(self, name: str) -> None:
        machine, config = ClusterStateMachine(), self._configs[name]
        engine = self._engines[name] = RaftEngine(config, PROFILES["default"], machine, data_dir=config.data_dir)
        self.members[name] = RunningMember(name, engine, machine, WatchHub(machine), asyncio.create_task(engine.run()))

    async def lose_majority(self) -> None:
        survivor = (await wait_for_leader(self)).name
        for name in [n for n in self.members if n != survivor]:
            await self.members.pop(name).stop()
        self._engines[survivor].set_timing(waiting.RELAXED_TIMING)  # It steps down after leader_fallback.

    async def replace_leader(self) -> None:
        await self.members.pop((await wait_for_leader(self)).name).stop()
        await wait_for_leader(self)

    async def restart(self) -> None:
        await self.stop()
        self.members.clear()
        await self.start()

    async def stop(self) -> None:
        await asyncio.gather(*(member.stop() for member in self.members.values()))


class EtcdHarness:
    """Three members that share a real single-server etcd over mutual TLS."""

    def __init__(self, directory: Path) -> None:
        self.members: dict[str, RunningMember] = {}
        self._engines: dict[str, EtcdEngine] = {}
        self.server = EtcdServer(directory)
        self._configs = make_configs(directory)

    async def start(self) -> None:
        await self.server.start()
        for name in NAMES:
            self._start(name)
        await wait_for_leader(self)
        for engine in self._engines.values():
            engine.set_timing(waiting.RELAXED_TIMING)

    def _start(self, name: str) -> None:
        machine, config = ClusterStateMachine(), replace(self._configs[name], etcd=self.server.config_for(name))
        engine = self._engines[name] = EtcdEngine(config, PROFILES["default"], machine)
        self.members[name] = RunningMember(name, engine, machine, WatchHub(machine), asyncio.create_task(engine.run()))

    async def restart_member(self, name: str) -> RunningMember:
        """Restart one member with empty state and return it."""
        await self.members[name].stop()
        self._start(name)
        return self.members[name]

    def retained_count(self, name: str) -> int:
        """Return the number of log keys in etcd that this member knows of."""
        return len(self._engines[name].replay.retained)

    async def lose_majority(self) -> None:
        survivor = (await wait_for_leader(self)).name
        for name in [n for n in self.members if n != survivor]:
            await self.members.pop(name).stop()
        await self.server.stop()

    async def replace_leader(self) -> None:
        await self.members.pop((await wait_for_leader(self)).name).stop()
        await wait_for_leader(self)

    async def restart(self) -> None:
        await self.stop()
        self.members.clear()
        await self.start()

    async def stop(self) -> None:
        await asyncio.gather(*(member.stop() for member in self.members.values()))
        await self.server.stop()


HARNESSES: dict[str, Callable[[Path], EngineHarness]] = {
    "memory": MemoryHarness,
    "raft": RaftHarness,
    "etcd": EtcdHarness,
}
ENGINES: dict[str, type] = {"memory": MemoryEngine, "raft": RaftEngine, "etcd": EtcdEngine}
"""The engine that each harness tests. Every existing engine must be listed."""
