"""Test the choice of the node on which a database is restored, and the steps that replace the database."""

from dataclasses import replace
from typing import Any

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps.base import StepCall
from hasys.model.errors import Refused
from hasys.model.postgresql_restore import RecoveryResult, RecoveryTarget
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation_or_raise
from hasys.workflows.postgresql.lookup import Database, find_database
from hasys.workflows.postgresql.restore import Restore, choose_node
from hasys.workflows.timed_stops import STOP_SECONDS
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import reply_to_steps
from tests.support.messages import has_message, pattern
from tests.support.workflows.manifests import group_manifest, manifest

COMPLETE = RecoveryResult("full", "1", 3, "0/3000060")


def database(*, has_backups: bool = True) -> Database:
    """Return a database whose primary is on n2, and whose synchronous standby is on n3."""
    group = pb.Group(metadata=pb.Metadata(name="db"))
    group.spec.nodes.extend(pb.GroupNode(name=name) for name in ("n1", "n2", "n3"))
    group.status.copies["pg"].CopyFrom(pb.Copies(system="1", primary="n2", partner="n3"))
    spec = pb.PostgreSQLSpec(backup=pb.PostgreSQLBackup(stanza="db") if has_backups else None)
    return Database(group, pb.PostgreSQL(metadata=pb.Metadata(name="pg", group="db"), spec=spec))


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


def test_a_restore_needs_a_repository() -> None:
    with pytest.raises(Refused):
        choose_node(database(has_backups=False), {"n2"}, "", accept_loss=False)


class Servers:
    """The nodes of a group that runs on n2, on which a restore to the end of the WAL is prepared."""

    def __init__(self, simulation: SimulatedCluster) -> None:
        self.simulation = simulation
        self.steps: list[str] = []
        """The steps that the nodes have run, and the changes that the restore has requested."""
        self.incomplete_from = ""
        """The first step that finds commits missing."""
        self.starts_during_commit = False
        """Whether another administrator starts the group while the node commits the restore."""
        backup = {"stanza": "db", "repository": "/backup"}
        resource = manifest("PostgreSQL", "pg", "db", cluster="15/main", backup=backup)
        simulation.apply(group_manifest("db", "n2", "n3", "n1"), resource)
        assert (self.record.primary, self.record.partner) == ("n2", "n3")
        simulation.nodes.run_command, simulation.after_request = reply_to_steps(self._run_step), self._record_request

    @property
    def record(self) -> pb.Copies:
        return self.simulation.group("db").status.copies["pg"]

    def install(self, node: str, prepared: RecoveryResult = COMPLETE) -> RecoveryResult:
        client, run = self.simulation.client, self.simulation.complete
        return run(Restore(run(find_database(client, "db")), node, RecoveryTarget()).install(client, prepared))

    def _record_request(self, request: object) -> None:
        if isinstance(request, api.CreateOperationRequest) and not request.spec.command:
            self.steps.append(pb.OperationSpec.Type.Name(request.spec.type))
        elif isinstance(request, api.ApplyRequest):
            stored = self.simulation.objects("db")[Ref("PostgreSQL", "db", "pg")]
            self.steps.append(f"readOnly={stored.postgresql.spec.backup.read_only}")

    async def _run_step(self, node: str, call: StepCall[Any]) -> RecoveryResult | None:
        self.steps.append(action := call.command[5])
        if action == "restore-cancel":
            return None
        if action == "restore-commit" and self.starts_during_commit:
            await run_operation_or_raise(self.simulation.admin, pb.OperationSpec(type="Start", group="db"), 10)
        else:
            self.simulation.nodes.servers[node].restore = action
        return replace(COMPLETE, is_complete=self.incomplete_from not in self.steps)


@pytest.fixture
def cluster(simulation: SimulatedCluster) -> Servers:
    return Servers(simulation)


@pytest.mark.parametrize(
    ("incomplete_from", "steps"),
    [
        ("restore-prepare", ["restore-prepare", "restore-cancel"]),
        ("restore-commit", ["restore-prepare", "Stop", "restore-commit", "restore-cancel", "Start"]),
    ],
)
def test_a_restore_that_became_incomplete_after_its_confirmation_is_not_installed(
    cluster: Servers, incomplete_from: str, steps: list[str]
) -> None:
    cluster.incomplete_from = incomplete_from
    with pytest.raises(Refused, match=pattern("postgresql_restore.became_incomplete")):
        cluster.install("n3")
    assert (cluster.steps, cluster.record.primary, cluster.record.given_up) == (steps, "n2", 0)


def test_an_incomplete_restore_is_installed_once_it_is_confirmed(cluster: Servers) -> None:
    """The leader lets a node without all commits take over only if no node with them is available."""
    for node in ("n2", "n3"):
        cluster.simulation.nodes.cut_power(node, boots=False)
    cluster.simulation.sleep(5)
    cluster.incomplete_from = "restore-prepare"
    assert not (cluster.install("n1", replace(COMPLETE, is_complete=False))).is_complete
    assert (cluster.steps[-1], cluster.record.primary) == ("Failover", "n1")


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_a_start_by_another_administrator_is_neither_a_restore_nor_overruled(cluster: Servers, node: str) -> None:
    cluster.starts_during_commit = True
    with pytest.raises(Refused, match=pattern("postgresql_restore.group_started")):
        cluster.install(node)
    assert (cluster.record.primary, cluster.record.given_up) == ("n2", 0)


def test_a_copy_becomes_read_only_before_its_group_stops(cluster: Servers) -> None:
    cluster.install("n2", replace(COMPLETE, is_copy=True))
    assert cluster.steps == ["restore-prepare", "readOnly=True", "Stop", "restore-commit", "Start"]


def test_the_stop_has_a_time_limit_so_that_it_ends_if_the_command_is_killed(
    cluster: Servers,
) -> None:
    cluster.install("n2")
    (stop,) = (item for item in cluster.simulation.operations() if item.spec.type == pb.OperationSpec.Stop)
    assert stop.spec.until.seconds - stop.metadata.created.seconds == STOP_SECONDS
