"""Inject random faults into three real servers while clients write and record which commits were acknowledged.

    python -m tests.integration.postgresql.kernel.random --minutes 10 --seed 1 [--break RULE] [--mode MODE]

The run ends with a summary, or with exit status 1 and the acknowledged commits that are missing. ``--break`` violates
one rule of the design on purpose, and the run must detect that. With ``--mode mixed``, the replication mode keeps
changing.
"""

import argparse
import random
import signal
import statistics
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import anyio
import asyncpg

from hasys.model.database_replica_record import Change, Pair, ReplicaRecord
from hasys.model.errors import Refused
from hasys.resources.postgresql import failover_catch_up
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.promotion import PrimaryRole
from hasys.resources.postgresql.synchronous_replication import SyncReplication
from hasys.resources.postgresql.synchronous_standby_names import SyncStandbyNames
from hasys.v1 import objects_pb2 as pb
from tests.integration.postgresql.kernel.environment import PORT, Environment, FakeStore, Node, create_environment
from tests.support.lab.mount_namespace import unshare_mounts

CLIENT_COUNT = 6
"""Every second client stays connected to its server for as long as that server responds."""
CHECKSUM_QUERY = "select md5(string_agg(c || ':' || s, ',' order by c, s)) from w"
CLIENT_ERRORS = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
RECOVERY_SECONDS = 60.0
"""The time within which a node that was down must be streaming again."""
FAULT_KINDS = (
    *("power", "power", "isolated", "isolated", "pause", "partner", "switch"),
    *("all", "again", "agent", "deaf", "unheard"),
)
"""The faults to choose from. Each name, with a leading underscore, is a method of :class:`FaultRun`."""


class CommitsLost(Exception):
    """Acknowledged commits are missing."""


@dataclass
class RunMetrics:
    """The counts and timings that a run collects."""

    acknowledged: dict[tuple[int, int], str] = field(default_factory=dict)
    """Maps the client and sequence number of each acknowledged row to the node that acknowledged it."""
    faults: Counter[str] = field(default_factory=Counter)
    outages: list[float] = field(default_factory=list)
    late: int = 0
    """The number of commits that a former primary acknowledged after the group had moved away."""
    warned: int = 0
    unknown: int = 0


