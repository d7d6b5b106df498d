"""Test when an agent begins a requested rebuild, and when it refuses one."""

from types import SimpleNamespace
from unittest.mock import Mock

import anyio
import pytest

from hasys.model.errors import Refused
from hasys.model.replica_rebuild import RebuildRequest
from hasys.reconciler.replicas.directory import manager
from hasys.reconciler.replicas.interfaces import DATABASE_REPLICAS, DIRECTORY_REPLICAS
from hasys.reconciler.replicas.rebuild import rebuild_replicas
from hasys.v1 import objects_pb2 as pb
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


def test_directory_is_not_reset_if_the_active_was_lost_after_the_plan(monkeypatch: pytest.MonkeyPatch) -> None:
    """The group stays assigned to a lost node, for example until a user confirms that the node is off."""
    group, active = pb.Group(), pb.Node()
    group.status.directories.writer = group.status.assignment.node = "n1"
    active.status.state = "Lost"
    context = Mock(local=Mock(node="n2"), cache=Mock(groups={"shop": group}, nodes={"n1": active}))
    monkeypatch.setattr(manager, "WorkerSupervisor", Mock(return_value=(worker := Mock(is_secondary=True))))
    monkeypatch.setattr(manager.message_conversion, "build_worker_settings", Mock())
    directories = manager.DirectoryReplicaManager(context, Mock())
    directories.ensure_worker_supervisor(pb.ReplicatedDirectory(metadata=pb.Metadata(group="shop")))
    with pytest.raises(Refused, match=pattern("replica_rebuild.no_other_primary")):
        virtual_time.run(directories.rebuild_replica("shop"))
    worker.hold_stopped.assert_not_called()
