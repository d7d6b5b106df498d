"""Test a layout with the configuration inside the data directory: each replica keeps the settings of its node."""

import pytest

from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.environment import SKIP_REASON, create_environment

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]


async def test_plain_data_directory_keeps_its_settings_through_clone_failover_and_rewind() -> None:
    async with create_environment(2, plain=True) as env:
        first, second = env.nodes
        with (second.data / "postgresql.conf").open("a") as file:
            file.write("work_mem = 7MB\n")
        server = first.start_unmanaged()
        await env.wait_until(lambda: (first.data / "postmaster.pid").exists())
        await env.promote(first)
        assert server.wait(5) == 0
        assert "ForeignStart" not in dict(first.events), "nothing was wrong with that"
        await second.start_standby()
        await env.wait_for_sync_standby(first, second)
        await first.query("create table r (n int primary key)")
        await first.query("insert into r values (1)")
        await first.power_off()
        await env.promote(second)
        await first.start_standby()
        await env.wait_until(lambda: first.state is ReplicaState.IN_SYNC)
        assert ReplicaState.COPYING not in first.states
        assert await second.query_value("select setting from pg_settings where name = 'work_mem'") == "7168"
        assert await first.query_value("select setting from pg_settings where name = 'work_mem'") == "4096"
        assert await first.rows() == [1]
