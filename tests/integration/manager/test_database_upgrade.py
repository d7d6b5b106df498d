"""Tests that the manager migrates a database from an earlier version without losing state."""

import json
from pathlib import Path

import pytest
import sqlalchemy as sa
from alembic import command
from alembic.config import Config
from argon2 import PasswordHasher

from hasys.manager.auth.accounts import AccountStore, User, hash_token
from hasys.manager.auth.sessions import Session, SessionStore
from hasys.manager.database import Database
from hasys.manager.database.tables import USERS
from hasys.manager.history.event_store import ALL_TIME, EventStore
from hasys.manager.notifications.state import EventCursor
from hasys.manager.v1 import manager_pb2 as pb
from tests.support.manager.event_builders import event
from tests.support.manager.notifications.harness import NotificationHarness, mail_contact

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("revision", ["0006", "0009"])
async def test_users_and_their_sessions_survive_the_migration(tmp_path: Path, revision: str) -> None:
    url = f"sqlite:///{tmp_path / 'manager.db'}"
    engine, settings = sa.create_engine(url), Config()
    settings.set_main_option("script_location", "hasys.manager.database:migrations")
    settings.set_main_option("path_separator", "os")
    user = {"name": "kim", "password": PasswordHasher(1, 8, 1).hash("12345678"), "administrator": True, "theme": "dark"}
    with engine.begin() as connection:
        settings.attributes["connection"] = connection
        command.upgrade(settings, revision)
        connection.execute(sa.insert(USERS).values(user))
        connection.execute(
            sa.text("INSERT INTO sessions (digest, name, created, seen, address, browser, ends) "
                    "VALUES (:digest, 'kim', 1, 2, 'here', 'Firefox', 9000)"),
            {"digest": hash_token("cookie")},
        )  # fmt: skip
    engine.dispose()
    database = Database(url)
    accounts, sessions = AccountStore(database, float, float), SessionStore(database, float, float)
    await sessions.load()
    kim, session = await accounts.login("kim", "12345678", "here"), await sessions.authenticate("cookie")
    database.close()
    assert kim == User("kim", administrator=True, theme="dark")
    assert session == Session(hash_token("cookie"), "kim", 1, 2, "here", "Firefox", 9000, oidc=False)
    assert not sessions.is_recently_authenticated(session)


async def test_lifecycle_events_are_found_after_migration(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path / 'manager.db'}"
    engine, settings = sa.create_engine(url), Config()
    settings.set_main_option("script_location", "hasys.manager.database:migrations")
    settings.set_main_option("path_separator", "os")
    insert = sa.text(
        "INSERT INTO events (id, cluster, number, recorded, grade, event) VALUES (:id, 'a', :id, 0, 0, :event)"
    )
    events = [
        event(1, "NodeLost", 1),
        event(2, "FailoverStarted", 2, group="web"),
        event(3, "GroupRunning", 3, group="web"),
    ]
    with engine.begin() as connection:
        settings.attributes["connection"] = connection
        command.upgrade(settings, "0003")
        connection.execute(
            insert, [{"id": number, "event": item.SerializeToString()} for number, item in enumerate(events)]
        )
    engine.dispose()
    database = Database(url)
    stored = await EventStore(database).lifecycle_events("a", ALL_TIME, "web")
    database.close()
    assert [item.event.reason for item in stored] == ["FailoverStarted", "GroupRunning"]


async def test_alert_opened_before_upgrade_is_resolved_after_it(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path / 'manager.db'}"
    engine, settings = sa.create_engine(url), Config()
    settings.set_main_option("script_location", "hasys.manager.database:migrations")
    settings.set_main_option("path_separator", "os")
    state = {"told": 1.0, "told_grade": "Critical", "troubles": {"ClusterSilent Cluster/c1": "Critical"}}
    aggregator_row = {"incident": pb.Incident(cluster="c1").SerializeToString(), "state": json.dumps(state)}
    with engine.begin() as connection:
        settings.attributes["connection"] = connection
        command.upgrade(settings, "0008")
        connection.execute(sa.text("INSERT INTO followed VALUES ('c1', 17, 1.5, 1)"))
        connection.execute(sa.text("INSERT INTO gatherings VALUES ('c1', 'node ', :incident, :state)"), aggregator_row)
    engine.dispose()
    harness = NotificationHarness(Database(url), tmp_path)
    await harness.start()
    harness.store.put_contact(mail_contact())
    harness.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Critical"))
    await harness.advance(10)
    harness.database.close()
    assert harness.store.cursors == {"c1": EventCursor(17, 1.5)}
    assert harness.take_subjects() == ["[OK] cluster factory is reachable again - factory"]
