"""Test that a server leaves recovery only while the guard permits the group."""

import anyio
import pytest

from hasys.resources.postgresql.interfaces import ReplicaState

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]


async def test_server_stays_in_recovery_if_the_lease_ends_after_its_timeline_was_recorded(env, monkeypatch):
    primary, standby, asked, renewed = env.primary, env.sync_standby, anyio.Event(), anyio.Event()

    async def wait_for_permit():
        if standby.state is ReplicaState.PROMOTING:
            asked.set()
            await renewed.wait()

    monkeypatch.setattr(standby, "_wait_for_permit", wait_for_permit)
    await primary.power_off()
    await standby.start_primary()
    await env.wait_until(lambda: asked.is_set() or standby.state is ReplicaState.PRIMARY)
    assert await standby.query_value("select pg_is_in_recovery()")
    renewed.set()
    await env.wait_until(lambda: standby.state is ReplicaState.PRIMARY)
    await primary.start_standby()
