"""Test the DRBD state that a node reports with its live metrics."""

from types import SimpleNamespace
from typing import cast

import pytest

from hasys.linux.drbd import VolumeDown
from hasys.model.drbd_status import Peer, StatusParseError, Volume
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.monitoring.volume_metrics import VolumeMetrics, VolumeSample, sample_volume
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb


def volume(state: str, out_of_sync_kib: int) -> Volume:
    return Volume("Primary", "UpToDate", 1000, (Peer("n2", state, "Secondary", "Inconsistent", out_of_sync_kib),))


def test_rate_and_stall_are_reported_only_during_a_resync() -> None:
    steps = [("WFConnection", 900), ("WFConnection", 900), *(("SyncSource", left) for left in (900, 600, 600, 600, 0))]
    sample: VolumeSample | None = None
    reported = []
    for index, step in enumerate(steps):
        sample = sample_volume(volume(*step), 3.0 * index, sample)
        reported.append((sample.metrics.peers[0].rate / 1024, sample.metrics.peers[0].stalled_seconds))
    assert reported == [(0, 0), (0, 0), (0, 0), (100, 0), (0, 3), (0, 6), (200, 0)]


@pytest.mark.anyio
async def test_volume_that_is_down_differs_from_one_that_cannot_be_read() -> None:
    results: list[Volume | Exception] = [volume("Connected", 0), VolumeDown("down"), StatusParseError("unreadable")]

    async def read(resource: str, device: str) -> Volume:
        if isinstance(result := results.pop(0), Exception):
            raise result
        return result

    groups = {node: pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name=node)])) for node in ("n1", "n2")}
    cache = SimpleNamespace(
        spec_version=1,
        groups=groups,
        resources=lambda name: {"data": pb.ReplicatedVolume(metadata=pb.Metadata(uid=name))},
    )
    sampler, reported = VolumeMetrics("n1", cast("ObjectCache", cache), read), []
    for _ in range(3):
        await sampler.sample()
        sampler.add_metrics(metrics := mpb.NodeFigures())
        reported.append({uid: replica.role for uid, replica in metrics.volumes.items()})
    assert reported == [{"n1": "Primary"}, {"n1": ""}, {}]
