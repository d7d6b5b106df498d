"""Test which sequences of ``backup setup``, ``backup disable`` and ``apply`` let a group write to a stanza."""

from unittest.mock import AsyncMock

import pytest

from hasys.api.schema.node_steps import postgresql_steps
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallFailed
from hasys.workflows.postgresql import backup as postgresql_backup
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message

REPOSITORY = "/mnt/backup"
PRODUCTION = pb.PostgreSQLSpec(cluster="15/main", backup=pb.PostgreSQLBackup(stanza="db", repository=REPOSITORY))


class Group:
    """A database in the simulated cluster whose primary gives prepared replies."""

    def __init__(self, hasys: Run, cluster: SimulatedCluster) -> None:
        self._hasys, self._cluster, self.primary = hasys, cluster, AsyncMock()

    @property
    def spec(self) -> pb.PostgreSQLSpec:
        return self._cluster.get("PostgreSQL", "pg", "db").spec

    @property
    def writes(self) -> bool:
        return self.spec.HasField("backup") and not self.spec.backup.read_only

    def apply(self, spec: pb.PostgreSQLSpec) -> None:
        database = pb.Object(postgresql={"metadata": {"name": "pg", "group": "db"}, "spec": spec})
        self._cluster.complete(self._cluster.connect().apply([database]))

    def set_up(self, *flags: str, status: int = 0, **found: int) -> str:
        self.primary.return_value = {"needs_restart": False, "is_foreign": False, "backups": 1} | found
        result = self._hasys("postgresql", "backup", "setup", "db", "--repository", REPOSITORY, *flags)
        assert result.exit_code == status, result.output
        return result.output

    def disable(self) -> None:
        assert self._hasys("postgresql", "backup", "disable", "db", "--yes").exit_code == 0
        assert not self.spec.HasField("backup")


@pytest.fixture
def group(hasys: Run, simulated: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> Group:
    simulated.apply(group_manifest("db"), manifest_of("PostgreSQL", "pg", "cluster: 15/main", "db"))
    group = Group(hasys, simulated)
    monkeypatch.setattr(postgresql_backup, "call_step", group.primary)
    return group


@pytest.fixture
def copy(group: Group) -> Group:
    group.set_up(is_foreign=True)
    assert group.spec.backup.read_only
    return group


@pytest.mark.parametrize("flag", ["--no-encryption", "--config=/etc/pgbackrest-db.conf"])
def test_a_new_stanza_is_not_left_unencrypted_by_default(group: Group, flag: str) -> None:
    group.primary.side_effect = CallFailed("n1", "no stanza")
    assert has_message(group.set_up(status=1), "postgresql_backup.unencrypted")
    assert (group.primary.await_count, group.spec.HasField("backup")) == (1, False)
    group.primary.side_effect = None
    group.set_up(flag, backups=0)
    assert group.writes
    assert sum(call.args[2].step is postgresql_steps.backup_check for call in group.primary.await_args_list) == 2


def test_read_only_lasts_until_the_take_over(group: Group) -> None:
    group.apply(PRODUCTION)
    for flags, writes in ((["--read-only"], False), (["--keep-full", "3"], False), (["--take-over"], True), ([], True)):
        output = group.set_up(*flags)
        assert group.writes is writes
        assert has_message(output, "postgresql_backup.read_only") is not writes
        assert has_message(output, "cli_postgresql_backup.schedule") is writes


@pytest.mark.parametrize(("flag", "writes"), [("--read-only", False), ("--take-over", True)])
def test_a_stanza_with_another_writer_needs_a_flag(group: Group, flag: str, writes: bool) -> None:
    assert has_message(group.set_up(status=1, has_other_writer=True), "postgresql_backup.other_writer")
    assert not group.spec.HasField("backup")
    group.set_up(flag, has_other_writer=True)
    assert (group.spec.backup.stanza, group.writes) == ("db", writes)


def test_a_copy_without_backups_only_reads_with_the_manifest_of_production(copy: Group) -> None:
    copy.disable()
    copy.apply(PRODUCTION)
    assert not copy.writes


@pytest.mark.parametrize("flag", ["--stanza=test", "--repository=/mnt/test"])
def test_a_copy_with_its_own_backups_only_reads_with_the_manifest_of_production(copy: Group, flag: str) -> None:
    copy.set_up(flag, backups=0)
    assert copy.writes
    copy.apply(PRODUCTION)
    assert not copy.writes


def test_a_copy_that_turns_backups_on_again_only_reads_even_if_it_sees_no_other_writer(copy: Group) -> None:
    copy.disable()
    assert has_message(copy.set_up(), "postgresql_backup.read_only")
    assert not copy.writes


def test_an_unmounted_repository_is_no_take_over(copy: Group) -> None:
    copy.disable()
    assert has_message(copy.set_up(backups=0), "postgresql_backup.read_only")
    assert not copy.spec.backup.keep_full  # After a take-over, a default would expire the backups of production.
    assert not copy.writes


def test_a_take_over_is_permanent(copy: Group) -> None:
    copy.disable()
    copy.set_up("--take-over", has_other_writer=True)
    assert copy.writes
    copy.disable()
    copy.apply(PRODUCTION)
    assert copy.writes


def test_the_exported_manifest_of_a_group_that_took_over_takes_nothing_over(copy: Group) -> None:
    copy.set_up("--take-over")
    exported = copy.spec
    copy.set_up("--read-only")
    copy.apply(exported)
    assert not copy.writes
