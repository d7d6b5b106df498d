"""Test the replication settings of a PostgreSQL: their defaults, their rules and the workflow that changes them."""

import pytest

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.postgresql_replication import keep_replication_settings
from hasys.model.errors import Refused, TimedOut
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql.replication import ReplicationChange, change_replication
from tests.support.messages import pattern
from tests.support.store.builders import group

pytestmark = pytest.mark.anyio
Spec = pb.PostgreSQLSpec


def database(**spec):
    metadata = pb.Metadata(name="db", group="web")
    return pb.Object(postgresql=pb.PostgreSQL(metadata=metadata, spec=Spec(cluster="15/main", **spec)))


def stored_spec(cluster):
    return cluster.machine.get(Ref("PostgreSQL", "web", "db")).postgresql.spec


@pytest.mark.parametrize(("is_from_old_release", "expected"), [(True, Spec.Fallback), (False, Spec.Never)])
async def test_only_a_new_database_gets_asynchronous_remote_replicas(
    cluster, monkeypatch, is_from_old_release, expected
):
    client = await cluster.client()
    with monkeypatch.context() as old_release:
        if is_from_old_release:
            old_release.setattr("hasys.api.schema.kinds.postgresql.complete_replication", lambda *_: None)
        await client.apply([group("web"), database()])
    assert (await client.apply([database()])).results[0].action == "unchanged"
    await client.apply([database(replication=Spec.Quorum)])
    assert stored_spec(cluster).remote_synchronous == expected


@pytest.mark.parametrize(
    ("change", "error", "code"),
    [
        (ReplicationChange("Asynchronous"), Invalid, "validation.asynchronous_cannot_wait"),
        (ReplicationChange(max_lag=5), Invalid, "validation.max_lag_needs_asynchronous"),
        (ReplicationChange("Quorum"), Refused, "postgresql_replication.too_few_nodes"),
    ],
)
async def test_impossible_change_is_refused(cluster, change, error, code):
    client = await cluster.client()
    await client.apply([group("web"), database(alone=Spec.Wait)])
    with pytest.raises(error, match=pattern(code)):
        await change_replication(client, "web", change, 1)
    assert stored_spec(cluster).replication == Spec.Synchronous


async def test_return_to_synchronous_mode_removes_the_maximum_lag_and_reports_a_missing_standby(cluster):
    client = await cluster.client()
    await client.apply([group("web"), database()])
    await change_replication(client, "web", ReplicationChange("Asynchronous", 30), 60)
    from_module = database().postgresql.spec
    keep_replication_settings(from_module, stored_spec(cluster))
    assert (from_module.replication, from_module.max_lag.seconds) == (Spec.Asynchronous, 30)
    with pytest.raises(TimedOut, match=pattern("postgresql_replication.not_in_effect")):
        await change_replication(client, "web", ReplicationChange("Synchronous"), 0.1)
    assert not stored_spec(cluster).HasField("max_lag")
