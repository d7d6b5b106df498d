"""Test which backup settings are refused, and what they mean for the databases of a group."""

import time
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.schema.kinds import Resource, wrap
from hasys.features.backups.workflow.data import database_setup, setup, setup_plan
from hasys.features.backups.workflow.data.database_setup import count_full_backups
from hasys.features.backups.workflow.data.group_data import GroupData
from hasys.features.backups.workflow.data.setup_plan import DAY_SECONDS, Settings, SetupPlan
from hasys.model.backup_setup import Access, NodeFacts
from hasys.model.errors import Refused
from hasys.model.snapshots import Snapshot
from hasys.util.backup_secrets import database_config
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.anyio

SFTP, READY = "sftp:storage.example:shop", NodeFacts()
DIRECTORY = pb.ReplicatedDirectory(spec={"path": "/srv/shop"})


def database(repository: str = "") -> pb.PostgreSQL:
    return pb.PostgreSQL(spec={"backup": {"stanza": "shop", "repository": repository}} if repository else {})


async def plan(settings: Settings, *resources: Resource, facts: NodeFacts = READY, previous: str = "") -> SetupPlan:
    group = pb.Group(metadata={"name": "shop"}, spec={"nodes": [{"name": "n1"}, {"name": "n2"}]})
    group.spec.backup.repository = previous
    nodes = {"n1": pb.Node(status={"state": "Ready"}), "n2": pb.Node(status={"state": "Lost"})}
    data = GroupData(group, resources, nodes, list(map(wrap, resources)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(setup_plan, "call_step", AsyncMock(return_value=facts))
        return await setup_plan.plan_setup(AsyncMock(), data, settings, has_secrets=False)


@pytest.mark.parametrize(
    ("repository", "resource", "facts", "code"),
    [
        ("/srv/shop/backups", DIRECTORY, READY, "inside_data"),
        ("/srv", DIRECTORY, READY, "inside_data"),
        ("/link", DIRECTORY, NodeFacts(real_path="/srv/shop/backups"), "inside_data"),
        (SFTP, DIRECTORY, NodeFacts(space_problem="full"), "no_space"),
        (SFTP, database(), READY, "database_unsupported"),
        (SFTP, pb.ReplicatedVolume(), READY, "use_other_tool"),
        (SFTP, pb.SharedDisk(), READY, "use_other_tool"),
        ("", DIRECTORY, READY, "not_set_up"),
    ],
)
async def test_backups_that_cannot_work_are_refused(repository, resource, facts, code) -> None:
    with pytest.raises(Refused, match=pattern(f"data_backup.{code}")):
        await plan(Settings(repository), resource, facts=facts)


async def test_disks_beside_a_directory_are_named_as_not_backed_up() -> None:
    disks = pb.ReplicatedVolume(metadata={"name": "a"}), pb.SharedDisk(metadata={"name": "b"})
    data = (await plan(Settings(SFTP), DIRECTORY, *disks)).data
    data.spec.repository = SFTP
    assert data.list_uncovered() == ["ReplicatedVolume/a", "SharedDisk/b"]


async def test_a_database_or_a_node_that_is_left_out_is_named() -> None:
    warnings = "\n".join(setup_plan.list_warnings(await plan(Settings(SFTP), DIRECTORY, database())))
    assert has_message(warnings, "data_backup.database_unsupported", name="shop")
    assert has_message(warnings, "data_backup.node_down", node="n2")


@pytest.mark.parametrize(("repository", "follows"), [("", True), ("/old/pgbackrest", True), ("/own", False)])
async def test_a_database_with_its_own_repository_keeps_it(repository: str, follows: bool) -> None:
    assert bool((await plan(Settings("/new"), database(repository), previous="/old")).databases) is follows


@pytest.mark.parametrize(
    ("present", "has_plain_stanza", "config"),
    [
        ({}, False, database_config("/new", "shop")),
        ({"repository": "/old/pgbackrest"}, False, database_config("/new", "shop")),
        ({}, True, ""),
        ({"repository": "/new/pgbackrest"}, False, ""),
        (
            {"repository": "/new/pgbackrest", "config": database_config("/old", "shop")},
            False,
            database_config("/old", "shop"),
        ),
    ],
    ids=["first", "moved", "turned on again", "unencrypted", "restored with another mount point"],
)
async def test_only_a_new_stanza_in_a_directory_gets_a_new_cipher(
    monkeypatch: pytest.MonkeyPatch, present: dict[str, str], has_plain_stanza: bool, config: str
) -> None:
    resource = pb.PostgreSQL(spec={"backup": {"stanza": "shop", **present}} if present else {})
    planned, dialog = await plan(Settings("/new"), resource, previous="/old"), Mock(confirm=lambda _: False)
    monkeypatch.setattr(database_setup, "call_step", call_step := AsyncMock())
    monkeypatch.setattr(database_setup, "has_stanza", AsyncMock(return_value=has_plain_stanza))
    monkeypatch.setattr(database_setup, "set_up_backups", set_up_backups := AsyncMock())
    await database_setup.set_up_databases(Mock(), planned.data, planned.spec, planned.databases, ["n1", "n2"], dialog)
    set_up_backups.call_args.args[2](stored := pb.PostgreSQLBackup())
    assert (stored.repository, stored.config, dialog.warn.called) == ("/new/pgbackrest", config, not config)
    writes = [call.args[1] for call in call_step.call_args_list if call.args[2].arguments["config"]]
    assert writes == (["n1", "n2"] if config else [])


@pytest.mark.parametrize(("days", "append_only", "count"), [(1, False, 2), (30, False, 6), (30, True, 0)])
async def test_the_full_backups_cover_the_retention_time(days: int, append_only: bool, count: int) -> None:
    spec = pb.GroupBackup(keep={"seconds": days * DAY_SECONDS}, append_only=append_only)
    assert count_full_backups(spec, pb.PostgreSQLBackup(full_every={"seconds": 7 * DAY_SECONDS})) == count


async def test_nothing_is_installed_without_consent() -> None:
    lacking, cluster = await plan(Settings(SFTP), DIRECTORY, facts=NodeFacts(("restic",))), AsyncMock()
    with pytest.raises(Refused, match=pattern("cli_module.not_confirmed")):
        await setup.execute_setup(cluster, lacking, {}, Mock(confirm=lambda _: False))
    assert not cluster.mock_calls


@pytest.mark.parametrize("previous", [{"keep": {"seconds": 30 * DAY_SECONDS}}, {"append_only": True}])
async def test_no_backup_expires_early_without_consent(previous) -> None:
    shorter = await plan(Settings(keep=30 * 3600, append_only=False), DIRECTORY, previous=SFTP)
    shorter.data.spec.MergeFrom(pb.GroupBackup(**previous))
    with pytest.raises(Refused, match=pattern("cli_module.not_confirmed")):
        await setup.execute_setup(AsyncMock(), shorter, {}, Mock(confirm=lambda _: False))


async def test_the_default_retention_does_not_expire_earlier_backups(monkeypatch: pytest.MonkeyPatch) -> None:
    old, cluster = Snapshot("1", time.time() - 99.5 * DAY_SECONDS), AsyncMock()
    monkeypatch.setattr(setup, "connect_repository", AsyncMock(return_value=Access("set")))
    monkeypatch.setattr(setup, "list_snapshots", AsyncMock(return_value=[old]))
    with pytest.raises(Refused, match=pattern("data_backup.older_backups", count=100)):
        await setup.execute_setup(cluster, await plan(Settings(SFTP), DIRECTORY), {}, Mock())
    assert not cluster.mock_calls


@pytest.mark.parametrize(("hours", "text"), [(2160, "90d"), (36, "36h")])
def test_advised_command_gives_the_retention_in_whole_days(hours: int, text: str) -> None:
    group = pb.Group(spec={"backup": {"repository": SFTP, "keep": {"seconds": hours * 3600}}})
    (command,) = setup.list_setup_commands(GroupData(group, (), {}, []))
    assert command.split()[-2:] == ["--keep", text]
