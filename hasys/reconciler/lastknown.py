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
from hasys.reconciler.cache import Cache
from hasys.reconciler.cluster import Batch
from hasys.reconciler.telling import Telling
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

SILENCE = 2.0
"""Seconds without a store after which the last known objects are read from disk."""
LINGER = 1.0
"""Seconds to collect changes before they are written."""


def path_of(config: NodeConfig) -> Path:
    """Where a node keeps it."""
    return config.data_dir / "last-known"


def read(path: Path) -> Batch | None:
    """What was kept; None when there is nothing that can be read."""
    try:
        answer = api_pb2.ListResponse.FromString(path.read_bytes())
    except (OSError, DecodeError):
        return None
    return Batch([(obj, False) for obj in answer.objects], synced=True)


class LastKnown(Telling):
    """Keeps the copy up to date while the cache follows the store."""

    def __init__(self, path: Path, cache: Cache) -> None:
        super().__init__("last known objects not kept", LINGER)
        self._path = path
        self._cache = cache

    async def instead(self) -> Batch | None:
        """What a new agent goes by if no store answers; None: one does, or nothing is kept."""
        await anyio.sleep(SILENCE)
        if self._cache.synced:
            return None
        kept = await to_thread.run_sync(read, self._path)
        if self._cache.synced:
            return None  # the store spoke meanwhile
        if kept is None:
            log.warning("no store answers and %s holds nothing: an oath would have nothing to run", self._path)
        return kept

    async def _tell(self) -> None:
        """A full disk is said and costs nothing else."""
        if not self._cache.synced or self._cache.stale:
            return
        try:
            await to_thread.run_sync(_replace, self._path, self._content())
        except OSError as e:
            log.warning("%s: last known objects not kept: %s", self._path, e.strerror)

    def _content(self) -> bytes:
        answer = api_pb2.ListResponse()
        for node in self._cache.nodes.values():
            answer.objects.append(kinds.wrap(node))
        for fencing in self._cache.fencings.values():  # how long it is waited for, and no password of its agent
            kept = pb.Fencing(metadata=fencing.metadata, spec=pb.FencingSpec(wait=fencing.spec.wait))
            answer.objects.append(kinds.wrap(kept))
        for group in self._cache.groups.values():
            answer.objects.append(kinds.wrap(group))
            for resource in self._cache.resources(group.metadata.name).values():
                answer.objects.append(kinds.wrap(resource))
        return answer.SerializeToString()


def _replace(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, data)
