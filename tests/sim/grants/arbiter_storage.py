"""Simulate the ``arbiter`` policy on a share or a bucket (docs/development/architecture/pairs.md).

The nodes run the real :class:`RecordRounds`. In addition to the faults of a disk, the server can reboot, and it can
execute a write long after its node has given up on it. A share holds back at most one such write of each node at a
time, as the design assumes. A bucket holds back any number.

Besides S1a, the simulation checks what the lock protocol requires of its storage: a read returns the block of the last
round that was completed before it started, or a later block. Without a cache, no node may report a stale read.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from hasys.lease.arbiter_locks import ROUNDS_PER_LIFETIME
from hasys.lease.arbiter_records import Read, Record, RecordRounds, Requests, Write
from hasys.lease.disk_lock import ClaimBlock, DiskRound
from tests.sim.grants.arbiter import ARBITER_PROFILES, ArbiterSimulation, ArbiterThread
from tests.sim.grants.guard import Guard
from tests.sim.grants.simulation import Components, FaultProfile
from tests.sim.grants.world import Violation

SHARE, BUCKET = 2, 1
"""The kinds of storage, as their number of areas for each node."""
STORAGE_PROFILES = {
    name: replace(profile, kinds=(*profile.kinds, "delay_writes", "delay_writes", "reboot_storage"))
    for name, profile in ARBITER_PROFILES.items()
} | {"late-writes": FaultProfile(("delay_writes",) * 4 + ("restart_guard",), 30, (0.0,))}


@dataclass
class CacheEntry:
    record: Record | None
    expires: float


class RecordProcess(ArbiterThread):
    """The process of one guard that runs its rounds on the share or the bucket."""

    simulation: StorageSimulation

    def __init__(self, simulation: StorageSimulation, guard: Guard) -> None:
        super().__init__(simulation, guard)
        self.node, self.peer = guard.node, next(n for n in simulation.nodes if n != guard.node)
        self.rounds = simulation.rounds_class(self.node, self.peer, simulation.areas)

    def write(self, block: ClaimBlock | None) -> None:
        if block is not None:
            self.simulation.submitted.append(block)
        self.advance(self.rounds.run(block), None)

    def advance(self, requests: Requests[DiskRound | None], answer: Any) -> None:
        if not self.guard.alive:
            return
        try:
            request = requests.send(answer)
        except StopIteration as finished:
            self.on_result(finished.value)
            return
        if isinstance(request, Read | Write):
            perform = self.perform_read if isinstance(request, Read) else self.perform_write
            start = max(self.world.now, self.simulation.hangs_until)
            self.world.at(start, partial(perform, request, partial(self.advance, requests)))  # type: ignore[arg-type]
        else:
            self.advance(requests, self.guard.time())

    def on_result(self, result: DiskRound | None) -> None:
        simulation = self.simulation
        if result is None:
            if not simulation.cache_seconds:
                raise Violation(f"{self.node} reports a stale read, although there is no cache")
            self.fail()
            return
        if result.written is not None:
            simulation.completed[self.node] = simulation.index_of(result.written)
        self.guard.execute(lambda: self.finish_round(result))

    def fail(self) -> None:
        self.schedule_round(self.holder.claim_table.lifetime / ROUNDS_PER_LIFETIME)

    def io_interval(self) -> tuple[float, float]:
        """Return the start and the end of a request. A round makes several, so each is faster than one on a disk."""
        return self.world.now, self.world.now + self.simulation.io_seconds(self.node) / 2

    def perform_read(self, request: Read, on_answer: Callable[[Any], None]) -> None:
        simulation, (start, end) = self.simulation, self.io_interval()
        required, found = simulation.completed.get(request.node, -1), list[Record | None]()
        for area, when in enumerate(sorted(self.world.rng.uniform(start, end) for _ in range(simulation.areas))):
            self.world.at(when, lambda a=area: found.append(simulation.stored.get((request.node, a))))  # type: ignore[misc]

        def finish() -> None:
            if self.node in simulation.without_disk:
                self.fail()
                return
            record = max(filter(None, found), key=lambda r: r.version, default=None)
            if (simulation.index_of(record.block) if record else -1) < required:
                raise Violation(f"late write: {self.node} read an outdated block of {request.node}")
            on_answer(
                (simulation.through_cache(self.node, record) if request.node == self.peer else record, tag(record))
            )

        self.world.at(end, finish)

    def perform_write(self, request: Write, on_answer: Callable[[Any], None]) -> None:
        simulation, (start, end) = self.simulation, self.io_interval()
        if not self.guard.alive:
            return
        simulation.in_flight[self.node] = request

        def execute() -> None:
            if simulation.in_flight.get(self.node) is not request:
                return
            if self.node in simulation.with_delayed_writes and self.world.rng.random() < 0.3:
                simulation.abandon_write(self.node)
                self.fail()
                return
            del simulation.in_flight[self.node]
            is_reachable = self.node not in simulation.without_disk
            is_stored = (is_reachable or self.world.rng.random() < 0.5) and simulation.store_record(self.node, request)
            self.world.at(end, partial(on_answer, tag(request.record)) if is_stored and is_reachable else self.fail)

        self.world.at(self.world.rng.uniform(start, end), execute)


def tag(record: Record | None) -> str:
    """Return the ETag of an object, which depends only on its content."""
    return "" if record is None else repr(record)


class StorageSimulation(ArbiterSimulation):
    """One random history of two nodes whose arbiter is a share or a bucket."""

    fault_profiles = STORAGE_PROFILES
    thread_class = RecordProcess
    rounds_class = RecordRounds
    areas = SHARE
    is_conditional = False
    cache_seconds = 0.0
    """The time for which a cache on each node answers its reads of the peer's record."""

    def __init__(
        self, seed: int, components: Components | None = None, focus: str = "", *, trace: bool = False
    ) -> None:
        self.stored: dict[tuple[str, int], Record] = {}
        self.submitted: list[ClaimBlock] = []
        """Every block that a guard has submitted, oldest first."""
        self.completed: dict[str, int] = {}
        """For each node, the index in ``submitted`` of the block of its last completed round."""
        self.in_flight: dict[str, Write] = {}
        self.with_delayed_writes: set[str] = set()
        self.with_late_write: set[str] = set()
        self.hangs_until = 0.0
        self.caches: dict[str, CacheEntry] = {}
        super().__init__(seed, components, focus, trace=trace)

    def index_of(self, block: ClaimBlock) -> int:
        """Return the position of a block in ``submitted``."""
        return next(index for index in reversed(range(len(self.submitted))) if self.submitted[index] == block)

    def start_guard(self, name: str, *, wiped: bool) -> None:
        self.abandon_write(name)
        super().start_guard(name, wiped=wiped)

    def store_record(self, node: str, request: Write) -> bool:
        if self.is_conditional and request.tag != tag(self.stored.get((node, 0))):
            return False
        self.stored[node, request.area] = request.record
        return True

    def abandon_write(self, node: str) -> None:
        """Let the server execute the node's outstanding write, if there is one, at some later time or never."""
        request = self.in_flight.pop(node, None)
        if request is None or (node in self.with_late_write and not self.is_conditional):
            return
        self.with_late_write.add(node)

        def execute() -> None:
            self.world.log(f"FAULT version {request.record.version} of {node} arrives late")
            self.with_late_write.discard(node)
            self.store_record(node, request)

        self.world.at(
            self.world.now + self.world.rng.uniform(0.0, self.world.rng.choice((0.3, 3.0))) * self.ttl, execute
        )

    def through_cache(self, node: str, record: Record | None) -> Record | None:
        if node not in self.caches or self.caches[node].expires <= self.world.now:
            self.caches[node] = CacheEntry(record, self.world.now + self.cache_seconds)
        return self.caches[node].record

    # ------------------------------------------------------------------ Faults

    def delay_writes(self, name: str) -> None:
        self.world.log(f"FAULT writes of {name} time out")
        self.with_delayed_writes.add(name)
        self.later(self.world.rng.uniform(0.2, 3.0) * self.ttl, lambda: self.with_delayed_writes.discard(name))

    def reboot_storage(self, _name: str = "", seconds: float = 0.0) -> None:
        """Make every request hang for a while, as on a hard mount. ``disconnect_disk`` makes requests fail instead."""
        self.world.log("FAULT the storage reboots")
        self.hangs_until = self.world.now + (seconds or self.world.rng.uniform(0.2, 3.0) * self.ttl)

    def heal(self) -> None:
        self.with_delayed_writes.clear()
        super().heal()


class BucketSimulation(StorageSimulation):
    areas, is_conditional = BUCKET, True
