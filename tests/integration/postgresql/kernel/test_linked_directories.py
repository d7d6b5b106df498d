"""Test replicas whose data, WAL or socket directory is not where the name of the cluster suggests."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from anyio import to_thread

from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.local_instance_discovery import find_cluster
from tests.integration.postgresql.kernel.environment import SKIP_REASON, Node, create_environment

pytestmark = [
    pytest.mark.lab, pytest.mark.deep, pytest.mark.anyio, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]  # fmt: skip


def _link_data_directory(node: Node) -> Path:
    node.data.symlink_to(node.data.rename(node.directory / "disk"))
    return node.data


def _link_wal_directory(node: Node) -> Path:
    (node.data / "pg_wal").symlink_to((node.data / "pg_wal").rename(node.directory / "wal"))
    return node.data


def _separate_configuration(node: Node) -> Path:
    directory = node.directory / "settings"
    directory.mkdir()
    shutil.chown(directory, "postgres", "postgres")
    for name in ("postgresql.conf", "pg_hba.conf", "pg_ident.conf"):
        (node.data / name).rename(directory / name)
    with (directory / "postgresql.conf").open("a") as file:
        file.write(f"data_directory = '{node.data}'\n")
    return directory


def _use_relative_socket_directory(node: Node) -> Path:
    with (node.data / "postgresql.conf").open("a") as file:
        file.write("unix_socket_directories = '.'\n")
    return node.data


@pytest.mark.parametrize(
    "rearrange", [_link_data_directory, _link_wal_directory, _separate_configuration, _use_relative_socket_directory]
)
async def test_directories_keep_their_places_through_clone_and_failover(rearrange: Callable[[Node], Path]) -> None:
    async with create_environment(2, plain=True) as env:
        for node in env.nodes:
            node.cluster = await to_thread.run_sync(find_cluster, str(rearrange(node)))
            node.reset_replica()
        first, second = env.nodes
        places = [(node.data / "pg_wal").resolve() for node in env.nodes]
        await env.settle()
        await first.query("insert into r values (1)")
        await first.power_off()
        await env.promote(second)
        await second.query("insert into r values (2)")
        await first.start_standby()
        await env.wait_until(lambda: first.state is ReplicaState.IN_SYNC)
        await second.stop()
        await env.promote(first)
        assert await first.rows() == [1, 2]
        assert not await first.replica.context.server.has_stale_endpoint()
        assert [(node.data / "pg_wal").resolve() for node in env.nodes] == places
