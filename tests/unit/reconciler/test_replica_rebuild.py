"""Test that an agent that has just started takes over its replicas before it answers a request to rebuild them."""

from __future__ import annotations

from types import SimpleNamespace

import anyio
import pytest

from hasys.model.errors import Refused
from hasys.model.replica_rebuild import RebuildRequest
from hasys.reconciler.replicas.interfaces import DATABASE_REPLICAS, DIRECTORY_REPLICAS
from hasys.reconciler.replicas.rebuild import rebuild_replicas
from tests.support.cli import virtual_time
from tests.support.messages import pattern


class StartingServices(dict):
    """The services of an agent that loads the kinds, then knows its replicas, and supervises them at ``ready``."""

    def __init__(self, ready: float) -> None:
        self._ready, self.rebuilt = ready, []
        directories = SimpleNamespace(
            has_replica=self._is_known, is_secondary=self._is_supervised, rebuild_replica=self._rebuild
        )
        super().__init__({DATABASE_REPLICAS: self, DIRECTORY_REPLICAS: directories})

    def get(self, key):
        return self[key] if virtual_time.now() >= self._ready / 3 else None

    def replicas_of(self, _group: str) -> list[SimpleNamespace]:
        ref = SimpleNamespace(name="db")
        replica = SimpleNamespace(ref=ref, is_following=self._is_supervised(), rebuild=self._rebuild)
        return [replica] if self._is_known() else []

    def _is_known(self, *_) -> bool:
        return virtual_time.now() >= self._ready / 2

    def _is_supervised(self, *_) -> bool:
        return virtual_time.now() >= self._ready

    async def _rebuild(self, *_) -> None:
        self.rebuilt.append(virtual_time.now())


REQUESTS = pytest.mark.parametrize(
    "wanted", [RebuildRequest("shop", ("db",)), RebuildRequest("shop", directories=True)], ids=["database", "directory"]
)


@REQUESTS
@pytest.mark.parametrize("ready", [0, 6])
def test_rebuild_begins_when_the_replica_is_supervised(wanted: RebuildRequest, ready: float) -> None:
    virtual_time.run(rebuild_replicas(wanted, "n2", services := StartingServices(ready)))
    assert services.rebuilt == [pytest.approx(ready, abs=0.3)]


@REQUESTS
def test_replica_that_never_appears_is_refused(wanted: RebuildRequest) -> None:
    with pytest.raises(Refused, match=pattern("replica_rebuild.no_replica")):
        virtual_time.run(rebuild_replicas(wanted, "n2", StartingServices(3600)))


@REQUESTS
def test_short_timeout_is_not_taken_for_a_rebuild_that_continues(wanted: RebuildRequest) -> None:
    async def rebuild() -> None:
        with anyio.move_on_after(2):
            await rebuild_replicas(wanted, "n2", StartingServices(6))

    with pytest.raises(Refused, match=pattern("replica_rebuild.no_replica")):
        virtual_time.run(rebuild())
