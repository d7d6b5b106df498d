"""Test when a group may write to the stanza that ``backup setup`` or a manifest names."""

from typing import Any

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.schema.kinds.postgresql import KIND
from hasys.api.schema.node_steps import postgresql_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql import backup as postgresql_backup
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import reply_to_steps
from tests.support.messages import pattern
from tests.support.workflows.manifests import group_manifest, manifest

WRITER, READER = pb.PostgreSQLBackup(stanza="db"), pb.PostgreSQLBackup(stanza="db", read_only=True)


def resource(backup: pb.PostgreSQLBackup | None) -> pb.PostgreSQL:
    return pb.PostgreSQL(spec=pb.PostgreSQLSpec(backup=backup))


def set_up(
    simulation: SimulatedCluster,
    previous: pb.PostgreSQLBackup | None,
    stanza: str,
    found: dict[str, int],
    flag: bool | None,
) -> bool:
    """Run ``backup setup``, and return the ``readOnly`` that the store has afterward."""
    database, take_overs = manifest("PostgreSQL", "pg", "db", cluster="15/main"), list[bool]()
    database.postgresql.MergeFrom(resource(previous))
    simulation.apply(group_manifest("db"), database)

    async def run_step(node: str, call: StepCall[Any]) -> object:
        if call.step is not postgresql_steps.backup_prepare:
            return None
        take_overs.append(call.arguments["take_over"])
        return {"needs_restart": False, "is_foreign": False, "backups": 1} | found

    simulation.nodes.run_command = reply_to_steps(run_step)
    simulation.complete(
        postgresql_backup.set_up_backups(
            simulation.client, "db", lambda spec: setattr(spec, "stanza", stanza), print, read_only=flag
        )
    )
    assert take_overs[-1] == (flag is False and "is_copy" in found)
    return simulation.objects("db")[Ref("PostgreSQL", "db", "pg")].postgresql.spec.backup.read_only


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
def test_a_group_only_reads_the_stanza_of_another_one(simulation, previous, stanza, found, flag, expected) -> None:
    assert set_up(simulation, previous, stanza, found, flag) is expected


def test_a_copy_that_turns_backups_on_again_is_refused(simulation) -> None:
    with pytest.raises(Refused, match=pattern("postgresql_backup.other_writer")):
        set_up(simulation, None, "db", {"has_other_writer": True}, None)


@pytest.mark.parametrize(("previous", "code"), [(None, "other_writer"), (WRITER, "copy")])
def test_the_copy_of_another_tool_must_choose(simulation, previous, code) -> None:
    with pytest.raises(Refused, match=pattern(f"postgresql_backup.{code}")):
        set_up(simulation, previous, "db", {"is_copy": True}, None)


def test_the_manifest_of_production_leaves_a_copy_read_only() -> None:
    applied = resource(WRITER)
    KIND.complete_spec(applied, resource(READER))
    assert applied.spec.backup.read_only
