"""Test the reports of a witness whose disk runs low."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from hasys.model.errors import Unavailable
from hasys.store import witness_disk
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio


class Cluster:
    """The leader and the witness's state machine."""

    def __init__(self):
        self.events, self.reported, self.has_leader = [], [], True
        self.restart_witness()

    def restart_witness(self):
        self.disk = witness_disk.WitnessDisk(SimpleNamespace(name="w"), self, is_shared=False)

    def list(self, kind):
        return [pb.Object(event=event) for event in self.events]

    async def report(self, node, events, figures):
        if not self.has_leader:
            raise Unavailable("no leader")
        self.events += events
        self.reported.append(figures.state_disk.free_bytes)

    async def reasons_after(self, *free_percentages):
        for free in free_percentages:
            await self.disk.update(mpb.DiskSpace(path="/data", free_bytes=free, total_bytes=100))
        return [event.reason for event in self.events]


@pytest.fixture
def cluster(monkeypatch):
    cluster = Cluster()
    monkeypatch.setattr(witness_disk, "from_node_config", lambda config: cluster)
    monkeypatch.setattr(witness_disk, "Client", nullcontext)
    return cluster


async def test_one_warning_lasts_across_a_restart_until_there_is_enough_space(cluster):
    assert await cluster.reasons_after(50, 9, 11) == ["DiskSpaceLow"]
    cluster.restart_witness()
    assert await cluster.reasons_after(8, 60, 70) == ["DiskSpaceLow", "ProblemResolved"]
    assert cluster.reported == [9, 11, 8, 60]
    assert cluster.events[-1].message == "the problem that w reported as DiskSpaceLow is resolved"


async def test_warning_waits_for_a_leader(cluster):
    cluster.has_leader = False
    with pytest.raises(Unavailable):
        await cluster.reasons_after(5)
    cluster.has_leader = True
    assert await cluster.reasons_after(5) == ["DiskSpaceLow"]


@pytest.mark.parametrize(("is_shared", "mebibytes"), [(False, 32), (True, 12)])
def test_every_witness_reserves_disk_space(tmp_path, is_shared, mebibytes):
    witness_disk.WitnessDisk(
        SimpleNamespace(name="w", data_dir=tmp_path), None, is_shared=is_shared
    )._replenish_and_measure()
    assert (tmp_path / "disk-reserve/blocks").stat().st_size == mebibytes << 20
