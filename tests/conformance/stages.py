"""Where engines are put to the test: one stage per engine, all with the same few handles."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol

from hasys.config import Member, NodeConfig
from hasys.model.timing import PROFILES
from hasys.store.etcd.engine import EtcdEngine
from hasys.store.machine import Machine
from hasys.store.port import Engine
from hasys.store.raft.engine import RaftEngine
from hasys.store.watch import WatchHub
from tests import waiting
from tests.certs import issue, make_ca
from tests.etcds import Server
from tests.memory import MemoryEngine
from tests.ports import free_ports

NAMES = ("n1", "n2", "n3")


@dataclass
class Seat:
    """One member: its engine, the state machine behind it, and the task that runs the engine."""

    name: str
    engine: Engine
    machine: Machine
    hub: WatchHub
    task: asyncio.Task[None]

    async def stop(self) -> None:
        self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.task


class Stage(Protocol):
    """Members of one log. ``seats`` has those that run."""

    seats: dict[str, Seat]

    async def start(self) -> None:
        """Start every member; return when one leads."""
        ...

    async def lose_majority(self) -> None:
        """From now on there is no majority. At least one member still runs."""
        ...

    async def another_leader(self) -> None:
        """The leader is lost; return when there is one in a later term."""
        ...

    async def restart(self) -> None:
        """Every member stops and starts with what it has stored."""
        ...

    async def stop(self) -> None: ...


def leader(stage: Stage) -> Seat | None:
    return next((s for s in stage.seats.values() if s.engine.authority() is not None), None)


async def until(stage: Stage, condition: Callable[[], bool]) -> None:
    """Look again and again: of connections and answers an engine gives no notice."""
    await waiting.until(condition, lambda: [seat.engine.status() for seat in stage.seats.values()])


async def leading(stage: Stage) -> Seat:
    """The leader, once there is one."""
    await until(stage, lambda: leader(stage) is not None)
    found = leader(stage)
    assert found is not None
    return found


class MemoryStage:
    """The engine without consensus: one member."""

    def __init__(self, folder: Path) -> None:
        self.seats: dict[str, Seat] = {}

    @property
    def engine(self) -> MemoryEngine:
        engine = self.seats["n1"].engine
        assert isinstance(engine, MemoryEngine)
        return engine

    async def start(self) -> None:
        machine = Machine()
        engine = MemoryEngine(machine)
        self.seats["n1"] = Seat("n1", engine, machine, WatchHub(machine), asyncio.create_task(engine.run()))

    async def lose_majority(self) -> None:
        self.engine.elect(None)

    async def another_leader(self) -> None:
        self.engine.elect(None)
        self.engine.elect("n1")

    async def restart(self) -> None:
        """What is in memory is all that it stores."""
        await self.seats["n1"].stop()
        self.seats["n1"].task = asyncio.create_task(self.engine.run())

    async def stop(self) -> None:
        await self.seats["n1"].stop()


def configs(folder: Path) -> dict[str, NodeConfig]:
    """Three members on loopback, with certificates."""
    ports = free_ports(len(NAMES))
    members = tuple(Member(n, "Voter", ("127.0.0.1",), raft_port=p) for n, p in zip(NAMES, ports, strict=True))
    ca, found = make_ca("conformance"), {}
    for name in NAMES:
        files, base = issue(ca, folder / name, name), folder / name
        found[name] = NodeConfig(
            path=base / "node.yaml", cluster="test", cluster_id="conformance", name=name, members=members,
            profile="default", ca=files.ca, certificate=files.certificate, key=files.key, lease_secret=base / "x",
            node_secret=base / "x", data_dir=base / "data", run_dir=base / "run",
        )  # fmt: skip
    return found


class RaftStage:
    """Three members on loopback, with real mutual TLS and real files."""

    def __init__(self, folder: Path) -> None:
        self.seats: dict[str, Seat] = {}
        self._engines: dict[str, RaftEngine] = {}
        self._configs = configs(folder)

    async def start(self) -> None:
        for name in NAMES:
            self._start(name)
        await leading(self)
        for engine in self._engines.values():
            engine.set_timing(waiting.PATIENT)
        # A member that was slow to start joins as a non-voter, and no other leader can be elected until it votes.
        await until(self, lambda: all(engine.status().role != "NonVoting" for engine in self._engines.values()))
        await leading(self)
        for engine in self._engines.values():
            engine.set_timing(waiting.STEADY)

    def _start(self, name: str) -> None:
        machine, config = Machine(), self._configs[name]
        engine = self._engines[name] = RaftEngine(config, PROFILES["default"], machine, data_dir=config.data_dir)
        self.seats[name] = Seat(name, engine, machine, WatchHub(machine), asyncio.create_task(engine.run()))

    async def lose_majority(self) -> None:
        stays = (await leading(self)).name
        for name in [n for n in self.seats if n != stays]:
            await self.seats.pop(name).stop()
        self._engines[stays].set_timing(waiting.PATIENT)  # It steps down after leader_fallback.

    async def another_leader(self) -> None:
        await self.seats.pop((await leading(self)).name).stop()
        await leading(self)

    async def restart(self) -> None:
        await self.stop()
        self.seats.clear()
        await self.start()

    async def stop(self) -> None:
        await asyncio.gather(*(seat.stop() for seat in self.seats.values()))


class EtcdStage:
    """Three members that share a real etcd of one server, over mutual TLS."""

    def __init__(self, folder: Path) -> None:
        self.seats: dict[str, Seat] = {}
        self._engines: dict[str, EtcdEngine] = {}
        self.server = Server(folder)
        self._configs = configs(folder)

    async def start(self) -> None:
        await self.server.start()
        for name in NAMES:
            self._start(name)
        await leading(self)
        for engine in self._engines.values():
            engine.set_timing(waiting.PATIENT)

    def _start(self, name: str) -> None:
        machine, config = Machine(), replace(self._configs[name], etcd=self.server.seen_by(name))
        engine = self._engines[name] = EtcdEngine(config, PROFILES["default"], machine)
        self.seats[name] = Seat(name, engine, machine, WatchHub(machine), asyncio.create_task(engine.run()))

    async def begin_anew(self, name: str) -> Seat:
        """A member restarts, and knows nothing."""
        await self.seats[name].stop()
        self._start(name)
        return self.seats[name]

    def kept(self, name: str) -> int:
        """How many keys of the log this member knows in etcd."""
        return len(self._engines[name].replay.kept)

    async def lose_majority(self) -> None:
        stays = (await leading(self)).name
        for name in [n for n in self.seats if n != stays]:
            await self.seats.pop(name).stop()
        await self.server.stop()

    async def another_leader(self) -> None:
        await self.seats.pop((await leading(self)).name).stop()
        await leading(self)

    async def restart(self) -> None:
        await self.stop()
        self.seats.clear()
        await self.start()

    async def stop(self) -> None:
        await asyncio.gather(*(seat.stop() for seat in self.seats.values()))
        await self.server.stop()


STAGES: dict[str, Callable[[Path], Stage]] = {"memory": MemoryStage, "raft": RaftStage, "etcd": EtcdStage}
ENGINES: dict[str, type] = {"memory": MemoryEngine, "raft": RaftEngine, "etcd": EtcdEngine}
"""What each stage puts to the test: every engine that there is."""
