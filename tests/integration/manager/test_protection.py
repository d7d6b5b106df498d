"""Test the snapshot, the standby and the emergency instance of a protected manager, without a cluster."""

import os
import sqlite3
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from hasys.api.schema.errors import Denied
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.certificate import ensure_certificate, is_valid_for
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.notifications.contacts import SecretCipher
from hasys.manager.notifications.outbox import OutboxEntry, SendDecision
from hasys.manager.protection import peers, snapshot
from hasys.manager.protection.active import Emergency
from hasys.manager.protection.emergency import ALLOWED_METHODS, EmergencyDeployment
from hasys.manager.protection.snapshot import MAX_AGE_SECONDS, StandbyDirectory, take_snapshot, verify_snapshot
from hasys.manager.protection.standby import EMERGENCY_DELAY_SECONDS, Standby
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.server import Manager, ManagerSettings
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused
from hasys.model.manager_protection import ManagerProtection
from tests.support.messages import english

pytestmark = pytest.mark.anyio

PROTECTION = ManagerProtection("shop", "manager", "192.0.2.50", 7443, {"n1": "192.0.2.11", "n2": "192.0.2.12"})
PASSWORD = "correct horse battery staple"


@pytest.fixture
def replica(database: Database, tmp_path: Path) -> Path:
    """Return the data directory of ``database``."""
    SecretCipher(tmp_path / "notifications.key")
    return tmp_path


@pytest.fixture
def standby(tmp_path_factory: pytest.TempPathFactory) -> StandbyDirectory:
    directory = StandbyDirectory(tmp_path_factory.mktemp("standby"))
    directory.emergency_flag.touch()
    return directory


async def start_emergency(replica: Path, standby: StandbyDirectory) -> tuple[Manager, EmergencyDeployment, Database]:
    take_snapshot(replica, standby)
    data = DataDirectory(standby.snapshot)
    database = Database(data.database_url)
    manager = Manager(ManagerSettings(data), database, SecretCipher(data.path / "notifications.key"), {})
    deployment = EmergencyDeployment(PROTECTION, "n2", standby, 0.0)
    await deployment.attach(manager, database)
    await manager.sessions.load()
    return manager, deployment, database