class FaultRun:
    """One run of random faults, with its clients and metrics."""

    def __init__(self, env: Environment, seed: int, kinds: Sequence[str]) -> None:
        self.env, self.rng, self.kinds = env, random.Random(seed), kinds
        self.metrics = RunMetrics()
        self.primary: Node = env.nodes[0]
        self.fault_at: float | None = None
        self.targets_checkpointer = False
        """Whether the checkpointer is stalled so often that every new synchronous standby encounters a stall."""

    def log(self, *parts: object) -> None:
        print(f"{anyio.current_time() - self.env.started_at:7.2f}", *parts, flush=True)

    async def run_client(self, number: int) -> None:
        """Insert rows one after another, reconnecting after each error."""
        row, warnings = 0, []
        while True:
            node = self.primary
            try:
                connection = await asyncpg.connect(host=node.host, port=PORT, user="postgres", timeout=3, ssl=False)
            except CLIENT_ERRORS:
                await anyio.sleep(0.02)
                continue
            connection.add_log_listener(lambda _, message, collected=warnings: collected.append(message))
            try:
                while node is self.primary or number % 2:
                    row += 1
                    warnings.clear()
                    await connection.execute(f"insert into w values ({number}, {row})")
                    self._record_commit(number, row, node, warned=bool(warnings))
                    await anyio.sleep(0.002)
            except CLIENT_ERRORS:
                self.metrics.unknown += 1
            finally:
                connection.terminate()

    def _record_commit(self, number: int, row: int, node: Node, *, warned: bool) -> None:
        if warned:
            self.metrics.warned += 1
            return
        self.metrics.acknowledged[number, row] = node.name
        if node is not self.primary:
            self.metrics.late += 1
        elif self.fault_at is not None:
            self.metrics.outages.append(anyio.current_time() - self.fault_at)
            self.fault_at = None

    async def check_commits(self, node: Node) -> None:
        """Raise :class:`CommitsLost` if the node lacks an acknowledged commit."""
        expected = dict(self.metrics.acknowledged)
        present = {(row["c"], row["s"]) for row in await node.query("select c, s from w")}
        if missing := sorted(set(expected) - present):
            examples = ", ".join(f"{row} by {expected[row]}" for row in missing[:5])
            raise CommitsLost(f"{node.name} lacks {len(missing)} of {len(expected)} confirmed commits: {examples}")

    async def promote(self, node: Node) -> None:
        """Move the group to a node, wait until it accepts commits, and check that it has every acknowledged one."""
        await node.start_primary()
        self.primary = node
        await self.env.wait_until(
            lambda: node.state in (ReplicaState.PRIMARY, ReplicaState.BROKEN), RECOVERY_SECONDS, f"{node.name} leads"
        )
        if node.state is ReplicaState.BROKEN:
            raise CommitsLost(node.replica.status.message)
        await self.check_commits(node)

    async def inject_fault(self) -> None:
        """Inject one random fault, and fail over if the fault requires it."""
        # Without this wait, a slow machine restarts the primary again and again before any standby has rejoined.
        if self.targets_checkpointer or self.rng.random() < 0.6:
            await self._wait_for_standby()
        primary, record = self.primary, self.env.store.record
        names = record.standby_set.names if record.standby_set.is_synchronous else ()
        sync_standby = self.rng.choice([node for node in self.env.nodes if node.name in names] or [None])
        kind = self.rng.choice(self.kinds)
        if sync_standby is None and kind in ("power", "isolated", "pause", "partner", "switch", "unheard", "behind"):
            kind = "again"
        self.metrics.faults[kind] += 1
        self.log(kind, primary.name, record)
        await getattr(self, f"_{kind}")(primary, sync_standby)

    async def _wait_for_standby(self) -> None:
        await self.env.wait_until(
            lambda: self.primary.state is ReplicaState.PRIMARY and self.env.store.record.standby_set.is_synchronous,
            description=f"{self.primary.name} has a synchronous standby",
        )

    async def _mode(self, primary: Node, sync_standby: Node | None) -> None:
        """Replicate asynchronously for a while, and then change to one of the synchronous modes."""
        if self.rng.random() < 0.5:
            self.env.spec.replication = pb.PostgreSQLSpec.Asynchronous
            await self.env.wait_until(lambda: not self.env.store.record.standby_set.is_synchronous)
            await anyio.sleep(self.rng.uniform(0, 1))
        self.env.spec.replication = self.rng.choice([pb.PostgreSQLSpec.Synchronous, pb.PostgreSQLSpec.Quorum])

    async def _behind(self, primary: Node, sync_standby: Node) -> None:
        """Fail over to a standby that has missed the latest commits, if it is still eligible then."""
        sync_standby.send_signal(signal.SIGSTOP)
        await anyio.sleep(self.rng.uniform(0.1, 0.8))
        self.fault_at = anyio.current_time()
        await primary.power_off()
        await sync_standby.power_off()
        is_eligible = sync_standby.name in self.env.store.record.standby_set.names
        first, second = (sync_standby, primary) if is_eligible else (primary, sync_standby)
        await self.promote(first)
        await second.start_standby()

    async def _power(self, primary: Node, sync_standby: Node) -> None:
        """Cut the power of the primary and fail over."""
        self.fault_at = anyio.current_time()
        await primary.power_off()
        await self.promote(sync_standby)
        await primary.start_standby()

    async def _unheard(self, primary: Node, sync_standby: Node) -> None:
        """Let the synchronous standby die after its promotion but before the store records it, then promote either
        node.
        """
        self.fault_at = anyio.current_time()
        await primary.power_off()
        await self.env.promote_and_crash(sync_standby)
        first, second = self.rng.sample([primary, sync_standby], 2)
        await self.promote(first)
        await second.start_standby()

    async def _again(self, primary: Node, sync_standby: Node | None) -> None:
        """Cut the power of the primary and restart it as the primary."""
        self.fault_at = anyio.current_time()
        await primary.power_off()
        await self.promote(primary)

    async def _isolated(self, primary: Node, sync_standby: Node) -> None:
        """Fail over while the old primary keeps running with its clients. Sometimes it can still reach the store."""
        self.fault_at = anyio.current_time()
        primary.partitioned = self.rng.random() < 0.7
        await self.promote(sync_standby)
        await anyio.sleep(self.rng.uniform(0.2, 2.5))
        await primary.power_off()
        primary.partitioned = False
        await primary.start_standby()

    async def _pause(self, primary: Node, sync_standby: Node) -> None:
        """Freeze the synchronous standby for a while."""
        with sync_standby.paused():
            await anyio.sleep(self.rng.uniform(0.2, 2.5))

    async def _partner(self, primary: Node, sync_standby: Node) -> None:
        """Cut the power of the synchronous standby for a while."""
        await sync_standby.power_off()
        await anyio.sleep(self.rng.uniform(0.1, 2))
        await sync_standby.start_standby()

    async def _switch(self, primary: Node, sync_standby: Node) -> None:
        """Perform a graceful switchover."""
        self.fault_at = anyio.current_time()
        await primary.stop()
        await self.promote(sync_standby)
        await primary.start_standby()

    async def _all(self, primary: Node, sync_standby: Node | None) -> None:
        """Cut the power of all nodes, then promote any node that is eligible."""
        self.fault_at = anyio.current_time()
        for node in self.env.nodes:
            await node.power_off()
        record = self.env.store.record
        quorum = record.standbys if record.acknowledgements else ()
        chosen = self.rng.choice([n for n in self.env.nodes if record.can_serve(n.name) or n.name in quorum])
        for node in self.env.nodes:
            if node is not chosen and node.name in quorum:
                await node.start_standby()
        await self.promote(chosen)
        for node in self.env.nodes:
            if not node.has_role:
                await node.start_standby()

    async def _agent(self, primary: Node, sync_standby: Node | None) -> None:
        """Restart the agent of the primary."""
        await primary.restart_agent()

    async def _deaf(self, primary: Node, sync_standby: Node | None) -> None:
        """Lose the store's responses to the primary's next changes, and freeze the synchronous standby."""
        primary.responses_to_drop = self.rng.choice([1, 2])
        if sync_standby is not None:
            await self._pause(primary, sync_standby)

    async def stall_checkpointer(self) -> None:
        """Freeze the primary's checkpointer at random intervals."""
        while True:
            await anyio.sleep(self.rng.uniform(0.0, 0.3 if self.targets_checkpointer else 2))
            node = self.primary
            with node.paused("checkpointer"):
                await anyio.sleep(
                    self.rng.uniform(0.9, 2.1) if self.targets_checkpointer else self.rng.uniform(0.05, 1.2)
                )

    async def run(self, seconds: float) -> None:
        first, *others = self.env.nodes
        await first.start_primary()
        await self.env.wait_until(lambda: first.state is ReplicaState.PRIMARY)
        await first.query("create table w (c int, s int, primary key (c, s))")
        for node in others:
            await node.start_standby()
        await self._wait_for_standby()
        async with anyio.create_task_group() as tasks:
            for number in range(CLIENT_COUNT):
                tasks.start_soon(self.run_client, number)
            tasks.start_soon(self.stall_checkpointer)
            deadline = anyio.current_time() + seconds
            while anyio.current_time() < deadline:
                await anyio.sleep(self.rng.uniform(0.2, 2.5))
                await self.inject_fault()
            tasks.cancel_scope.cancel()
        self.primary.send_signal(signal.SIGCONT)
        await self.check_convergence()

    async def check_convergence(self) -> None:
        """Wait until all standbys are streaming again and have the same rows as the primary."""
        others = [node for node in self.env.nodes if node is not self.primary]
        streaming = (ReplicaState.IN_SYNC, ReplicaState.FOLLOWING)
        await self.env.wait_until(
            lambda: all(node.state in streaming for node in others), RECOVERY_SECONDS, "all follow"
        )
        await self.check_commits(self.primary)
        expected = await self.primary.query_value(CHECKSUM_QUERY)
        with anyio.fail_after(RECOVERY_SECONDS):
            for node in others:
                # The standby is still replaying WAL.
                while await node.query_value(CHECKSUM_QUERY) != expected:  # noqa: ASYNC110
                    await anyio.sleep(0.1)

    def summary(self) -> str:
        metrics, outages = self.metrics, sorted(self.metrics.outages) or [0.0]
        events = Counter(reason for node in self.env.nodes for reason, _ in node.events)
        median, p90 = statistics.median(outages), outages[int(len(outages) * 0.9)]
        return (
            f"{len(outages)} takeovers, {len(metrics.acknowledged)} confirmed commits, none missing; "
            f"{metrics.late} late, {metrics.warned} warned, {metrics.unknown} unknown\n"
            f"no write for {median:.2f} s (median), {p90:.2f} s (90 %), {outages[-1]:.2f} s (longest)\n"
            f"{dict(metrics.faults)}\n{dict(events)}"
        )


