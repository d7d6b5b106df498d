"""Test that running servers change hands between hasys and another manager without a restart."""

import pytest
from anyio import to_thread

from hasys.linux import cgroup_migration
from hasys.resources.postgresql import server
from hasys.resources.postgresql.handover import pin
from hasys.resources.postgresql.handover.state import Handover, write_handover
from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.environment import Environment, FakeStore, create_environment
from tests.proofs import proves

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300), proves("J10")]

SHARED = Handover(is_synchronous=True, member_names={"n1": "pg1", "n2": "pg2"}, member_slots={"n1": "pg1", "n2": "pg2"})
MANAGED = Handover(False, False, True, SHARED.member_names, SHARED.member_slots)


async def announce(env: Environment, handover: Handover) -> None:
    for node in env.nodes:
        await to_thread.run_sync(write_handover, node.data, "postgres", handover)


async def test_servers_are_handed_back_and_adopted_again_with_synchronous_commits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with create_environment(2) as env:
        monkeypatch.setattr(cgroup_migration, "UNMANAGED_NAME", f"{env.cgroup.path.name}/unmanaged")
        monkeypatch.setattr(server, "_FORWARD_OUTPUT_SCRIPT", "exec </proc/self/fd/1 >/dev/null 2>&1; exec cat")
        primary, standby = env.nodes
        await announce(env, MANAGED)
        await env.settle()
        timeline, postmasters = env.store.record.line, [server.find_postmasters(node.data) for node in env.nodes]

        async with primary.connect() as client:
            await client.execute("alter table r owner to postgres")  # The role hasys must own nothing.
            await announce(env, SHARED)
            await env.wait_until(
                lambda: not any(n.replica.context.settings.persistent_file.exists() for n in env.nodes)
            )
            assert not env.store.record.partner
            assert """'FIRST 1 ("n2", "pg2")'""" in (primary.data / "postgresql.auto.conf").read_text()
            for node in env.nodes:
                await node.detach()
                assert await node.replica.detach()
                assert not node.cgroup.is_populated()
            assert not (primary.data / "standby.signal").exists()
            assert await client.fetchval("select count(*) from pg_roles where rolname = 'hasys'") == 0
            assert pin.SETTING not in (primary.data / "postgresql.auto.conf").read_text()

            with primary.cluster.config.open("a") as file:  # As Patroni does.
                file.write(f"{pin.SETTING} = 'n2'\n")
            await client.execute("select pg_reload_conf()")
            env.store = FakeStore()
            await primary.start_primary()
            await standby.start_standby()
            await env.wait_until(lambda: env.store.record.line == timeline and primary.state is ReplicaState.PRIMARY)
            await env.wait_until(lambda: standby.state is ReplicaState.FOLLOWING)
            await announce(env, MANAGED)
            await env.wait_for_sync_standby(primary, standby)
            await env.wait_until(lambda: not (primary.data / "pg_replslot/pg2").exists())
            await client.execute("insert into r values (1)")

        assert [server.find_postmasters(node.data) for node in env.nodes] == postmasters
        await env.wait_until(lambda: standby.state is ReplicaState.IN_SYNC)  # A shared standby never reports this.
        assert standby.replica.context.settings.persistent_file.exists()
        await primary.power_off()
        await env.promote(standby)
        assert await standby.rows() == [1]
