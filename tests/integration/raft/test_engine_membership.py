"""Test real engines on loopback: membership changes, reads, leadership transfer and returning old leaders."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import Member, NodeConfig
from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.store.interfaces import ReconfigurableEngine
from hasys.store.raft.engine import RaftEngine
from tests.proofs import proves
from tests.support import waiting
from tests.support.certs import ClusterCa
from tests.support.messages import has_message, pattern
from tests.support.ports import free_ports
from tests.support.raft.engine_cluster import NAMES, Cluster

pytestmark = pytest.mark.anyio


class GrowableCluster(Cluster):
    """Three members and a fourth one that is listed only in its own node.yaml."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        (port,) = free_ports(1)
        self.fourth = Member("n4", "Voter", ("127.0.0.1", "127.0.0.2"), raft_port=port)

    def config(self, name: str, ca: ClusterCa | None = None) -> NodeConfig:
        if name != "n4":
            return super().config(name, ca)
        return replace(super().config("n4", ca), members=(*self.members, self.fourth))

    def leader_engine(self) -> RaftEngine:
        name = self.leader()
        assert name is not None
        return self.running[name].engine

    def leader_commands(self) -> list[bytes]:
        """Return the commands that the leader has applied."""
        return self.running[self.leader() or ""].machine.commands

    def voters(self) -> tuple[str, ...]:
        return self.leader_engine().status().voters if self.leader() is not None else ()

    def member_names(self) -> set[str]:
        """Return the names of the members according to the leader."""
        leader = self.leader()
        members = self.running[leader].engine.members() if leader is not None else None
        return {member.name for member in members} if members is not None else set(NAMES)

    async def change_membership(
        self, is_done: Callable[[], bool], request: Callable[[RaftEngine], Awaitable[None]]
    ) -> None:
        """Send ``request`` to the leader until ``is_done`` returns true.

        If the leader changes, the outcome is unknown, so the member list decides whether to retry.
        """
        while not is_done():
            await self.wait_until(lambda: self.leader() is not None)
            with contextlib.suppress(Unknown, Unavailable):
                await request(self.leader_engine())

    async def add_fourth(self) -> None:
        await self.change_membership(
            lambda: "n4" in self.member_names(),
            lambda leader: leader.add_member(self.fourth, timeout=waiting.LIMIT_SECONDS),
        )

    async def remove(self, name: str) -> None:
        await self.change_membership(
            lambda: name not in self.member_names(),
            lambda leader: leader.remove_member(name, timeout=waiting.LIMIT_SECONDS),
        )

    async def grow(self) -> None:
        """Start and add the fourth member, and wait until its promotion to voter is committed."""
        self.start("n4")
        await self.add_fourth()
        await self.wait_until(lambda: "n4" in self.voters())
        await self.leader_engine().propose(b"hence that is committed", timeout=waiting.LIMIT_SECONDS)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[GrowableCluster]:
    cluster = GrowableCluster(tmp_path)
    for name in NAMES:
        cluster.start(name)
    await cluster.wait_for_leader()
    await cluster.wait_until_all_vote()
    await cluster.pin_leader()
    yield cluster
    await cluster.stop()


async def test_added_member_connects_to_all_and_votes_without_restart(cluster: GrowableCluster) -> None:
    engine: ReconfigurableEngine = cluster.leader_engine()  # lets the type checker verify the interface
    assert engine.members() is None, "until the first change node.yaml names the members"
    applied = await cluster.leader_engine().propose(b"before", timeout=waiting.LIMIT_SECONDS)
    await cluster.grow()
    fourth = cluster.running["n4"]
    await cluster.wait_until(
        lambda: fourth.engine.status().applied_index >= applied.index and fourth.engine.status().role != "NonVoting"
    )
    assert b"before" in fourth.machine.commands
    await cluster.wait_until(lambda: set(fourth.engine.status().connected) == set(NAMES))
    assert fourth.engine.members() == (*cluster.members, cluster.fourth)


async def test_cluster_survives_second_failure_after_dead_member_is_replaced(cluster: GrowableCluster) -> None:
    dead = next(n for n in NAMES if n != cluster.leader())
    await cluster.running.pop(dead).stop()
    await cluster.grow()
    await cluster.remove(dead)
    assert dead not in cluster.voters()
    other = next(n for n in NAMES if n not in (dead, cluster.leader()))
    await cluster.running.pop(other).stop()
    await cluster.leader_engine().propose(b"with two of three", timeout=waiting.LIMIT_SECONDS)