def _break_store_first() -> None:
    """Make the primary drop its synchronous standby in PostgreSQL before the store has recorded the drop."""
    original = SyncReplication._update_replica_record

    async def update_record(self: SyncReplication, change: Pair) -> bool:
        if not change.partner:
            await self._sync_names.allow_commits_without_standby()
        return await original(self, change)

    SyncReplication._update_replica_record = update_record  # type: ignore[method-assign]


def _break_seen_waiting() -> None:
    """Make the primary add a synchronous standby without first observing that a commit waits."""

    async def block_commits(self: SyncStandbyNames, within: float) -> bool:
        return True

    SyncStandbyNames.block_commits = block_commits  # type: ignore[method-assign]


def _break_timeline() -> None:
    """Make a promoted replica continue from the timeline in its own control file."""
    PrimaryRole._base_timeline = lambda self, record: "current"  # type: ignore[method-assign, assignment]


def _break_epoch() -> None:
    """Make the store accept a drop from a primary whose group has moved."""
    original = FakeStore.apply

    def apply(self: FakeStore, change: Change, node: str, epoch: int, generation: int) -> ReplicaRecord:
        try:
            return original(self, change, node, epoch, generation)
        except Refused:
            if isinstance(change, Pair) and not change.partner:
                return self.record
            raise

    FakeStore.apply = apply  # type: ignore[method-assign]


