"""Test that ``ALTER SYSTEM``, which overrides every configuration file, never disables protection permanently."""

import anyio
import pytest

from hasys.resources.postgresql import config_maintenance
from tests.integration.postgresql.kernel.environment import BackgroundWrite, Environment, Node

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]


async def alter_system(node: Node, name: str, value: str) -> None:
    """Change a setting with ``ALTER SYSTEM`` and wait until the server has applied it."""
    async with node.connect() as client:
        await client.execute(f"alter system set {name} = '{value}'")
        await client.execute("select pg_reload_conf()")
        while await client.fetchval(f"show {name}") != value:  # noqa: ASYNC110  # There is no event to wait for.
            await anyio.sleep(0.01)


@pytest.mark.deep
@pytest.mark.parametrize("names", ["", "nobody"])
async def test_sync_standby_rejoins_after_standby_names_were_altered_without_an_agent(
    env: Environment, names: str
) -> None:
    primary = env.primary
    await primary.detach()
    await alter_system(primary, "synchronous_standby_names", names)
    await primary.restart_agent()
    await env.wait_until(lambda: "PartnerDropped" in dict(primary.events))
    await env.wait_for_sync_standby(primary)


@pytest.mark.deep
async def test_sync_standby_joins_after_standby_names_were_cleared_on_a_lone_primary(env: Environment) -> None:
    """The value equals the one that hasys has set, so the override is invisible until a standby arrives."""
    primary, sync_standby = env.primary, env.sync_standby
    await env.run_primary_alone()
    await alter_system(primary, "synchronous_standby_names", "")
    await sync_standby.start_standby()
    await env.wait_for_sync_standby(primary, sync_standby)


async def test_standby_takes_over_despite_altered_standby_names_and_apply_delay(env: Environment) -> None:
    """With those settings in effect, its commits would wait for the server that was lost."""
    primary, sync_standby = env.primary, env.sync_standby
    await alter_system(sync_standby, "synchronous_standby_names", primary.name)
    await alter_system(sync_standby, "recovery_min_apply_delay", "1h")
    await primary.query("insert into r values (1)")
    await env.async_standby.power_off()
    await primary.power_off()
    await env.promote(sync_standby)
    assert await sync_standby.rows() == [1]


@pytest.mark.deep
async def test_standby_with_a_manual_primary_conninfo_can_become_synchronous(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in replication tutorials, the setting has no ``application_name`` by which commits could wait for it."""
    monkeypatch.setattr(config_maintenance, "CHECK_SECONDS", 0.3)
    primary, sync_standby, async_standby = env.primary, env.sync_standby, env.async_standby
    conninfo = str(await async_standby.query_value("show primary_conninfo")).replace(
        f"application_name={async_standby.name}", ""
    )
    await async_standby.detach()
    async with async_standby.connect() as client:
        await client.execute(
            "alter system set primary_conninfo = " + await client.fetchval("select quote_literal($1::text)", conninfo)
        )
        await client.execute("select pg_reload_conf()")
    unnamed = "select count(*) from pg_stat_replication where application_name not in ('n1', 'n2', 'n3')"
    while not await primary.query_value(unnamed):  # noqa: ASYNC110  # There is no event to wait for.
        await anyio.sleep(0.01)
    await async_standby.start_standby()
    await sync_standby.power_off()
    write = BackgroundWrite(primary, 1)  # The primary picks another standby only once a commit waits.
    await env.wait_for_sync_standby(primary, async_standby)
    await env.wait_until(lambda: write.confirmed is True)
