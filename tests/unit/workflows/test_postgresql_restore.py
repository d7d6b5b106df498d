"""Test the choice of the node on which a database is restored, and the steps that replace the database."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, cast

import pytest

from hasys.model.cluster_level import POSTGRESQL_OPERATIONS
from hasys.model.errors import Refused
from hasys.model.postgresql_restore import RecoveryResult, RecoveryTarget
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql import restore as postgresql_restore
from hasys.workflows.postgresql.lookup import Database
from hasys.workflows.postgresql.restore import Restore, choose_node
from hasys.workflows.timed_stops import STOP_SECONDS
from tests.support.messages import has_message, pattern

COMPLETE = RecoveryResult("full", "1", 3, "0/3000060")


def database(*, has_backups: bool = True, level: int = POSTGRESQL_OPERATIONS) -> Database:
    """Return a database whose primary is on n2, and whose synchronous standby is on n3."""
    group = pb.Group(metadata=pb.Metadata(name="db"))
    group.spec.nodes.extend(pb.GroupNode(name=name) for name in ("n1", "n2", "n3"))
    group.status.copies["pg"].CopyFrom(pb.Copies(system="1", primary="n2", partner="n3"))
    spec = pb.PostgreSQLSpec(backup=pb.PostgreSQLBackup(stanza="db") if has_backups else None)
    return Database(group, pb.PostgreSQL(metadata=pb.Metadata(name="pg", group="db"), spec=spec), level)


@pytest.mark.parametrize(
    ("reachable", "requested", "expected"),
    [("n1 n2 n3", "", "n2"), ("n1 n3", "", "n3"), ("n1 n2 n3", "n3", "n3"), ("n1", "", "n1")],
)
def test_the_node_with_the_most_commits_is_preferred(reachable: str, requested: str, expected: str) -> None:
    assert choose_node(database(), set(reachable.split()), requested, accept_loss=True) == expected


@pytest.mark.parametrize(
    ("reachable", "requested", "code"),
    [
        ("n1", "", "postgresql_restore.needs_accept_loss"),
        ("n1 n2", "n1", "postgresql_restore.node_not_in_sync"),
        ("n1 n2", "n3", "replica_rebuild.node_lost"),
        ("n1 n2", "n9", "placement.node_not_in_group"),
    ],
)
def test_an_unsuitable_node_is_refused(reachable: str, requested: str, code: str) -> None:
    with pytest.raises(Refused) as raised:
        choose_node(database(), set(reachable.split()), requested, accept_loss=False)
    assert has_message(str(raised.value), code)


@pytest.mark.parametrize("unfit", [database(has_backups=False), database(level=POSTGRESQL_OPERATIONS - 1)])
def test_a_restore_needs_a_repository_and_upgraded_members(unfit: Database) -> None:
    with pytest.raises(Refused):
        choose_node(unfit, {"n2"}, "", accept_loss=False)


class FakeCluster:
    """A cluster whose group runs on n2, and on which a restore to the end of the WAL is prepared."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.group = database().group
        self.record = self.group.status.copies["pg"]
        self.record.line = self.record.epoch = 3
        self.group.status.assignment.node = "n2"
        self.steps: list[str] = []
        self.incomplete_from = ""
        """The first step that finds commits missing."""
        self.starts_during_commit = False
        """Whether another administrator starts the group while the node commits the restore."""
        self.stop_seconds = 0
        self._is_committed = False
        for name in ("find_database", "call_step"):
            monkeypatch.setattr(postgresql_restore, name, getattr(self, name))

    async def install(self, node: str, prepared: RecoveryResult = COMPLETE) -> RecoveryResult:
        restore = Restore(await self.find_database(), node, RecoveryTarget())
        return await restore.install(cast(Any, self), prepared)

    async def list(self, kind: str) -> api.ListResponse:
        return api.ListResponse()

    async def find_database(self, *_: object) -> Database:
        return replace(database(), group=pb.Group.FromString(self.group.SerializeToString()))

    async def call_step(self, _: object, node: str, call: Any) -> RecoveryResult:
        self.steps.append(action := call.command[5])
        if action == "restore-commit" and self.starts_during_commit:
            self._start("n2")
        else:
            self._is_committed = action == "restore-commit"
        return replace(COMPLETE, is_complete=self.incomplete_from not in self.steps)

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        self.steps.append(pb.OperationSpec.Type.Name(spec.type))
        if spec.type == pb.OperationSpec.Stop:
            self.stop_seconds = spec.lasts.seconds
            self.group.status.assignment.node = ""
        elif spec.force or not self.group.status.assignment.node:
            self._start(spec.node or "n2")
        return pb.Operation(status=pb.OperationStatus(state="Succeeded"))

    def _start(self, node: str) -> None:
        record = self.record
        record.given_up = record.line if self._is_committed else record.given_up
        record.primary, record.line, record.epoch = node, record.line + 1, record.epoch + 1
        self.group.status.assignment.node = node


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("incomplete_from", "steps"),
    [
        ("restore-prepare", ["restore-prepare", "restore-cancel"]),
        ("restore-commit", ["restore-prepare", "Stop", "restore-commit", "restore-cancel", "Start"]),
    ],
)
async def test_a_restore_that_became_incomplete_after_its_confirmation_is_not_installed(
    monkeypatch: pytest.MonkeyPatch, incomplete_from: str, steps: list[str]
) -> None:
    cluster = FakeCluster(monkeypatch)
    cluster.incomplete_from = incomplete_from
    with pytest.raises(Refused, match=pattern("postgresql_restore.became_incomplete")):
        await cluster.install("n3")
    assert (cluster.steps, cluster.record.primary, cluster.record.given_up) == (steps, "n2", 0)


@pytest.mark.anyio
async def test_an_incomplete_restore_is_installed_once_it_is_confirmed(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = FakeCluster(monkeypatch)
    cluster.incomplete_from = "restore-prepare"
    assert not (await cluster.install("n1", replace(COMPLETE, is_complete=False))).is_complete
    assert (cluster.steps[-1], cluster.record.primary) == ("Failover", "n1")


@pytest.mark.anyio
@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_a_start_by_another_administrator_is_neither_a_restore_nor_overruled(
    monkeypatch: pytest.MonkeyPatch, node: str
) -> None:
    cluster = FakeCluster(monkeypatch)
    cluster.starts_during_commit = True
    with pytest.raises(Refused, match=pattern("postgresql_restore.group_started")):
        await cluster.install(node)
    assert (cluster.record.primary, cluster.record.given_up) == ("n2", 0)


@pytest.mark.anyio
async def test_a_copy_becomes_read_only_before_its_group_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    class Cluster(FakeCluster):
        async def apply(self, objects: list[pb.Object]) -> None:
            self.steps.append(f"readOnly={objects[0].postgresql.spec.backup.read_only}")

    cluster = Cluster(monkeypatch)
    await cluster.install("n2", replace(COMPLETE, is_copy=True))
    assert cluster.steps == ["restore-prepare", "readOnly=True", "Stop", "restore-commit", "Start"]


@pytest.mark.anyio
async def test_the_stop_has_a_time_limit_so_that_it_ends_if_the_command_is_killed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = FakeCluster(monkeypatch)
    await cluster.install("n2")
    assert cluster.stop_seconds == STOP_SECONDS
