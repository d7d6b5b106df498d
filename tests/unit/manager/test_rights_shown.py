"""The page shows what the cluster would show: rights worked out from the same objects."""

from __future__ import annotations

import pytest

from hasys.api.schema.access import Role
from hasys.api.schema.kinds import wrap
from hasys.manager.picture import Picture, Told
from hasys.manager.v1 import manager_pb2 as page
from hasys.model import level
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves


@pytest.fixture
def picture() -> Picture:
    """Groups web and db; Kim has web."""
    made = Picture()
    made.see(api.StatusResponse(groups=[api.GroupView(name="web"), api.GroupView(name="db")]))
    kim = pb.AccessSpec(person="kim", role=pb.Access.Operator, groups=["web"])
    tell(
        made, pb.Cluster(metadata=pb.Metadata(name="c"), status=pb.ClusterStatus(level=level.LEVEL)),
        *(pb.Group(metadata=pb.Metadata(name=name)) for name in ("web", "db")),
        pb.Access(metadata=pb.Metadata(name="kim"), spec=kim),
    )  # fmt: skip
    return made


def tell(picture: Picture, *messages: pb.Cluster | pb.Group | pb.Access | pb.Event) -> None:
    picture.learn(api.Change(type=api.WatchResponse.MODIFIED, object=wrap(one)) for one in messages)


@proves("F9")
def test_a_person_has_the_rights_of_his_access_and_nobody_else_has_any(picture: Picture) -> None:
    assert picture.rights("kim").groups == {"web": Role.OPERATOR}
    assert picture.rights("park").anywhere == Role.NOBODY


def test_while_a_cluster_is_upgraded_everybody_looks_at_everything(picture: Picture) -> None:
    old = pb.ClusterStatus(level=level.of_kind("Access") - 1)
    tell(picture, pb.Cluster(metadata=pb.Metadata(name="c"), status=old))
    assert (picture.older, picture.rights("park").everywhere) == (True, Role.VIEWER)


def test_events_of_no_group_are_for_those_who_see_all_but_what_happens_to_nodes(picture: Picture) -> None:
    for number, kind in enumerate(("Access", "Node", "Group"), 1):
        about = pb.Key(kind=kind, name="db")
        tell(picture, pb.Event(metadata=pb.Metadata(name=f"e{number}"), regarding=about, reason="NodeLost"))

    def seen(person: str) -> list[str]:
        rights = picture.rights(person)
        news = picture.news(Told(), lambda group: rights.sees(group.view.name))
        assert isinstance(news, page.ClusterNews)
        return [event.regarding.kind for event in news.events]

    assert seen("kim") == ["Node"]
    boss = pb.AccessSpec(person="boss")
    tell(picture, pb.Access(metadata=pb.Metadata(name="boss"), spec=boss))
    assert seen("boss") == ["Access", "Node", "Group"]


def test_a_group_of_a_directory_gives_its_people_rights_and_the_cluster_hears_of_no_other(picture: Picture) -> None:
    operators = pb.AccessSpec(directory_group="operators", role=pb.Access.Operator, groups=["db"])
    tell(picture, pb.Access(metadata=pb.Metadata(name="operators"), spec=operators))
    his = ("canteen", "operators")
    assert picture.rights("park", his).groups == {"db": Role.OPERATOR}
    assert picture.rights("park", ("canteen",)).anywhere == Role.NOBODY
    assert picture.that_count(his) == ["operators"]