def test_snapshot_is_taken_again_if_a_checkpoint_falls_between_its_two_files(
    replica: Path, standby: StandbyDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy_file, pending = snapshot._copy_file, [True]
    with closing(sqlite3.connect(replica / "manager.db", isolation_level=None)) as writer:
        writer.execute("CREATE TABLE notes AS SELECT 'in the WAL' AS text")

        def copy_during_checkpoint(directory: int, name: str, *rest: Any) -> None:
            copy_file(directory, name, *rest)
            if name.startswith("manager.db") and pending and pending.pop():
                writer.execute("PRAGMA wal_checkpoint(TRUNCATE)")
                writer.execute("INSERT INTO notes VALUES ('later')")

        monkeypatch.setattr(snapshot, "_copy_file", copy_during_checkpoint)
        take_snapshot(replica, standby)

    assert verify_snapshot(standby, time.time()) is not None
    with closing(sqlite3.connect(standby.snapshot / "manager.db")) as reader:
        assert reader.execute("SELECT * FROM notes").fetchall() == [("in the WAL",), ("later",)]


def test_snapshot_follows_no_symbolic_link(
    replica: Path, standby: StandbyDirectory, tmp_path_factory: pytest.TempPathFactory
) -> None:
    outside = tmp_path_factory.mktemp("outside")
    (outside / "secret").write_text("root's")
    (replica / "file").symlink_to(outside / "secret")
    (replica / "directory").symlink_to(outside)
    standby.snapshot.symlink_to(outside)

    take_snapshot(replica, standby)

    assert not {"file", "directory", "secret"} & set(os.listdir(standby.snapshot))
    assert os.listdir(outside) == ["secret"]


def test_user_certificate_is_copied_through_a_link_and_follows_a_renewal(
    tmp_path: Path, standby: StandbyDirectory
) -> None:
    (tmp_path / "live.crt").symlink_to("archived.crt")
    (tmp_path / "key").write_text("key")
    for text in ("first", "renewed"):
        (tmp_path / "archived.crt").write_text(text)
        snapshot.copy_user_certificate((tmp_path / "live.crt", tmp_path / "key"), standby)
        assert [file.read_text() for file in standby.user_certificate] == [text, "key"]
    assert not standby.user_certificate[1].stat().st_mode & 0o077


def test_old_damaged_or_missing_replica_is_not_served(replica: Path, standby: StandbyDirectory) -> None:
    take_snapshot(replica, standby)
    assert verify_snapshot(standby, time.time()) is not None
    assert verify_snapshot(standby, time.time() + MAX_AGE_SECONDS + 60) is None
    os.truncate(standby.snapshot / "manager.db", 8192)
    assert verify_snapshot(standby, time.time()) is None
    take_snapshot(replica / "missing", standby)
    assert verify_snapshot(standby, time.time()) is None


def test_standby_requests_an_emergency_instance_only_after_a_long_outage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, now = StandbyDirectory(tmp_path), 0.0
    monkeypatch.setattr(peers, "fetch_certificate", lambda address, port: b"")
    standby = Standby(PROTECTION, directory, lambda: now)
    assert not standby.probe()
    now = EMERGENCY_DELAY_SECONDS
    directory.retired_flag.touch()
    assert not standby.probe()
    directory.retired_flag.unlink()
    assert standby.probe()
    assert directory.emergency_flag.exists()


async def test_emergency_instance_admits_users_refuses_changes_and_hands_back_its_log(
    database: Database, replica: Path, standby: StandbyDirectory
) -> None:
    accounts = AccountStore(database, time.time, time.monotonic)
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "kim", PASSWORD)
    manager, _, private_database = await start_emergency(replica, standby)

    with closing(private_database):
        login = manager.methods["hasys.manager.v1.Door/Login"].handler
        visitor = await login(pb.LoginRequest(name="kim", password=PASSWORD), Requester("192.0.2.9"))
        assert isinstance(visitor, pb.Visitor)
        assert (visitor.name, visitor.protection.emergency_node) == ("kim", "n2")
        allowed = {f"hasys.manager.v1.{service}/{name}" for service, names in ALLOWED_METHODS.items() for name in names}
        assert allowed <= manager.methods.keys()
        for path in manager.methods.keys() - allowed:
            with pytest.raises(Refused, match="emergency instance on n2"):
                await manager.methods[path].handler(manager.methods[path].request_type(), Requester(""))

    entries = f'[1.0, "cut sh{standby.audit_spool.read_text()}'
    request = pb.HandBackRequest(entries=entries, signature="0" * 64)
    with pytest.raises(Denied):
        await Emergency(database, replica).hand_back(request, Requester(""))
    request.signature = peers.sign_audit_entries(standby.snapshot, entries)
    for _ in range(2):
        await Emergency(database, replica).hand_back(request, Requester(""))
    assert [(row.person, row.address, row.what) for row in await accounts.audit_entries(0, 10)] == [
        ("kim", "192.0.2.9", english("audit.emergency_login", node="n2")),
        ("kim", "192.0.2.9", english("audit.login_password")),
    ]


@pytest.mark.parametrize(("peer", "decision"), [(None, SendDecision.SEND), ({"version": "1"}, SendDecision.DISCARD)])
async def test_only_the_first_emergency_instance_sends_alerts(
    replica: Path, standby: StandbyDirectory, monkeypatch: pytest.MonkeyPatch, peer: object, decision: SendDecision
) -> None:
    monkeypatch.setattr(peers, "fetch_certificate", lambda address, port: b"")
    monkeypatch.setattr(peers, "call", lambda address, port, method: peer)
    manager, deployment, database = await start_emergency(replica, standby)
    database.close()
    deployment.probe()
    alert = pb.Incident()
    alert.events.add(reason="MajorityLost")
    assert manager.dispatcher.decide(OutboxEntry("1", "on-call", 0.0, alert)) is decision
    assert manager.dispatcher.decide(OutboxEntry("2", "on-call", 0.0, pb.Incident())) is SendDecision.DISCARD


def test_self_signed_certificate_is_replaced_once_to_cover_the_new_addresses(tmp_path: Path) -> None:
    names = replace(PROTECTION, hostname="hasys.example.com", address="2001:db8::50").certificate_names
    certificate, _ = ensure_certificate(tmp_path)
    assert not is_valid_for(certificate, "2001:db8::50")
    replaced = ensure_certificate(tmp_path, names)[0].read_bytes()
    assert all(is_valid_for(certificate, name) for name in names)
    assert ensure_certificate(tmp_path, names)[0].read_bytes() == replaced
