"""Run several Raft cores in one process, with drifting virtual clocks, an unreliable network and disks that lose data.

The world checks the safety invariants after every step, and :meth:`World.settle` checks the final state.
"""

import contextlib
import heapq
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from hasys.model.timing import PROFILES, RHO, Timing, add_clock_drift_margin
from hasys.store.interfaces import ApplyResult
from hasys.store.raft.core import RaftCore
from hasys.store.raft.journal import WriteJob, open_journal
from hasys.store.raft.log import ProposalFailure
from hasys.store.raft.state import OutgoingMessage
from hasys.v1 import raft_pb2 as pb
from tests.sim.raft_disk import PowerCut, SimulatedDisk
from tests.support.memory_engine import voters

TIMING = PROFILES["default"]


def _proof_overlap_message(earlier: int, at: float, later: int, since: float) -> str:
    return f"term {earlier} had proof at {at}, term {later} counts from {since}"


class RecordingStateMachine:
    """A state machine that records every command and compares it immediately with those of all other members."""

    def __init__(self, applied_commands: dict[int, bytes]) -> None:
        self.applied_commands = applied_commands
        self.entries: dict[int, bytes] = {}

    def apply(self, index: int, command: bytes) -> bytes:
        assert self.applied_commands.setdefault(index, command) == command, (
            f"two commands were applied as entry {index}"
        )
        assert index > max(self.entries, default=0), f"entry {index} was applied twice or out of order"
        self.entries[index] = command
        return b"answer to " + command

    def snapshot(self) -> bytes:
        return b"\n".join(b"%d %s" % item for item in sorted(self.entries.items()))

    def snapshot_parts(self) -> Iterator[bytes]:
        data = self.snapshot()
        return (data[offset : offset + 100] for offset in range(0, len(data), 100))

    def restore(self, index: int, data: bytes) -> None:
        self.entries = {}
        for line in data.splitlines():
            entry_index, command = line.split(b" ", 1)
            self.entries[int(entry_index)] = command
            assert self.applied_commands.get(int(entry_index)) == command, "a snapshot holds what was never applied"


@dataclass
class Machine:
    """The machine of one member, with a clock, a disk and possibly a running core."""

    name: str
    disk: SimulatedDisk
    rate: float
    offset: float
    core: RaftCore | None = None
    recorder: RecordingStateMachine | None = None
    incarnation: int = 0
    """Increases with each start and stop. Events of an earlier incarnation are ignored."""
    job: WriteJob | None = None
    disk_delay: tuple[float, float] = (0.0001, 0.004)
    frozen_until: float = 0.0
    wake_at: float = float("inf")
    seen: dict[int, int] = field(default_factory=dict)

    def to_local(self, true_time: float) -> float:
        return self.offset + true_time * self.rate

    def to_true(self, local_time: float) -> float:
        return (local_time - self.offset) / self.rate


