"""Test that a linearizable read waits for a majority to confirm the leader, and a stale read does not."""

import asyncio

import pytest

from hasys.api.schema.errors import Denied
from hasys.model.errors import NotFound, TimedOut, Unavailable, Unknown
from hasys.store.interfaces import ApplyResult
from hasys.v1 import api_pb2
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.cluster import Cluster
from tests.support.messages import english, pattern

pytestmark = pytest.mark.anyio

NO_RESPONSE_ERRORS = (Unavailable, TimedOut)
"""The errors of a client that times out without a response. Which one depends on when the deadline expires."""


def group(name: str) -> pb.Object:
    obj = pb.Object()
    obj.group.metadata.name = name
    obj.group.spec.nodes.add(name="n1", priority=10)
    return obj


class DeposedLeader:
    """A patch that makes n1 believe that it leads, while no majority confirms its leadership."""

    def __init__(self, cluster: Cluster) -> None:
        self.confirm_calls = 0
        setattr(cluster.members["n1"].engine, "confirm_leadership", self.confirm)  # noqa: B010  # replaces a method

    async def confirm(self, *, timeout: float) -> None:
        self.confirm_calls += 1
        raise Unavailable(english("consensus.no_longer_leader"))


async def test_deposed_leader_serves_no_read_from_stale_state(cluster: Cluster) -> None:
    client = await cluster.client("admin", "admin", "n1", follow_leader=False)
    await client.apply([group("web")])
    deposed = DeposedLeader(cluster)
    with pytest.raises(NO_RESPONSE_ERRORS):
        await client.get("Group", "web", timeout=0.3)
    with pytest.raises(NO_RESPONSE_ERRORS):
        await client.list("Group", timeout=0.3)
    assert deposed.confirm_calls >= 2


async def test_deposed_leader_reports_neither_not_found_nor_unchanged(cluster: Cluster) -> None:
    client = await cluster.client("admin", "admin", "n1", follow_leader=False)
    await client.apply([group("web")])
    DeposedLeader(cluster)
    with pytest.raises(NO_RESPONSE_ERRORS):
        await client.get("Group", "other", timeout=0.3)
    with pytest.raises(NO_RESPONSE_ERRORS):
        await client.apply([group("web")], timeout=0.3)


@proves("S2")
async def test_deposed_leader_reports_unknown_outcome_as_unknown(cluster: Cluster) -> None:
    """The new leader may have the entry and commit it."""
    client = await cluster.client("admin", "admin", "n1", follow_leader=False)

    async def propose(command: bytes, *, timeout: float) -> ApplyResult:
        raise Unknown(english("proposal.leader_changed"))

    setattr(cluster.members["n1"].engine, "propose", propose)  # noqa: B010  # replaces a method
    DeposedLeader(cluster)
    with pytest.raises(Unknown, match=pattern("proposal.leader_changed")):
        await client.apply([group("web")])


async def test_committed_write_needs_no_leadership_confirmation(cluster: Cluster) -> None:
    client = await cluster.client()
    deposed = DeposedLeader(cluster)
    await client.apply([group("web")])
    assert deposed.confirm_calls == 0


async def test_report_needs_leadership_confirmation_unless_it_has_only_metrics(cluster: Cluster) -> None:
    agent = await cluster.client("node", "n1", "n1", follow_leader=False)
    deposed = DeposedLeader(cluster)
    await agent.report("n1", figures=mpb.NodeFigures())
    assert deposed.confirm_calls == 0
    stale = api_pb2.StatusReport(key=pb.Key(kind="VirtualIP", group="web", name="ip"))
    with pytest.raises(NO_RESPONSE_ERRORS):
        await agent.report("n1", [stale], figures=mpb.NodeFigures(), timeout=0.3)
    assert deposed.confirm_calls >= 1


async def test_stale_read_is_served_without_leader(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group("web")])
    cluster.elect(None)
    for name in cluster.members:
        pinned = await cluster.client("admin", "admin", name)
        assert [obj.group.metadata.name for obj in (await pinned.list("Group", stale=True)).objects] == ["web"]
        assert (await pinned.get("Group", "web", stale=True)).group.metadata.name == "web"
        with pytest.raises(NotFound):
            await pinned.get("Group", "other", stale=True)
        with pytest.raises(NO_RESPONSE_ERRORS):
            await pinned.get("Group", "web", timeout=0.2)


async def test_stale_read_is_denied_to_non_member(cluster: Cluster) -> None:
    non_member = await cluster.client("node", "n9", "n2")
    with pytest.raises(Denied):
        await non_member.list("Group", stale=True)


async def test_read_through_follower_sees_completed_writes(cluster: Cluster) -> None:
    writer = await cluster.client("admin", "admin", "n1")
    reader = await cluster.client("admin", "admin", "n2", follow_leader=False)
    await asyncio.gather(*(writer.apply([group(f"g{number}")]) for number in range(5)))
    assert len((await reader.list("Group")).objects) == 5
