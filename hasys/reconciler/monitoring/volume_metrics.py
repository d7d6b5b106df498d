"""Sample the state of this node's DRBD replicas for its live metrics.

The driver of a ReplicatedVolume runs only on the Active node, so it cannot report the replica of a Standby.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import anyio

from hasys.linux.drbd import VolumeDown
from hasys.model.drbd_status import Volume
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

INTERVAL_SECONDS = 3.0
SECONDS_PER_VOLUME = 0.5
"""The minimum interval per volume. It limits the load, because DRBD 9 needs two commands for each sample."""
MAX_AGE_INTERVALS = 3
"""The number of intervals after which a sample is no longer reported, for example because ``drbdsetup`` hangs."""
_RESYNC_STATES = frozenset(("SyncSource", "SyncTarget", "PausedSyncS", "PausedSyncT"))


@dataclass(frozen=True, slots=True)
class VolumeSample:
    """The state of one replica at one time."""

    time: float
    metrics: mpb.VolumeFigures


def sample_volume(volume: Volume, now: float, previous: VolumeSample | None) -> VolumeSample:
    """Convert DRBD's status. The rate of a resync, or its lack of progress, follows from the previous sample."""
    metrics = mpb.VolumeFigures(
        role=volume.role, disk=volume.disk, size=volume.size * 1024, blocked=bool(volume.blocked)
    )
    earlier = {peer.name: peer for peer in previous.metrics.peers} if previous else {}
    for peer in volume.replicas:
        current = metrics.peers.add(
            name=peer.name,
            state=peer.state,
            connected=peer.is_connected,
            in_sync=peer.is_in_sync,
            out_of_sync=peer.out_of_sync * 1024,
            seconds_left=min(peer.seconds_left or 0, 2**32 - 1),
        )
        before = earlier.get(peer.name)
        if previous is None or before is None or not {before.state, peer.state} <= _RESYNC_STATES:
            continue
        elapsed = now - previous.time
        if current.out_of_sync >= before.out_of_sync:
            current.stalled_seconds = before.stalled_seconds + round(elapsed)
        elif elapsed > 0:
            current.rate = (before.out_of_sync - current.out_of_sync) / elapsed
    return VolumeSample(now, metrics)


class VolumeMetrics:
    """Samples every ReplicatedVolume of the groups that may run on this node."""

    def __init__(self, node: str, cache: ObjectCache, read_volume: Callable[[str, str], Awaitable[Volume]]) -> None:
        """Create the sampler. ``read_volume`` takes the name of a DRBD resource and its device."""
        self._node = node
        self._cache = cache
        self._read_volume = read_volume
        self._spec_version: int | None = None
        self._volumes: dict[str, tuple[str, str]] = {}
        """The DRBD resource and the device of each volume, by UID."""
        self._samples: dict[str, VolumeSample] = {}

    @property
    def _interval(self) -> float:
        return max(INTERVAL_SECONDS, SECONDS_PER_VOLUME * len(self._volumes))

    async def run(self) -> None:
        """Sample the volumes until cancelled."""
        while True:
            await anyio.sleep(self._interval)
            await self.sample()

    async def sample(self) -> None:
        """Sample each volume once. A volume whose state cannot be read is left out of the metrics."""
        self._update_volumes()
        for uid, (resource, device) in self._volumes.items():
            try:
                volume = await self._read_volume(resource, device)
            except VolumeDown:
                self._samples[uid] = VolumeSample(anyio.current_time(), mpb.VolumeFigures())
            except HasysError:
                self._samples.pop(uid, None)
            else:
                self._samples[uid] = sample_volume(volume, anyio.current_time(), self._samples.get(uid))

    def add_metrics(self, metrics: mpb.NodeFigures) -> None:
        """Add the recent samples to ``metrics``."""
        for uid, sample in self._samples.items():
            if anyio.current_time() - sample.time < MAX_AGE_INTERVALS * self._interval:
                metrics.volumes[uid].CopyFrom(sample.metrics)

    def _update_volumes(self) -> None:
        if self._spec_version == self._cache.spec_version:
            return
        self._spec_version = self._cache.spec_version
        self._volumes = {
            resource.metadata.uid: (resource.spec.drbd_resource, resource.spec.device)
            for name, group in self._cache.groups.items()
            if any(candidate.name == self._node for candidate in group.spec.nodes)
            for resource in self._cache.resources(name).values()
            if isinstance(resource, pb.ReplicatedVolume)
        }
        self._samples = {uid: sample for uid, sample in self._samples.items() if uid in self._volumes}