@proves("T25")
async def test_removed_member_stops_dialing_and_reconnects_when_added_again(
    cluster: GrowableCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.store.log.transport.MAX_BACKOFF_SECONDS", 0.05)
    await cluster.grow()
    removed = cluster.running["n4"]
    await cluster.remove("n4")
    transport = removed.engine._transport
    assert transport is not None
    await cluster.wait_until(lambda: transport.rejected_by == set(NAMES))
    assert has_message(removed.engine.status().message, "consensus.no_longer_member")
    assert not removed.engine.status().is_member
    await cluster.wait_until(lambda: cluster.leader() is not None)  # a leader steps down if the test disk stalls
    leader = cluster.leader_engine()
    assert leader.status().is_member
    refusals = leader.refused_connection_count
    await asyncio.sleep(0.3)
    assert leader.refused_connection_count == refusals, "it dialled six times in this time before"
    await cluster.add_fourth()
    await cluster.wait_until(lambda: "n4" in cluster.voters())
    await cluster.wait_until(lambda: not transport.rejected_by and set(removed.engine.status().connected) == set(NAMES))
    await cluster.wait_until(lambda: removed.engine.status().message == "")  # it follows the members that admit it
    assert removed.engine.status().is_member


async def test_member_with_leader_ignores_rejection_by_lagging_member(cluster: GrowableCluster) -> None:
    await cluster.grow()
    fourth = cluster.running["n4"].engine
    await cluster.wait_until(lambda: fourth.status().quorum)
    assert fourth._transport is not None
    fourth._transport.rejected_by |= {"n1"}
    assert fourth.status().is_member


async def test_member_removed_while_down_learns_it_on_first_connection(
    cluster: GrowableCluster,
) -> None:
    await cluster.grow()
    await cluster.running.pop("n4").stop()
    await cluster.remove("n4")
    cluster.start("n4")
    restarted = cluster.running["n4"].engine
    await cluster.wait_until(lambda: has_message(restarted.status().message, "consensus.no_longer_member"))


async def test_unsafe_membership_changes_are_refused(cluster: GrowableCluster) -> None:
    await cluster.wait_until(lambda: len(cluster.leader_engine().live_voters()) == 3)
    leader = cluster.leader() or ""
    with pytest.raises(Unavailable, match=pattern("consensus.leader_must_transfer")):
        await cluster.leader_engine().remove_member(leader, timeout=1)
    with pytest.raises(Refused, match=pattern("consensus.unknown_member", node="n9")):
        await cluster.leader_engine().remove_member("n9", timeout=1)
    follower = next(r.engine for n, r in cluster.running.items() if n != leader)
    with pytest.raises(Unavailable, match=pattern("raft.not_leader_with_quorum")):
        await follower.add_member(cluster.fourth, timeout=1)


async def test_only_leader_confirms_leadership_for_reads(cluster: GrowableCluster) -> None:
    await asyncio.gather(
        *(cluster.leader_engine().confirm_leadership(timeout=waiting.LIMIT_SECONDS) for _ in range(100))
    )
    for name, running in cluster.running.items():
        if name != cluster.leader():
            with pytest.raises(Unavailable):
                await running.engine.confirm_leadership(timeout=1)


@pytest.mark.parametrize("trial", range(4))
async def test_old_leader_with_megabytes_of_uncommitted_entries_rejoins(cluster: GrowableCluster, trial: int) -> None:
    cluster.set_timing(waiting.RELAXED_TIMING)  # This test needs an election.
    old = cluster.leader() or ""
    engine = cluster.running[old].engine
    transport = engine._transport
    assert transport is not None
    send, transport.send = transport.send, lambda out: None  # type: ignore[method-assign]  # drop all outgoing messages
    tail = [asyncio.create_task(engine.propose(b"tail" * 16_384, timeout=20)) for _ in range(48)]
    await cluster.wait_until(lambda: cluster.leader() not in (None, old))
    await cluster.pin_leader()
    proposals = [
        cluster.leader_engine().propose(b"%d" % i, timeout=waiting.LIMIT_SECONDS) for i in range(20 * (trial + 1))
    ]
    last = max(a.index for a in await asyncio.gather(*proposals))
    cluster.set_timing(waiting.RELAXED_TIMING)  # Unacknowledged entries are sent again after leader_fallback.
    transport.send = send  # type: ignore[method-assign]
    await cluster.wait_until(lambda: engine.status().applied_index >= last)
    for task in tail:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError, HasysError):
            await task
    # The old leader's return can cause an election. A new leader must have applied everything before it is compared.
    await cluster.wait_until(
        lambda: cluster.leader() is not None and cluster.leader_engine().status().applied_index >= last
    )
    assert [command for command in cluster.running[old].machine.commands if not command.startswith(b"tail")] == [
        command for command in cluster.leader_commands() if not command.startswith(b"tail")
    ]
