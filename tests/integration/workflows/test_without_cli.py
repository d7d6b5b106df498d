"""Tests that a program can run the workflows with a client alone, and that they print nothing."""

from __future__ import annotations

from collections.abc import Iterator
from typing import cast

import pytest

from hasys.api.client import Client
from hasys.model.errors import Refused
from hasys.modules.builtin import builtin_modules
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation.modules import InstallPlan, execute_install
from hasys.workflows.membership.replacement import replace_member
from hasys.workflows.sites.switchover import execute_site_switchover, plan_site_switchover
from tests.support.cli import virtual_time

CATCH_UP_SECONDS = 5.0
MANIFEST = "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: db}\nspec: {nodes: [{name: n1}]}\n"


class FakeClient:
    """A cluster with two sites and one group, which records the changes that it is asked to make."""

    def __init__(self) -> None:
        self.changes: list[str] = []
        self._site, self._names = "", ["n1", "n2"]

    async def status(self) -> api.StatusResponse:
        return api.StatusResponse(
            cluster=api.ClusterView(quorum=True, home=self._site),
            nodes=[api.NodeView(name="n1", state="Ready"), api.NodeView(name="dr1", state="Ready", site="busan")],
            groups=[api.GroupView(name="db", phase="Running")],
        )

    async def create_operation(self, spec: pb.OperationSpec) -> None:
        self.changes.append(f"{pb.OperationSpec.Type.Name(spec.type)} {spec.group}")

    async def move_site(self, to: str, *, plan: bool = False, prepare: bool = False) -> api.MoveSiteResponse:
        if not (plan or prepare):
            self.changes.append(f"move to {to}")
            self._site = "busan"
        return api.MoveSiteResponse()

    async def members(self) -> api.ListMembersResponse:
        state = "Follower" if virtual_time.now() >= CATCH_UP_SECONDS else "Joining"
        return api.ListMembersResponse(members=[api.MemberView(name=name, state=state) for name in self._names])

    async def list(self, kind: str) -> api.ListResponse:
        return api.ListResponse()

    async def add_member(self, name: str, spec: pb.NodeSpec, *, new_machine: bool) -> None:
        self.changes.append(f"add {name}")
        self._names.append(name)

    async def remove_member(self, name: str) -> None:
        assert virtual_time.now() >= CATCH_UP_SECONDS
        self.changes.append(f"remove {name}")

    async def apply(self, *_: object, **__: object) -> None:
        raise Refused("rejected")


@pytest.fixture
def fake(capfd: pytest.CaptureFixture[str]) -> Iterator[FakeClient]:
    yield FakeClient()
    assert capfd.readouterr() == ("", "")


def test_site_switchover_reports_progress_through_its_callback(fake: FakeClient) -> None:
    client, lines = cast(Client, fake), list[str]()

    async def switch_over() -> None:
        plan = await plan_site_switchover(client, "busan")
        assert fake.changes == []
        await execute_site_switchover(client, plan, stop_timeout=120, timeout=300, on_progress=lines.append)

    virtual_time.run(switch_over())
    assert fake.changes == ["Stop db", "move to dr1"]
    assert [line.split()[0] for line in lines] == ["busan"]


def test_member_is_removed_only_after_its_replacement_votes(fake: FakeClient) -> None:
    spec, lines = pb.NodeSpec(role=pb.NodeSpec.Voter), list[str]()
    virtual_time.run(replace_member(cast(Client, fake), "n2", "n3", spec, 60, on_progress=lines.append))
    assert fake.changes == ["add n3", "remove n2"]
    assert len(lines) == 2


def test_module_installation_prepares_no_server_if_its_manifest_is_rejected(fake: FakeClient) -> None:
    plan = InstallPlan(builtin_modules()["mariadb"], ["n1"], {}, MANIFEST, None, None, ["true"], is_upgrade=False)
    with pytest.raises(Refused, match="rejected"):
        virtual_time.run(execute_install(cast(Client, fake), plan, 60))
    assert fake.changes == []
