"""Keep the last known objects on disk, so that a quorum override has something to run without a store.

The file is a copy of the object cache in the data directory. It is replaced atomically, at most once per second. It
authorizes nothing: the guard decides what may run, and the agent uses the copy only for groups that this node may hold
without quorum.
"""

import logging
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.api.schema import kinds
from hasys.config import NodeConfig
from hasys.config.state import records
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.state_sender_base import ChangeSender
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

STORE_TIMEOUT_SECONDS = 2.0
"""The time without a store after which the objects are read from disk."""
DEBOUNCE_SECONDS = 1.0
"""The time for which changes are collected before they are written."""


def cache_path(config: NodeConfig) -> Path:
    """Return the path of a node's disk cache."""
    return config.object_cache_file


def read(path: Path) -> WatchBatch | None:
    """Return the cached objects, or None if the file is missing or unreadable."""
    try:
        listing = records.read(path, api_pb2.ListResponse.FromString)
    except OSError, records.Damaged:
        return None
    return None if listing is None else WatchBatch([(obj, False) for obj in listing.objects], synced=True)


def read_objects(config: NodeConfig) -> list[pb.Object]:
    """Return the objects that this node's agent last cached, or none if the file is missing or unreadable."""
    cached = read(cache_path(config))
    return [obj for obj, _ in cached.changes] if cached is not None else []


class DiskCache(ChangeSender):
    """Writes the object cache to disk whenever it changes."""

    def __init__(self, path: Path, cache: ObjectCache) -> None:
        super().__init__("cannot update the disk cache", DEBOUNCE_SECONDS)
        self._path = path
        self._cache = cache
        self._lock = anyio.Lock()

    async def load_if_no_store(self) -> WatchBatch | None:
        """Wait briefly for a store, and return the objects from disk if none responds.

        Return None if a store responded or the disk cache is unavailable.
        """
        await anyio.sleep(STORE_TIMEOUT_SECONDS)
        if self._cache.synced:
            return None
        cached = await to_thread.run_sync(read, self._path)
        if self._cache.synced:
            return None  # A store responded in the meantime.
        if cached is None:
            log.warning(
                "no store is reachable and %s is empty; a quorum override would have nothing to run", self._path
            )
        return cached

    async def flush(self) -> None:
        """Write the cache to disk now."""
        await self._send()

    async def _send(self) -> None:
        """Write the cache to disk. A failure such as a full disk is logged and otherwise ignored."""
        if not self._cache.synced or self._cache.stale:
            return
        try:
            async with self._lock:
                await to_thread.run_sync(_write_file, self._path, self._serialize())
        except OSError as e:
            log.warning("%s: cannot write the disk cache: %s", self._path, e.strerror)

    def _serialize(self) -> bytes:
        listing = api_pb2.ListResponse()
        # The level decides what a replica reports and supports, also after a boot without a store.
        listing.objects.add().cluster.status.level = self._cache.level
        for node in self._cache.nodes.values():
            listing.objects.append(kinds.wrap(node))
        for fencing in self._cache.fencings.values():  # Keep only the wait time, never the fence agent's password.
            redacted = pb.Fencing(metadata=fencing.metadata, spec=pb.FencingSpec(wait=fencing.spec.wait))
            listing.objects.append(kinds.wrap(redacted))
        for group in self._cache.groups.values():
            listing.objects.append(kinds.wrap(group))
            for resource in self._cache.resources(group.metadata.name).values():
                listing.objects.append(kinds.wrap(resource))
            # A monitor's restart command can leave processes behind, which a fence must cover.
            for monitor in self._cache.monitors(group.metadata.name).values():
                listing.objects.append(kinds.wrap(monitor))
        return listing.SerializeToString()


def _write_file(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    records.write(path, data)
