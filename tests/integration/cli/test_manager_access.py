"""Tests with real stores for a web manager that enrolls with a token, acts on behalf of a user and is revoked."""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import Result

from hasys.api.client import Client, join_manager, keep_servers, load_context
from hasys.api.schema.errors import Denied
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.join_servers import join_server_pids
from tests.support.cli.real_cluster import RealCluster
from tests.support.messages import english, pattern
from tests.support.ports import free_port

__all__ = ["join_server_pids"]

pytestmark = pytest.mark.slow

OBJECTS = """\
apiVersion: hasys/v1
kind: Group
metadata: {name: web, labels: {team: a}}
spec: {nodes: [{name: n1}, {name: n2}]}
---
apiVersion: hasys/v1
kind: Group
metadata: {name: db}
spec: {nodes: [{name: n1}, {name: n2}]}
---
apiVersion: hasys/v1
kind: Access
metadata: {name: kim}
spec: {person: 김철수, role: Operator, labels: {team: a}}
"""


@pytest.fixture
def cluster(hasys: Run, tmp_path: Path, join_server_pids: object) -> Iterator[RealCluster]:
    real_cluster = RealCluster(hasys, tmp_path / "c")
    real_cluster.init()
    yield real_cluster
    real_cluster.close()


@proves("F9", "F10", "F16")
def test_manager_acts_on_behalf_of_user_until_revoked(cluster: RealCluster, tmp_path: Path) -> None:
    cluster.wait_until(
        lambda: cluster.run("apply", "-f", "-", text=OBJECTS).exit_code == 0, "every member to report its level"
    )
    output = cluster.run_ok("manager", "invite", "office", "--join-port", free_port())
    directory = asyncio.run(join_manager(output.splitlines()[-1], tmp_path / "clusters" / "real"))

    async def use_manager() -> None:
        async with Client(load_context(directory)) as office:
            assert {group.name for group in (await office.status()).groups} == {"web", "db"}
            kim = office.on_behalf("김철수")
            status = await kim.status()
            assert [(group.name, group.role) for group in status.groups] == [("web", "Operator")]
            await kim.create_operation(pb.OperationSpec(type=pb.OperationSpec.Pause, group="web"))
            with pytest.raises(Denied):
                await kim.create_operation(pb.OperationSpec(type=pb.OperationSpec.Pause, group="db"))
            watch = kim.watch(["Group"])
            assert (await anext(watch)).changes
            all_servers = office.context.servers
            office.set_servers(all_servers[:1])  # As if the other servers had joined later.
            await keep_servers(office, directory)
            assert set(load_context(directory).servers) == set(office.context.servers) == set(all_servers)
            await asyncio.to_thread(revoke)
            with pytest.raises(Denied, match=pattern("authorization.manager_not_enrolled", name="'office'")):
                await asyncio.wait_for(_drain(watch), 5)

    def revoke() -> None:
        cluster.wait_until(
            lambda: re.search(r"office +Operator +\d{4}-", cluster.run_ok("manager", "list")), "it was seen"
        )
        cluster.run_ok("manager", "revoke", "office")

    asyncio.run(use_manager())
    assert "김철수 via office" in cluster.run_ok("events", "--history")


def test_manager_learns_remote_site_server_as_last_endpoint(
    tmp_path: Path,
) -> None:
    """That server is the only one left if the primary site is lost. It comes last, so that others are tried first."""
    members = [
        api_pb2.MemberView(name="dr1", role="Observer", addresses=["198.51.100.7"], api_port=7411, copies=True),
        api_pb2.MemberView(name="n1", role="Voter", addresses=["192.0.2.11"], api_port=7411),
        api_pb2.MemberView(name="n2", role="Observer", addresses=["192.0.2.12"], api_port=7411),
    ]

    async def list_members() -> api_pb2.ListMembersResponse:
        return api_pb2.ListMembersResponse(members=members)

    server_lists: list[Sequence[str]] = []
    (tmp_path / "client.yaml").write_text("cluster: demo\nservers: [192.0.2.11:7411]\n")
    context = SimpleNamespace(servers=("192.0.2.11:7411",))
    client: Any = SimpleNamespace(members=list_members, context=context, set_servers=server_lists.append)
    asyncio.run(keep_servers(client, tmp_path))
    assert server_lists == [("192.0.2.11:7411", "198.51.100.7:7411")]
    assert "198.51.100.7:7411" in (tmp_path / "client.yaml").read_text()


def test_user_runs_cli_with_personal_certificate(cluster: RealCluster, tmp_path: Path) -> None:
    cluster.wait_until(
        lambda: cluster.run("apply", "-f", "-", text=OBJECTS).exit_code == 0, "every member to report its level"
    )
    cluster.run_ok(
        "cluster", "cert", "issue", "김철수", "--user", "--ca", cluster.directory / "ca", "--save-to", tmp_path / "own"
    )

    def run_as_user(*args: object) -> Result:
        return cluster.hasys("--context", tmp_path / "own" / "client.yaml", *args)

    for args in (
        ("status",),
        ("config", "get", "groups"),
        ("events",),
        (
            "events",
            "--history",
        ),
        ("config", "get", "access"),
        ("maintenance", "on", "--failover-only", "web"),
    ):
        result = run_as_user(*args)
        assert (result.exit_code, "db" in result.output) == (0, False), result.output
    refused = run_as_user("maintenance", "on", "--failover-only", "db")
    denial = english(
        "authorization.role_required",
        actor="김철수",
        action=english("permission.pause"),
        role="Operator",
        scope=english("authorization.scope_group", group="db"),
    )
    assert (refused.exit_code, refused.stderr) == (1, f"hasys: {denial}\n")
    assert run_as_user("node", "exec", "n1", "--", "id").exit_code == 1


async def _drain(watch: AsyncIterator[object]) -> None:
    async for _ in watch:
        pass
