"""Tests of the service through which ``hasys manager alerts`` changes a running manager."""

import base64
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography.fernet import Fernet

from hasys.manager.notifier.protocol import derive_setup_key
from hasys.manager.server import Manager
from hasys.manager.v1 import manager_pb2 as pb
from tests.support.manager.http_api import PACKAGE, Browser, app, manager

__all__ = ["app", "manager"]
pytestmark = pytest.mark.anyio


@pytest.fixture
def key(manager: Manager, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(manager.clusters, "find", lambda cluster: SimpleNamespace(id=cluster))
    (tmp_path / "home/notifications.key").write_bytes(Fernet.generate_key())
    return derive_setup_key(tmp_path / "home")


async def _add_contact(app: Any, key: str, name: str, server: str = "", age: int = 0) -> int:
    address = f"{name}@example.com"
    mail = pb.Mail(server=server, security="none", sender=address, recipients=[address], shared=not server)
    request = pb.AlertSetupRequest(cluster="shop", contact=pb.Contact(name=name, language="en", mail=mail))
    content = Fernet(key).encrypt_at_time(request.SerializeToString(), int(time.time()) - age)
    return (await Browser(app).call(f"{PACKAGE}.Setup/Alerts", content=base64.b64encode(content).decode()))[0]


async def test_request_needs_the_key_and_must_be_recent(manager: Manager, app: Any, key: str) -> None:
    assert await _add_contact(app, Fernet.generate_key().decode(), "kim", "a.example") == 403
    assert await _add_contact(app, key, "kim", "a.example", age=120) == 403
    assert not manager.dispatcher.store.contacts


async def test_repetition_updates_the_contact_and_never_redirects_others(manager: Manager, app: Any, key: str) -> None:
    for name, server in (("kim", "a.example"), ("kim", "b.example"), ("lee", ""), ("kim", "c.example")):
        assert await _add_contact(app, key, name, server) == 200
    contacts = manager.dispatcher.store.alerted_contacts("shop")
    assert [(item.name, item.mail.server) for item in contacts] == [("kim", "c.example"), ("lee", "b.example")]
    assert len(manager.dispatcher.store.rules) == 2


async def _inherit(app: Any, key: str, *contacts: pb.Contact) -> int:
    rule = pb.Rule(id="rule", contacts=["1", "2", "disabled"], clusters=["former-id"], grade="Warning")
    settings = pb.NotifierSettings(contacts=contacts, rules=[rule])
    request = pb.AlertSetupRequest(cluster="shop", url="https://new.example", inherited=settings)
    content = base64.b64encode(Fernet(key).encrypt(request.SerializeToString())).decode()
    return (await Browser(app).call(f"{PACKAGE}.Setup/Alerts", content=content))[0]


async def test_contacts_of_a_lost_manager_are_inherited_once_and_only_together(
    manager: Manager, app: Any, key: str
) -> None:
    mail = pb.Mail(
        server="a.example", security="tls", user="kim", password={"value": "secret"}, sender="kim@example.com",
        recipients=["kim@example.com"], shared=True,
    )  # fmt: skip
    kim = pb.Contact(id="1", name="kim", language="ko", mail=mail, page="https://old.example")
    hook = pb.Contact(id="2", name="hook", language="en", webhook={"url": {"value": "https://hook.example/key"}})
    store = manager.dispatcher.store
    assert await _inherit(app, key, kim, pb.Contact(id="2", name="invalid")) != 200
    assert not store.contacts
    assert [await _inherit(app, key, kim, hook) for _ in range(2)] == [200, 200]
    first, second = store.alerted_contacts("shop")
    assert (first.mail, first.page) == (mail, "https://new.example")
    assert second.webhook.url.value == "https://hook.example/key"
    assert [list(rule.contacts) for rule in store.rules.values()] == [["1", "2"]]
    assert await _add_contact(app, key, "lee") == 200, "the shared mail server is inherited too"
