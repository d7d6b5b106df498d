"""Administrators see who has an account, what he may do where, and what to do where it is nothing."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from hasys.config import LABEL
from hasys.manager.accounts import Accounts, Person
from hasys.manager.calls import Asker
from hasys.manager.clusters import Clusters
from hasys.manager.database import Database
from hasys.manager.picture import Picture
from hasys.manager.services.people import People
from hasys.manager.sessions import Sessions
from hasys.manager.signon import Member, SignOn
from hasys.manager.v1 import manager_pb2 as page
from hasys.v1 import objects_pb2 as pb
from tests.unit.manager.test_rights_shown import picture, tell

__all__ = ["picture"]
pytestmark = pytest.mark.anyio
KIM = Asker("here", person=Person("kim", administrator=True))


@pytest.fixture
async def people(database: Database, picture: Picture, tmp_path: Path) -> People:
    """Kim administers the manager, and has the group web in cluster c."""
    accounts = Accounts(database, lambda: 1000.0, lambda: 1000.0)
    await accounts.enter(await accounts.first_link(), "kim", "horse battery")
    clusters = cast(
        Clusters, [SimpleNamespace(id="c", picture=picture, rights=lambda person: picture.rights(person.name))]
    )
    sessions = Sessions(database, lambda: 1000.0, lambda: 1000.0)
    return People(accounts, sessions, clusters, SignOn(tmp_path / "sign-on.yaml"))


async def standing(people: People, name: str) -> page.Standing:
    listed = await people.list(page.ListPeopleRequest(), KIM)
    return next(one for one in listed.people if one.name == name).standings[0]


async def test_beside_each_person_stands_what_he_may_do_in_each_cluster(people: People, picture: Picture) -> None:
    assert await standing(people, "kim") == page.Standing(cluster="c", groups={"web": "Operator"})
    tell(picture, pb.Access(metadata=pb.Metadata(name="all"), spec=pb.AccessSpec(person="kim", role=pb.Access.Editor)))
    assert await standing(people, "kim") == page.Standing(cluster="c", role="Editor")


async def test_who_has_no_rights_gets_a_name_for_his_object_that_replaces_no_other(
    people: People, picture: Picture
) -> None:
    await people.put(page.Person(name="Lee.J@x.kr"), KIM)
    assert (await standing(people, "Lee.J@x.kr")).access == "lee-j-x-kr"
    tell(picture, pb.Access(metadata=pb.Metadata(name="lee-j-x-kr"), spec=pb.AccessSpec(person="park")))
    assert (await standing(people, "Lee.J@x.kr")).access == "lee-j-x-kr-2"


async def test_no_two_users_or_directory_groups_are_offered_the_same_object_name(people: People) -> None:
    offered = []
    for name in (
        "김철수",
        "이영희",
        "a김",
        "a이",
        "j.lee",
        "j-lee",
    ):  # each command is copied before the next user exists
        await people.put(page.Person(name=name), KIM)
        offered.append((await standing(people, name)).access)
    await people._accounts.admit(Member("park", ("park", "운영팀", "개발팀")))
    park = await standing(people, "park")
    offered += [park.access, *park.directory.values()]
    assert len(set(offered)) == len(offered) == 10
    assert all(LABEL.match(name) for name in offered)


async def test_rights_can_be_given_to_everybody_in_a_group_of_his_directory(people: People, picture: Picture) -> None:
    await people._accounts.admit(Member("park", ("Plant 1", "ops")))
    assert (await standing(people, "park")).directory == {"Plant 1": "plant-1", "ops": "ops"}


async def test_groups_that_the_administrator_does_not_see_are_not_named(people: People, picture: Picture) -> None:
    await people.put(page.Person(name="lee"), KIM)
    rights = pb.AccessSpec(person="lee", role=pb.Access.Editor, groups=["db", "web"])
    tell(picture, pb.Access(metadata=pb.Metadata(name="lee"), spec=rights))
    assert await standing(people, "lee") == page.Standing(cluster="c", groups={"web": "Editor"})


async def test_the_log_says_what_changed_and_nothing_when_nothing_did(people: People) -> None:
    for lee in (page.Person(name="lee", administrator=True), page.Person(name="lee"), page.Person(name="lee")):
        await people.put(lee, KIM)
    await people.put(page.Person(name="lee", locked=True), KIM)
    log = (await people.log(page.LogRequest(), KIM)).deeds
    assert [deed.what for deed in reversed(log)] == [
        "added lee; made lee administrator",
        "took administration from lee",
        "locked lee",
    ]


async def test_a_long_log_is_read_page_by_page(people: People, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.manager.services.people._PAGE", 2)
    for name in ("a", "b", "c", "d"):
        await people.put(page.Person(name=name), KIM)
    read, before = [], ""
    for _ in range(2):
        answer = await people.log(page.LogRequest(before=before), KIM)
        read.append([deed.what for deed in answer.deeds])
        before = answer.before
    assert (read, before) == ([["added d", "added c"], ["added b", "added a"]], "")


async def test_administrators_are_told_what_is_wrong_with_the_other_login(people: People, tmp_path: Path) -> None:
    (tmp_path / "sign-on.yaml").write_text("ldap: {serv: ldaps://ldap.example.com}")
    assert "ldap.serv: unknown field" in (await people.list(page.ListPeopleRequest(), KIM)).trouble