def _break_catch_up() -> None:
    """Make a member of a quorum take over without the WAL of the others."""

    async def fetch_nothing(*arguments: object) -> bool:
        return True

    failover_catch_up.fetch_wal = fetch_nothing  # type: ignore[assignment]


RULE_VIOLATIONS: dict[str, tuple[Callable[[], None], tuple[str, ...]]] = {
    "store-first": (_break_store_first, ("isolated", "pause")),
    "seen-waiting": (_break_seen_waiting, ("isolated",)),
    "line": (_break_timeline, ("switch", "all")),
    "catch-up": (_break_catch_up, ("behind",)),
    "epoch": (_break_epoch, ("isolated",)),
}
"""For each rule, the function that violates it and the faults that expose the violation.

Any long run would include enough of those faults, but not quickly.
"""


async def main(options: argparse.Namespace) -> int:
    kinds = FAULT_KINDS
    if options.rule:
        violate, kinds = RULE_VIOLATIONS[options.rule]
        violate()
    elif options.mode != "synchronous":
        kinds = (*kinds, "behind", "behind", *(("mode",) * 4 if options.mode == "mixed" else ()))
    lost: list[BaseException] = []
    try:
        async with create_environment(options.nodes, verbose=True, packaged=True, volatile=True) as env:
            if options.mode != "synchronous" or options.rule == "catch-up":  # That rule applies only to a quorum.
                env.spec.replication = pb.PostgreSQLSpec.Quorum
            run = FaultRun(env, options.seed, kinds)
            run.targets_checkpointer = options.rule == "seen-waiting"
            await run.run(options.minutes * 60)
            run.log(run.summary())
    except* CommitsLost as group:
        lost.append(group)
        while isinstance(lost[0], BaseExceptionGroup):
            lost = list(lost[0].exceptions)
        print(f"LOST after {run.metrics.faults.total()} faults:", *lost)
    return 1 if lost else 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--mode", choices=["synchronous", "quorum", "mixed"], default="synchronous")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--break", dest="rule", choices=list(RULE_VIOLATIONS))
    unshare_mounts()
    sys.exit(anyio.run(main, parser.parse_args()))
