"""Test invalid lines in postgresql.conf: the group continues as if the file were unchanged."""

from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from functools import partial

import anyio
import pytest

from hasys.model.errors import Refused
from hasys.resources.postgresql import config_maintenance, synchronous_replication
from hasys.resources.postgresql.configuration import actions
from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.backup_helpers import create_database
from tests.integration.postgresql.kernel.environment import (
    SKIP_REASON,
    BackgroundWrite,
    Environment,
    Node,
    create_environment,
)
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]
INVALID_LINES = ("work_mem 4 MB", "work_memo = 4MB")
"""The first line has a syntax error, and the second sets a parameter that no PostgreSQL version knows."""
STANDBY_SETTINGS = ["synchronous_standby_names", "synchronized_standby_slots"]
"""The settings that hasys changes when it drops a standby. The second exists from PostgreSQL 17 on."""


@pytest.fixture
async def pair() -> AsyncIterator[Environment]:
    """Yield a primary and its synchronous standby."""
    async with create_environment(2) as env:
        await env.settle()
        yield env


@contextmanager
def broken_config(*nodes: Node, line: str = INVALID_LINES[0]) -> Iterator[None]:
    """Add an invalid line and a valid change to each node's configuration, and remove the invalid line on exit."""
    before = [node.cluster.config.read_text() for node in nodes]
    for node, text in zip(nodes, before, strict=True):
        node.cluster.config.write_text(f"work_mem = '5MB'\n{text}{line}\n")
    yield
    for node, text in zip(nodes, before, strict=True):
        node.cluster.config.write_text(f"work_mem = '5MB'\n{text}")


@pytest.mark.parametrize("line", [INVALID_LINES[0], pytest.param(INVALID_LINES[1], marks=pytest.mark.deep)])
async def test_commits_do_not_wait_for_a_sync_standby_lost_after_a_config_error(pair: Environment, line: str) -> None:
    first, second = pair.nodes
    settings_query = (
        "select name, setting from pg_settings where source = 'configuration file' and name <> all($1) order by name"
    )
    before = await first.query(settings_query, STANDBY_SETTINGS)
    with broken_config(first, line=line):
        await second.power_off()
        write = BackgroundWrite(first, 1)
        await pair.wait_until(lambda: write.confirmed is True)
        assert await first.query(settings_query, STANDBY_SETTINGS) == before
        await second.start_standby()
        await pair.wait_for_sync_standby(first, second)


async def test_standby_takes_over_when_every_node_has_the_same_config_error(pair: Environment) -> None:
    first, second = pair.nodes
    with broken_config(first, second):
        await first.power_off()
        await pair.promote(second)
        await second.query("insert into r values (1)")


@pytest.mark.deep
async def test_corrected_config_file_applies_at_once(pair: Environment, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(synchronous_replication, "ACCESS_CHECK_SECONDS", 0.2)
    monkeypatch.setattr(config_maintenance, "CHECK_SECONDS", 0.2)
    first, second = pair.nodes
    with broken_config(first, second):
        for node in pair.nodes:
            await pair.wait_until(lambda node=node: "syntax error" in node.replica.status.message)
            assert await node.query_value("show work_mem") == "4MB"
    for node in pair.nodes:
        await pair.wait_until(lambda node=node: not node.replica.status.message)
        assert await node.query_value("show work_mem") == "5MB"
    assert [node.state for node in pair.nodes] == [ReplicaState.PRIMARY, ReplicaState.IN_SYNC]


@pytest.mark.deep
async def test_settings_with_which_the_primary_could_not_load_its_slots_are_refused() -> None:
    async with create_database(settings="wal_level = logical") as env:
        primary, context = env.primary, env.primary.replica.context
        await primary.query("select pg_create_logical_replication_slot('feed', 'pgoutput')")
        with pytest.raises(Refused, match=pattern("postgresql_config.slots_need_capacity")):
            await actions.change_settings(context, {"max_replication_slots": "0"}, node_only=False)
        with pytest.raises(Refused, match=pattern("postgresql_config.slots_need_wal_level")):
            await actions.change_settings(context, {"wal_level": "replica"}, node_only=False)
        await primary.query("alter system set wal_level = replica")
        with pytest.raises(Refused, match=pattern("postgresql_config.slots_need_wal_level")):
            await actions.restart(context, None, wait_for_limits=False)
        await primary.query("select pg_drop_replication_slot('feed')")
        await actions.restart(context, None, wait_for_limits=False)
        assert await primary.query_value("show wal_level") == "replica"


async def test_only_a_real_edit_during_its_check_refuses_a_change(monkeypatch: pytest.MonkeyPatch) -> None:
    async with create_database() as env:
        context, additions = env.primary.replica.context, iter(("", "temp_buffers = 9MB\n"))

        async def write_meanwhile(*_: object) -> str:
            with context.cluster.config.open("a") as file:
                file.write(next(additions))
            context.cluster.config.touch()
            return ""

        monkeypatch.setattr(actions, "_find_slot_conflict", write_meanwhile)
        await actions.change_settings(context, {"work_mem": "6MB"}, node_only=False)
        with pytest.raises(Refused, match=pattern("postgresql_config.concurrent")):
            await actions.change_settings(context, {"work_mem": "7MB"}, node_only=False)
        assert "6MB" in (await context.config_sharing.read_files()).values["work_mem"]


async def test_simultaneous_changes_are_all_kept() -> None:
    names = ("work_mem", "temp_buffers", "maintenance_work_mem")
    async with create_database() as env:
        context = env.primary.replica.context
        async with anyio.create_task_group() as tasks:
            for name in names:
                tasks.start_soon(partial(actions.change_settings, context, {name: "6MB"}, node_only=False))
        values = (await context.config_sharing.read_files()).values
        assert all("6MB" in values[name] for name in names)