class World:
    """A simulated Raft cluster. All randomness comes from ``rng``, so the same seed produces the same history."""

    def __init__(self, count: int, seed: int, timing: Timing = TIMING) -> None:
        self.rng = random.Random(seed)
        self.timing = timing
        self.now = 0.0
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._serial = 0
        names = [f"n{i + 1}" for i in range(count)]
        self.machines = {n: self._make_machine(n) for n in names}
        self.cuts: set[tuple[str, str]] = set()
        """The pairs of sender and receiver whose messages are lost."""
        self.loss = 0.0
        self.delay = (0.0002, 0.003)
        self.applied_commands: dict[int, bytes] = {}
        self.acknowledged: dict[bytes, int] = {}
        self.leaders: dict[int, str] = {}
        self.logs: dict[tuple[int, int], bytes] = {}
        self.latest_proofs: dict[int, float] = {}
        """For each term, the latest true time of a proof that could back a grant."""
        self.silent_since: dict[int, float] = {}
        """For each term, the true time after which its leader assumes that no earlier leader had a proof."""
        self._writes = 0

    def _make_machine(self, name: str) -> Machine:
        rate = 1 + self.rng.uniform(-RHO, RHO)
        return Machine(name, SimulatedDisk(), rate, self.rng.uniform(0, 1e6))

    # ------------------------------------------------------------ Time
    def at(self, delay: float, event: Callable[[], None]) -> None:
        self._serial += 1
        heapq.heappush(self._events, (self.now + delay, self._serial, event))

    def run(self, seconds: float) -> None:
        """Advance the true time by ``seconds``."""
        until = self.now + seconds
        while self._events and self._events[0][0] <= until:
            self.now, _, event = heapq.heappop(self._events)
            event()
        self.now = until

    def run_until(self, condition: Callable[[], bool], limit: float) -> float:
        """Run until ``condition`` holds and return the elapsed time. Fail if that takes longer than ``limit``."""
        start = self.now
        while not condition():
            assert self.now - start < limit, f"not within {limit} s"
            self.run(0.01)
        return self.now - start

    # ------------------------------------------------------------ Members
    def start(self, name: str) -> None:
        machine = self.machines[name]
        assert machine.core is None
        machine.incarnation += 1
        machine.job = None
        machine.wake_at = float("inf")
        machine.core = self.make_core(machine)
        for other in self.machines.values():
            if other.core is not None and other is not machine:
                machine.core.on_connected(machine.to_local(self.now), other.name)
                other.core.on_connected(other.to_local(self.now), name)
                self._pump(other)
        self._pump(machine)

    def make_core(self, machine: Machine) -> RaftCore:
        """Open the member's journal and state machine, as its process does at startup."""
        machine.recorder = RecordingStateMachine(self.applied_commands)
        core = RaftCore(
            machine.name,
            voters(*self.machines),
            timing=self.timing,
            opened=open_journal(machine.disk),
            machine=machine.recorder,
            now=machine.to_local(self.now),
        )
        core.compactor.threshold_bytes, core.compactor.threshold_entries, core.compactor.keep_entries = 2000, 40, 10
        return core

    def start_all(self) -> None:
        for name in self.machines:
            self.start(name)

    def crash(self, name: str, *, power: bool, wipe: bool = False) -> None:
        """Kill the process. If ``power`` is true, the disk also loses unsynced data."""
        machine = self.machines[name]
        if machine.job is not None:
            machine.disk.operations_until_crash = self.rng.randint(0, 5)
            with contextlib.suppress(PowerCut, OSError):  # A disk error may end the job first.
                machine.job.run()
            machine.disk.operations_until_crash = None
        machine.core = machine.recorder = machine.job = None
        machine.incarnation += 1
        if power:
            machine.disk.power_cut(self.rng)
        if wipe:
            machine.disk.wipe()
        for other in self.machines.values():
            if other.core is not None:
                local = other.to_local(self.now)
                if not power:
                    other.core.on_peer_closed(local, name)
                other.core.on_disconnected(local, name)
                self._pump(other)

    def freeze(self, name: str, seconds: float) -> None:
        """Suspend the process as SIGSTOP does. Its clock keeps running and incoming messages are queued."""
        self.machines[name].frozen_until = self.now + seconds

    def _pump(self, machine: Machine) -> None:
        """Advance the member's core, send its messages, start its disk job, and check the invariants."""
        core = machine.core
        assert core is not None
        local = machine.to_local(self.now)
        core.advance(local)
        for out in core.take_outgoing_messages():
            self._transmit(machine.name, out)
        if machine.job is None and (job := core.take_disk_job(local)) is not None:
            machine.job = job
            incarnation = machine.incarnation
            self.at(self.rng.uniform(*machine.disk_delay), lambda: self._on_written(machine, job, incarnation))
        self._check(machine, core)
        self._schedule_wakeup(machine, core)

    def _schedule_wakeup(self, machine: Machine, core: RaftCore) -> None:
        deadline = core.next_deadline()
        if deadline == float("inf"):
            return
        at = max(self.now, machine.to_true(deadline)) + 1e-6
        if at < machine.wake_at or machine.wake_at <= self.now:
            machine.wake_at = at
            incarnation = machine.incarnation
            self.at(at - self.now, lambda: self._on_wakeup(machine, at, incarnation))

    def _on_wakeup(self, machine: Machine, at: float, incarnation: int) -> None:
        if machine.incarnation != incarnation or machine.wake_at != at:
            return
        if self._defer_if_frozen(machine, lambda: self._on_wakeup(machine, at, incarnation)):
            return
        machine.wake_at = float("inf")
        self._pump(machine)

    def _on_written(self, machine: Machine, job: WriteJob, incarnation: int) -> None:
        if machine.incarnation != incarnation or machine.core is None:
            return
        if self._defer_if_frozen(machine, lambda: self._on_written(machine, job, incarnation)):
            return
        job.run()
        machine.job = None
        machine.core.on_persisted(machine.to_local(self.now), job)
        self._pump(machine)

    def _defer_if_frozen(self, machine: Machine, event: Callable[[], None]) -> bool:
        """Reschedule ``event`` for the time at which a frozen machine thaws. Return whether it was deferred."""
        if machine.frozen_until <= self.now:
            return False
        self.at(machine.frozen_until - self.now, event)
        return True

    # ------------------------------------------------------------ Network
    def _transmit(self, sender: str, out: OutgoingMessage) -> None:
        for network in range(2 if out.all_networks else 1):
            for _ in range(2 if self.rng.random() < 0.02 else 1):
                if (sender, out.peer) not in self.cuts and self.rng.random() >= self.loss:
                    raw = out.message.SerializeToString()
                    self.at(self.rng.uniform(*self.delay), self._make_delivery(sender, out.peer, raw, network))

    def _make_delivery(self, sender: str, to: str, raw: bytes, network: int) -> Callable[[], None]:
        machine = self.machines[to]
        incarnation = machine.incarnation

        def arrive() -> None:
            if machine.incarnation != incarnation or machine.core is None or self._defer_if_frozen(machine, arrive):
                return
            machine.core.receive(machine.to_local(self.now), sender, pb.Message.FromString(raw), network)
            self._pump(machine)

        return arrive

    def isolate(self, name: str) -> None:
        for other in self.machines:
            if other != name:
                self.cuts |= {(name, other), (other, name)}

    def heal(self) -> None:
        self.cuts.clear()

    # ------------------------------------------------------------ Clients
    def write(self, name: str) -> bytes | None:
        """Propose a command through a member. :meth:`settle` later verifies every acknowledged command."""
        machine = self.machines[name]
        if machine.core is None or machine.frozen_until > self.now:
            return None
        self._writes += 1
        command = b"w%d " % self._writes + b"." * self.rng.choice((1, 10, 300))

        def on_result(result: ApplyResult | ProposalFailure) -> None:
            if isinstance(result, ApplyResult):
                assert self.applied_commands[result.index] == command, "acknowledged, but another command has its place"
                assert result.response == b"answer to " + command
                self.acknowledged[command] = result.index

        machine.core.propose(machine.to_local(self.now), command, on_result)
        self._pump(machine)
        return command

    # ------------------------------------------------------------ Invariants
    def leader(self) -> str | None:
        """Return the member that leads and has committed an entry of its term, or ``None``."""
        for machine in self.machines.values():
            if machine.core is not None and machine.core.is_leader and machine.core.leadership_proof() is not None:
                return machine.name
        return None

    def _check(self, machine: Machine, core: RaftCore) -> None:
        if core.is_leader:
            holder = self.leaders.setdefault(core.term, machine.name)
            assert holder == machine.name, f"{holder} and {machine.name} both lead in term {core.term}"
        for command, index, term in core.journal.items[1:][-4:]:
            assert self.logs.setdefault((index, term), command) == command, f"logs differ at {index} of term {term}"
        proof = core.leadership_proof()
        if proof is not None:
            self._check_proof(machine, proof.term, proof.t_q, proof.silent_since)

    def _check_proof(self, machine: Machine, term: int, t_q: float, silent_since: float) -> None:
        """Check that no earlier leader had a proof later than the time that this leader assumes, ``silent_since``."""
        proof = machine.to_true(t_q)
        assert proof <= self.now + 1e-9
        slack = (
            add_clock_drift_margin(self.timing.ttl) * (1 - RHO)
            - self.timing.ttl * (1 + RHO)
            + 2 * RHO * self.timing.ttl
        )
        if term not in self.silent_since:
            self.silent_since[term] = since = machine.to_true(silent_since)
            for earlier, at in self.latest_proofs.items():
                assert earlier >= term or at <= since + slack, _proof_overlap_message(earlier, at, term, since)
        if proof > self.latest_proofs.get(term, float("-inf")):
            self.latest_proofs[term] = proof
            for later, since in self.silent_since.items():
                assert term >= later or proof <= since + slack, _proof_overlap_message(term, proof, later, since)

    def settle(self, limit: float = 30.0) -> None:
        """Repair everything, and check that there is one leader, that writes succeed and that no acknowledged write is
        lost.
        """
        self.heal()
        self.loss = 0.0
        for machine in self.machines.values():
            machine.disk_delay = (0.0001, 0.004)
            if machine.core is None:
                self.start(machine.name)
        self.run_until(self._is_stable, limit)
        self._write_with_retries(5.0)
        acknowledged = dict(self.acknowledged)
        index = max(acknowledged.values())
        self.run_until(lambda: all(self._applied(m) >= index for m in self.machines.values()), 5.0)
        for machine in self.machines.values():
            assert machine.recorder is not None
            for written, entry_index in acknowledged.items():
                assert machine.recorder.entries.get(entry_index) == written, (
                    f"{machine.name} has lost entry {entry_index}"
                )

    def _write_with_retries(self, limit: float) -> None:
        """Retry a write until it is acknowledged, as a client would."""
        until = self.now + limit
        while True:
            leader = self.leader()
            command = self.write(leader) if leader is not None else None
            self.run(0.1)
            if command is not None and command in self.acknowledged:
                return
            assert self.now < until, f"no write was taken within {limit} s"

    def _is_stable(self) -> bool:
        cores = [m.core for m in self.machines.values()]
        leader = self.leader()
        return leader is not None and all(c is not None and c.is_voting and c.leader == leader for c in cores)

    @staticmethod
    def _applied(machine: Machine) -> int:
        return 0 if machine.core is None else machine.core.applied_index
