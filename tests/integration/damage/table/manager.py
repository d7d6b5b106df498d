"""The files of the web manager and of a fallback notifier."""

from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from unittest.mock import MagicMock, patch

import anyio
import sqlalchemy as sa
from cryptography.fernet import Fernet

from hasys.config.state import records
from hasys.manager import damage
from hasys.manager.certificate import check_certificate, ensure_certificate
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database.tables import USERS
from hasys.manager.notifier import process
from hasys.manager.notifier.protocol import Invitation
from hasys.manager.notifier.registry import NotifierEntry, NotifierRegistry
from hasys.manager.protection import settings
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.manager_protection import ManagerProtection
from hasys.util import dataclass_json
from tests.support.damage import Outcome, Specimen, StoredFile, is_refused, outcomes, record_files

_INVITATION = Invitation("n1", "shop", "digest", "https://192.0.2.9:7443", Fernet.generate_key().decode(), 7444)


async def start_manager(root: Path, work: Callable[[sa.Connection], object]) -> tuple[object, str]:
    """Open the files as a manager does. Return the result of a transaction, and the manager's warning."""
    database, _ = await damage.open_state(DataDirectory(root))
    with closing(database):
        return await database.transact(work), database.warning


def add_user(root: Path, name: str) -> None:
    anyio.run(start_manager, root, lambda connection: connection.execute(sa.insert(USERS).values(name=name)))


def list_users(root: Path) -> tuple[object, str]:
    return anyio.run(start_manager, root, lambda connection: set(connection.scalars(sa.select(USERS.c.name))))


def _prepare_state(name: str, root: Path) -> Specimen:
    add_user(root, "kim")
    older = (root / name).read_bytes() if name == "manager.db" else Fernet.generate_key()
    add_user(root, "lee")

    def read() -> Outcome:
        results: list[tuple[object, str]] = []
        if is_refused(lambda: results.append(list_users(root)), root / name):
            return Outcome.REFUSED
        users, warning = results[0]
        if warning:
            assert str(root / name) in warning
            return Outcome.DROPPED
        assert users == {"kim", "lee"}
        return Outcome.UNAFFECTED

    return Specimen(root / name, older, read)


def _prepare_page_key(root: Path) -> Specimen:
    certificate, key = ensure_certificate(root)
    content = certificate.read_bytes()

    def read() -> Outcome:
        check_certificate(*ensure_certificate(root))
        return Outcome.UNAFFECTED if certificate.read_bytes() == content else Outcome.REDONE

    return Specimen(key, None, read)


def _load_protection(root: Path) -> object:
    with patch.object(settings, "SETTINGS_FILE", str(root / "etc/protection.json")):
        return settings.load_protection()


def _write_protection(root: Path, port: int) -> None:
    protection = ManagerProtection("shop", "manager", "192.0.2.9", port)
    records.write(root / "etc/protection.json", dataclass_json.encode(protection))


def _prepare_token(root: Path) -> Specimen:
    (path := root / "notifier.token").write_text(_INVITATION.token())

    def read() -> Outcome:
        if not path.exists():
            assert is_refused(lambda: process.read_invitation(root), Path("notifier"))
        elif not is_refused(lambda: process.read_invitation(root), path):
            return Outcome.UNAFFECTED if process.read_invitation(root) == _INVITATION else Outcome.REJECTED
        return Outcome.REFUSED

    return Specimen(path, None, read)


def _prepare_notifier_cache(name: str, root: Path) -> Specimen:
    start = partial(process.FallbackNotifier, root, _INVITATION, MagicMock(), MagicMock())
    notifier = start()
    notifier.peers = pb.NotifierSettings(peers={"n2": 7444}, peer_key="key")
    notifier.coordinator.restore_checkpoint('{"open": [1], "delivered": [[2, 3]]}')
    anyio.run(notifier.save_peers_and_checkpoint)

    def read() -> Outcome:
        """The notifier starts in any case. The manager sends the peers again, and an alert may be repeated."""
        states = [(item.peers, item.coordinator.serialize_checkpoint()) for item in (notifier, start())]
        return Outcome.UNAFFECTED if states[0] == states[1] else Outcome.REDONE

    return Specimen(root / name, None, read)


_REDONE_IF_USED = Outcome.REDONE | Outcome.UNAFFECTED
FILES = [
    StoredFile(
        "manager/manager.db",
        ("manager/database/seal.py:_record",),
        partial(_prepare_state, "manager.db"),
        outcomes(Outcome.REFUSED, flip=Outcome.REFUSED | Outcome.UNAFFECTED, cut=Outcome.REFUSED | Outcome.UNAFFECTED),
    ),
    StoredFile(
        "manager/notifications.key",
        ("manager/notifications/contacts.py:__init__",),
        partial(_prepare_state, "notifications.key"),
        outcomes(Outcome.DROPPED, flip=Outcome.REFUSED | Outcome.DROPPED, cut=Outcome.REFUSED),
    ),
    StoredFile(
        "manager/page.key",
        ("manager/certificate.py:ensure_certificate",),
        _prepare_page_key,
        outcomes(Outcome.REDONE, flip=_REDONE_IF_USED, cut=_REDONE_IF_USED),
    ),
    *record_files(
        "notifiers/shop.n1.json",
        ("manager/notifier/registry.py:_write_entry",),
        lambda root, n: NotifierRegistry(DataDirectory(root))._write_entry(NotifierEntry("n1", "shop", "k", 1, n == 2)),
        lambda root: NotifierRegistry(DataDirectory(root)).entries(),
        Outcome.DROPPED,
    ),
    *record_files(
        "etc/protection.json",
        ("manager/steps/manager_steps.py:install",),
        _write_protection,
        _load_protection,
        Outcome.REFUSED,
    ),
    StoredFile(
        "notifier/notifier.token",
        ("manager/notifier/process.py:create_state", "manager/notifier/process.py:join"),
        _prepare_token,
        outcomes(Outcome.REFUSED, flip=Outcome.REFUSED | Outcome.REJECTED | Outcome.UNAFFECTED),
    ),
    *(
        StoredFile(
            f"notifier/{name}",
            ("manager/notifier/process.py:save_peers_and_checkpoint",),
            partial(_prepare_notifier_cache, name),
            outcomes(Outcome.REDONE, flip=_REDONE_IF_USED),
        )
        for name in ("peers", "sent.json")
    ),
]
