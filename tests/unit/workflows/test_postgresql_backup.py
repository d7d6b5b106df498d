"""Test when a group may write to the stanza that ``backup setup`` or a manifest names."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from hasys.api.schema.kinds.postgresql import KIND
from hasys.model.cluster_level import POSTGRESQL_COPIES
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql import backup as postgresql_backup
from hasys.workflows.postgresql.lookup import Database
from tests.support.messages import pattern

WRITER, READER = pb.PostgreSQLBackup(stanza="db"), pb.PostgreSQLBackup(stanza="db", read_only=True)


def resource(backup: pb.PostgreSQLBackup | None) -> pb.PostgreSQL:
    return pb.PostgreSQL(spec=pb.PostgreSQLSpec(backup=backup))


async def set_up(previous: pb.PostgreSQLBackup | None, stanza: str, found: dict[str, int], flag: bool | None) -> bool:
    """Run ``backup setup``, and return the ``readOnly`` that the store would have afterward."""
    database, view = Database(pb.Group(), resource(previous), POSTGRESQL_COPIES), api.DatabaseView(primary="n1")
    view.replicas.add(node="n1", state="Primary")
    reply, cluster = {"needs_restart": False, "is_foreign": False, "backups": 1} | found, AsyncMock()
    with pytest.MonkeyPatch.context() as patch:
        for name, value in (("find_database", database), ("fetch_database_view", view), ("call_step", reply)):
            patch.setattr(postgresql_backup, name, AsyncMock(return_value=value))
        await postgresql_backup.set_up_backups(
            cluster, "db", lambda spec: setattr(spec, "stanza", stanza), print, read_only=flag
        )
        took_over = postgresql_backup.call_step.call_args.args[2].arguments["take_over"]
    assert took_over == (flag is False and "is_copy" in found)
    applied = cluster.apply.call_args.args[0][0].postgresql
    KIND.complete_spec(applied, database.resource, POSTGRESQL_COPIES)
    return applied.spec.backup.read_only


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("previous", "stanza", "found", "flag", "expected"),
    [
        pytest.param(None, "db", {}, None, False, id="own stanza"),
        pytest.param(None, "db", {"is_foreign": True}, None, True, id="new servers"),
        pytest.param(READER, "db", {}, None, True, id="schedule of a copy"),
        pytest.param(READER, "db", {"has_other_writer": True}, False, False, id="take-over"),
        pytest.param(WRITER, "db", {"is_copy": True}, False, False, id="take-over by another tool's copy"),
        pytest.param(WRITER, "db", {"is_copy": True}, True, True, id="another tool's copy only reads"),
        pytest.param(READER, "test", {"backups": 0}, None, False, id="new stanza of a copy"),
        pytest.param(WRITER, "db", {"has_other_writer": True}, None, False, id="schedule of production"),
    ],
)
async def test_a_group_only_reads_the_stanza_of_another_one(previous, stanza, found, flag, expected) -> None:
    assert await set_up(previous, stanza, found, flag) is expected


@pytest.mark.anyio
async def test_a_copy_that_turns_backups_on_again_is_refused() -> None:
    with pytest.raises(Refused, match=pattern("postgresql_backup.other_writer")):
        await set_up(None, "db", {"has_other_writer": True}, None)


@pytest.mark.anyio
@pytest.mark.parametrize(("previous", "code"), [(None, "other_writer"), (WRITER, "copy")])
async def test_the_copy_of_another_tool_must_choose(previous, code) -> None:
    with pytest.raises(Refused, match=pattern(f"postgresql_backup.{code}")):
        await set_up(previous, "db", {"is_copy": True}, None)


def test_the_manifest_of_production_leaves_a_copy_read_only() -> None:
    applied = resource(WRITER)
    KIND.complete_spec(applied, resource(READER), POSTGRESQL_COPIES)
    assert applied.spec.backup.read_only
