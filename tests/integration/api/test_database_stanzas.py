"""Test that the store remembers the stanzas that a database only reads."""

import pytest

from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql.backup import turn_off_backups
from hasys.workflows.postgresql.lookup import find_database
from tests.support.store.builders import group

pytestmark = pytest.mark.anyio


def database(**backup):
    spec = pb.PostgreSQLSpec(cluster="15/main", backup=pb.PostgreSQLBackup(stanza="db", **backup))
    return pb.Object(postgresql=pb.PostgreSQL(metadata=pb.Metadata(name="db", group="web"), spec=spec))


@pytest.mark.parametrize(
    ("read", "applied", "is_read_only"),
    [
        ({}, {}, True),
        ({}, {"read_only": False}, False),
        ({"repository": "/a"}, {"repository": "/a", "config": "/b.conf"}, True),
        ({"repository": "/a"}, {"repository": "/b"}, False),
        ({"config": "/a.conf"}, {"config": "/b.conf"}, False),
    ],
)
async def test_a_stanza_stays_read_only_while_backups_are_off(cluster, read, applied, is_read_only):
    client = await cluster.client()
    await client.apply([group("web"), database(read_only=True, **read)])
    await turn_off_backups(client, "web")
    await client.apply([database(**applied)])
    assert (await find_database(client, "web")).resource.spec.backup.read_only is is_read_only
    assert (await client.apply([database(**applied)])).results[0].action == "unchanged"


async def test_the_list_in_the_manifest_of_a_copy_does_not_stop_the_backups_of_production(cluster):
    client, exported = await cluster.client(), database(repository="/a")
    exported.postgresql.spec.read_only_stanzas.append("/a:db")
    for _ in ("create", "update"):
        await client.apply([group("web"), exported])
        spec = (await find_database(client, "web")).resource.spec
        assert (spec.backup.HasField("read_only"), list(spec.read_only_stanzas)) == (False, [])
