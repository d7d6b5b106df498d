"""Tests for the service that shows administrators the users, their permissions and the audit log."""

from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from hasys.config import DNS_LABEL
from hasys.manager.auth.accounts import AccountStore, User
from hasys.manager.auth.sessions import SessionStore
from hasys.manager.auth.sso import ExternalIdentity, SingleSignOn
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.cluster_state import ClusterState
from hasys.manager.database import Database
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.users import People
from hasys.manager.v1 import manager_pb2 as manager_pb
from hasys.v1 import objects_pb2 as pb
from tests.support.manager.cluster_objects import apply_objects, cluster_state
from tests.support.messages import english, has_message

__all__ = ["cluster_state"]
pytestmark = pytest.mark.anyio
KIM = Requester("here", user=User("kim", administrator=True))


@pytest.fixture
async def users(database: Database, cluster_state: ClusterState, tmp_path: Path) -> People:
    """Return the service. ``kim`` is an administrator of the manager and operates the group ``web`` in cluster
    ``c``.
    """
    accounts = AccountStore(database, lambda: 1000.0, lambda: 1000.0)
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "kim", "horse battery")
    clusters = cast(
        ClusterRegistry,
        [
            SimpleNamespace(
                id="c", manager_name="", state=cluster_state, rights=lambda user: cluster_state.rights(user.name)
            )
        ],
    )
    sessions = SessionStore(database, lambda: 1000.0, lambda: 1000.0)
    return People(accounts, sessions, clusters, SingleSignOn(tmp_path / "sign-on.yaml"))


async def access_of(service: People, name: str) -> manager_pb.Standing:
    """Return the named user's access to the only cluster."""
    listed = await service.list(manager_pb.ListPeopleRequest(), KIM)
    return next(user for user in listed.people if user.name == name).standings[0]


async def test_user_list_shows_permissions_per_cluster(users: People, cluster_state: ClusterState) -> None:
    assert await access_of(users, "kim") == manager_pb.Standing(cluster="c", groups={"web": "Operator"})
    apply_objects(
        cluster_state,
        pb.Access(metadata=pb.Metadata(name="all"), spec=pb.AccessSpec(person="kim", role=pb.Access.Editor)),
    )
    assert await access_of(users, "kim") == manager_pb.Standing(cluster="c", role="Editor")


async def test_user_without_permissions_is_offered_unused_access_object_name(
    users: People, cluster_state: ClusterState
) -> None:
    await users.put(manager_pb.Person(name="Lee.J@x.kr"), KIM)
    assert (await access_of(users, "Lee.J@x.kr")).access == "lee-j-x-kr"
    apply_objects(cluster_state, pb.Access(metadata=pb.Metadata(name="lee-j-x-kr"), spec=pb.AccessSpec(person="park")))
    assert (await access_of(users, "Lee.J@x.kr")).access == "lee-j-x-kr-2"


async def test_offered_access_object_names_are_unique_and_valid(users: People) -> None:
    offered = []
    for name in (
        "김철수",
        "이영희",
        "a김",
        "a이",
        "j.lee",
        "j-lee",
    ):  # An administrator copies each command before the next user exists.
        await users.put(manager_pb.Person(name=name), KIM)
        offered.append((await access_of(users, name)).access)
    await users._accounts.admit_external_user(ExternalIdentity("park", ("park", "운영팀", "개발팀")))
    park = await access_of(users, "park")
    offered += [park.access, *park.directory.values()]
    assert len(set(offered)) == len(offered) == 10
    assert all(DNS_LABEL.match(name) for name in offered)


async def test_access_object_name_is_offered_for_each_directory_group(
    users: People, cluster_state: ClusterState
) -> None:
    await users._accounts.admit_external_user(ExternalIdentity("park", ("Plant 1", "ops")))
    assert (await access_of(users, "park")).directory == {"Plant 1": "plant-1", "ops": "ops"}


async def test_groups_hidden_from_administrator_are_not_listed(users: People, cluster_state: ClusterState) -> None:
    await users.put(manager_pb.Person(name="lee"), KIM)
    rights = pb.AccessSpec(person="lee", role=pb.Access.Editor, groups=["db", "web"])
    apply_objects(cluster_state, pb.Access(metadata=pb.Metadata(name="lee"), spec=rights))
    assert await access_of(users, "lee") == manager_pb.Standing(cluster="c", groups={"web": "Editor"})


async def test_audit_log_records_only_actual_changes(users: People) -> None:
    for lee in (
        manager_pb.Person(name="lee", administrator=True),
        manager_pb.Person(name="lee"),
        manager_pb.Person(name="lee"),
    ):
        await users.put(lee, KIM)
    await users.put(manager_pb.Person(name="lee", locked=True), KIM)
    log = (await users.log(manager_pb.LogRequest(), KIM)).deeds
    assert [entry.what for entry in reversed(log)] == [
        english("audit.user_added", user="lee") + "; " + english("audit.administrator_granted", user="lee"),
        english("audit.administrator_revoked", user="lee"),
        english("audit.user_locked", user="lee"),
    ]


async def test_audit_log_is_paginated(users: People, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.manager.services.users._PAGE_SIZE", 2)
    for name in ("a", "b", "c", "d"):
        await users.put(manager_pb.Person(name=name), KIM)
    pages, before = [], ""
    for _ in range(2):
        response = await users.log(manager_pb.LogRequest(before=before), KIM)
        pages.append([entry.what for entry in response.deeds])
        before = response.before
    assert (pages, before) == (
        [
            [english("audit.user_added", user="d"), english("audit.user_added", user="c")],
            [english("audit.user_added", user="b"), english("audit.user_added", user="a")],
        ],
        "",
    )


async def test_user_list_reports_sso_configuration_error(users: People, tmp_path: Path) -> None:
    (tmp_path / "sign-on.yaml").write_text("ldap: {serv: ldaps://ldap.example.com}")
    assert has_message(
        (await users.list(manager_pb.ListPeopleRequest(), KIM)).trouble, "sso.field_unknown", section="ldap", key="serv"
    )
