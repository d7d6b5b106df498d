"""The last known objects on disk: what an operator's oath runs when there is no store to read.

A copy of the cache below the data directory, replaced as a whole, at most once a second. Never authority: the guard
decides what may run, and from this copy only what an operator swore to is touched at all.
"""

from __future__ import annotations

import logging
from pathlib import Path

import anyio
from anyio import to_thread
from google.protobuf.message import DecodeError

from hasys.api.schema import kinds
from hasys.config import NodeConfig
from hasys.files import replace_file
from hasys.reconciler.cache import ObjectCache
from hasys.reconciler.cluster import WatchBatch
from hasys.reconciler.telling import ChangeSender
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

STORE_TIMEOUT_SECONDS = 2.0
"""Seconds without a store after which the last known objects are read from disk."""
DEBOUNCE_SECONDS = 1.0
"""Seconds to collect changes before they are written."""


def cache_path(config: NodeConfig) -> Path:
    """Where a node keeps it."""
    return config.data_dir / "last-known"


def read(path: Path) -> WatchBatch | None:
    """What was kept; None when there is nothing that can be read."""
    try:
        listing = api_pb2.ListResponse.FromString(path.read_bytes())
    except (OSError, DecodeError):
        return None
    return WatchBatch([(obj, False) for obj in listing.objects], synced=True)


class DiskCache(ChangeSender):
    """Keeps the copy up to date while the cache follows the store."""

    def __init__(self, path: Path, cache: ObjectCache) -> None:
        super().__init__("last known objects not kept", DEBOUNCE_SECONDS)
        self._path = path
        self._cache = cache

    async def load_if_no_store(self) -> WatchBatch | None:
        """What a new agent goes by if no store answers; None: one does, or nothing is kept."""
        await anyio.sleep(STORE_TIMEOUT_SECONDS)
        if self._cache.synced:
            return None
        cached = await to_thread.run_sync(read, self._path)
        if self._cache.synced:
            return None  # the store spoke meanwhile
        if cached is None:
            log.warning("no store answers and %s holds nothing: an oath would have nothing to run", self._path)
        return cached

    async def _send(self) -> None:
        """A full disk is said and costs nothing else."""
        if not self._cache.synced or self._cache.stale:
            return
        try:
            await to_thread.run_sync(_write_file, self._path, self._serialize())
        except OSError as e:
            log.warning("%s: last known objects not kept: %s", self._path, e.strerror)

    def _serialize(self) -> bytes:
        listing = api_pb2.ListResponse()
        for node in self._cache.nodes.values():
            listing.objects.append(kinds.wrap(node))
        for fencing in self._cache.fencings.values():  # how long it is waited for, and no password of its agent
            redacted = pb.Fencing(metadata=fencing.metadata, spec=pb.FencingSpec(wait=fencing.spec.wait))
            listing.objects.append(kinds.wrap(redacted))
        for group in self._cache.groups.values():
            listing.objects.append(kinds.wrap(group))
            for resource in self._cache.resources(group.metadata.name).values():
                listing.objects.append(kinds.wrap(resource))
        return listing.SerializeToString()


def _write_file(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, data)
