"""Tests that the agent passes the current cluster members to the guard and to its own API client."""

from collections.abc import Iterable, Sequence
from pathlib import Path

import anyio
import pytest

from hasys.api.schema import kinds
from hasys.api.schema.max_supported_cluster_level import LEVEL
from hasys.config import Member
from hasys.config.member_conversion import member_to_node_spec
from hasys.guard.client import GuardUnavailable
from hasys.guard.protocol import StoreEndpoint
from hasys.model.cluster_level import BASE_LEVEL
from hasys.model.errors import Refused
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.cluster.persistent_object_cache import DiskCache, read
from hasys.reconciler.guard.membership_sender import StoreMembershipSender
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio

N1 = Member("n1", "Voter", ("10.0.0.1", "10.1.0.1"))
N2 = Member("n2", "Voter", ("10.0.0.2", "10.1.0.2"))
W = Member("w", "Witness", ("fd00::3",), api_port=8411, lease_port=8413)
OBSERVER = Member("eye", "Observer", ("10.0.0.5",))


class RecordingGuard:
    """A guard that records each list of stores. If ``next_error`` is set, the next call raises it."""

    def __init__(self) -> None:
        self.session, self.is_connected = 1, True
        self.updates: list[tuple[StoreEndpoint, ...]] = []
        self.level = 0
        self.next_error: Exception | None = None

    async def set_stores(self, stores: Iterable[StoreEndpoint], level: int) -> None:
        self.level = level
        if self.next_error is not None:
            error, self.next_error = self.next_error, None
            raise error
        self.updates.append(tuple(stores))


def node_object(member: Member) -> pb.Object:
    return kinds.wrap(pb.Node(metadata=pb.Metadata(name=member.name), spec=member_to_node_spec(member)))


class MemberHarness:
    """The member sender of an agent on n2, with its cache, its guard and the server lists of its client."""

    def __init__(self) -> None:
        self.cache, self.guard = ObjectCache(), RecordingGuard()
        self.servers: list[Sequence[str]] = []
        self.sender = StoreMembershipSender(self.cache, self.guard, self.servers.append, N2)

    async def apply_members(self, *present: Member, gone: Sequence[Member] = ()) -> None:
        self.cache.apply(
            WatchBatch(
                [*((node_object(m), False) for m in present), *((node_object(m), True) for m in gone)], synced=True
            )
        )
        await self.run_sender()

    async def run_sender(self) -> None:
        self.sender.schedule_send()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self.sender.run)
            await anyio.sleep(5.0)  # Virtual time: all pending work completes.
            tasks.cancel_scope.cancel()


async def test_guard_and_client_receive_stores_with_own_store_first() -> None:
    harness = MemberHarness()
    await harness.apply_members(N1, N2, W, OBSERVER)
    assert [store.name for store in harness.guard.updates[-1]] == ["n2", "n1", "w"]
    assert harness.guard.updates[-1][2] == StoreEndpoint("w", ("fd00::3",), 8413)
    assert harness.servers == [("10.0.0.2:7411", "10.1.0.2:7411", "10.0.0.1:7411", "10.1.0.1:7411", "[fd00::3]:8411")]


async def test_replaced_store_is_dropped_and_unchanged_list_is_not_resent() -> None:
    harness = MemberHarness()
    await harness.apply_members(N1, N2, W)
    await harness.apply_members(OBSERVER)
    assert len(harness.guard.updates) == len(harness.servers) == 1
    await harness.apply_members(Member("w2", "Witness", ("10.0.0.9",)), gone=[W])
    assert [store.name for store in harness.guard.updates[-1]] == ["n2", "n1", "w2"]
    assert "10.0.0.9:7411" in harness.servers[-1]
    assert "[fd00::3]:8411" not in harness.servers[-1]


async def test_stores_are_resent_to_new_guard() -> None:
    harness = MemberHarness()
    await harness.apply_members(N1, N2, W)
    harness.guard.session += 1
    await harness.run_sender()
    assert len(harness.guard.updates) == 2


async def test_stores_are_sent_when_guard_reconnects() -> None:
    harness = MemberHarness()
    harness.guard.next_error = GuardUnavailable("guard: connection lost")
    await harness.apply_members(N1, N2, W)
    assert len(harness.guard.updates) == 1


async def test_older_guard_keeps_stores_from_node_yaml(caplog: pytest.LogCaptureFixture) -> None:
    harness = MemberHarness()
    harness.guard.next_error = Refused("guard: op: 'stores' is unknown")
    await harness.apply_members(N1, N2, W)
    assert harness.guard.updates == []
    assert "keeps using the stores in node.yaml" in caplog.text
    assert len(harness.servers) == 1


async def test_empty_store_list_is_never_sent() -> None:
    harness = MemberHarness()
    await harness.apply_members(OBSERVER)
    assert harness.guard.updates == []
    assert harness.servers == []


async def test_members_are_saved_in_disk_cache(tmp_path: Path) -> None:
    cache, restored = ObjectCache(), ObjectCache()
    cache.apply(WatchBatch([(node_object(N1), False), (node_object(W), False)], synced=True))
    path = tmp_path / "last-known"
    path.write_bytes(DiskCache(path, cache)._serialize())
    batch = read(path)
    assert batch is not None
    restored.apply(batch)
    assert restored.nodes == cache.nodes


async def test_guard_receives_cluster_feature_level() -> None:
    harness = MemberHarness()
    await harness.apply_members(N1, N2, W)
    assert harness.guard.level == BASE_LEVEL
    cluster = pb.Cluster(metadata=pb.Metadata(name="demo"), status=pb.ClusterStatus(level=LEVEL))
    harness.cache.apply(WatchBatch([(kinds.wrap(cluster), False)]))
    await harness.run_sender()
    assert harness.guard.level == LEVEL
    assert len(harness.guard.updates) == 2
