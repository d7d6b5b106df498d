"""Test that the backup settings of a group change only on purpose, and that a restore keeps its resources."""

import pytest

from hasys.api.schema.errors import Invalid
from hasys.api.server.editor_permissions import check_editor_changes
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.messages import pattern
from tests.support.store.builders import delay, group

pytestmark = pytest.mark.anyio
SETTINGS = {"repository": "/srv/backups", "secrets": "a", "every": {}, "keep": {"seconds": 7200}, "append_only": True}


def web(**backup):
    obj = group("web")
    obj.group.spec.backup.CopyFrom(pb.GroupBackup(**backup))
    return obj


@pytest.mark.parametrize(
    ("applied", "changes"),
    [
        (group("web"), {}),
        (web(every={"seconds": 60}), {"every": {"seconds": 60}}),
        (web(append_only=False), {}),
        (web(repository="/b", secrets="b"), {"repository": "/b", "secrets": "b", "append_only": None}),
    ],
)
async def test_absent_settings_are_kept(cluster, applied, changes):
    client = await cluster.client()
    await client.apply([web(**SETTINGS)])
    await client.apply([applied])
    assert (await client.get("Group", "web")).group.spec.backup == pb.GroupBackup(**SETTINGS | changes)


async def test_repository_none_ends_the_backups(cluster):
    client = await cluster.client()
    await client.apply([web(**SETTINGS)])
    await client.apply([web(repository="none")])
    assert not (await client.get("Group", "web")).group.spec.HasField("backup")


async def test_unusable_settings_are_refused(cluster):
    client = await cluster.client()
    await client.apply([web(**SETTINGS)])
    with pytest.raises(Invalid, match=pattern("group_backup.not_set_up")):
        await client.apply([web(repository="/b")])
    directory = pb.Object(replicated_directory={"metadata": {"name": "d", "group": "web"}, "spec": {"path": "/srv"}})
    with pytest.raises(Invalid, match=pattern("group_backup.inside_data")):
        await client.apply([directory])


def test_editor_can_omit_the_settings_but_not_remove_them():
    assert not list(check_editor_changes(group("web"), web(**SETTINGS), None, ()))
    assert list(check_editor_changes(web(repository="none"), web(**SETTINGS), None, ()))


async def test_prune_waits_for_an_unfinished_restore(cluster):
    async def report(unfinished):
        stored = await client.get("Group", "web")
        stored.group.status.restore.unfinished = unfinished
        command = store_pb2.Command(mutations=[store_pb2.Mutation(put_status=stored)])
        cluster.members["n1"].engine.apply_now(command.SerializeToString())

    client = await cluster.client()
    await client.apply([group("web"), delay("a")])
    await report(unfinished=True)
    with pytest.raises(Invalid, match=pattern("data_restore.partly_restored")):
        await client.apply([group("web")], prune=True)
    await client.apply([group("web"), delay("a")], prune=True)
    await report(unfinished=False)
    assert (await client.apply([group("web")], prune=True)).results[-1].action == "pruned"
