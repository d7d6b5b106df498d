"""A manager's database of an earlier version, opened by this one."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import sqlalchemy as sa
from alembic import command
from alembic.config import Config

from hasys.manager.database import Database
from hasys.manager.past.events import ALWAYS, Events
from hasys.manager.telling.book import Followed
from hasys.manager.v1 import manager_pb2 as pb
from tests.unit.manager.telling.world import World, mail
from tests.unit.manager.told import event

pytestmark = pytest.mark.anyio


async def test_the_course_of_a_group_is_found_in_events_of_an_earlier_version(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path / 'manager.db'}"
    engine, settings = sa.create_engine(url), Config()
    settings.set_main_option("script_location", "hasys.manager.database:migrations")
    settings.set_main_option("path_separator", "os")
    put = sa.text(
        "INSERT INTO events (id, cluster, number, recorded, grade, event) VALUES (:id, 'a', :id, 0, 0, :event)"
    )
    told = [
        event(1, "NodeLost", 1),
        event(2, "FailoverStarted", 2, group="web"),
        event(3, "GroupRunning", 3, group="web"),
    ]
    with engine.begin() as connection:
        settings.attributes["connection"] = connection
        command.upgrade(settings, "0003")
        connection.execute(put, [{"id": number, "event": one.SerializeToString()} for number, one in enumerate(told)])
    engine.dispose()
    database = Database(url)
    found = await Events(database).story("a", ALWAYS, "web")
    database.close()
    assert [one.event.reason for one in found] == ["FailoverStarted", "GroupRunning"]


async def test_an_alert_that_was_open_before_the_upgrade_is_cleared_after_it(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path / 'manager.db'}"
    engine, settings = sa.create_engine(url), Config()
    settings.set_main_option("script_location", "hasys.manager.database:migrations")
    settings.set_main_option("path_separator", "os")
    state = {"told": 1.0, "told_grade": "Critical", "troubles": {"ClusterSilent Cluster/c1": "Critical"}}
    gathering = {"incident": pb.Incident(cluster="c1").SerializeToString(), "state": json.dumps(state)}
    with engine.begin() as connection:
        settings.attributes["connection"] = connection
        command.upgrade(settings, "0008")
        connection.execute(sa.text("INSERT INTO followed VALUES ('c1', 17, 1.5, 1)"))
        connection.execute(sa.text("INSERT INTO gatherings VALUES ('c1', 'node ', :incident, :state)"), gathering)
    engine.dispose()
    world = World(Database(url), tmp_path)
    await world.start()
    world.book.put_contact(mail())
    world.book.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Critical"))
    await world.pass_time(10)
    world.database.close()
    assert world.book.followed == {"c1": Followed(17, 1.5)}
    assert world.subjects() == ["[OK] cluster factory is reachable again - factory"]
