"""The company's own login: who it vouches for gets in with his groups; whatever does not prove that is refused."""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import joserfc.jwt
import pytest
import requests

from hasys.api.schema.errors import Denied
from hasys.manager.accounts import Accounts, Person
from hasys.manager.calls import Asker
from hasys.manager.clusters import Clusters
from hasys.manager.database import Database
from hasys.manager.home import Home
from hasys.manager.services.door import Door
from hasys.manager.services.people import People
from hasys.manager.sessions import ASKED, LoggedOut, Sessions
from hasys.manager.signon import Member, SignOn
from hasys.manager.signon.openid import PATIENCE
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import ConfigRefused, Refused, Unavailable
from tests.oidc import provider

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.filterwarnings("ignore:.*deprecated"),  # the provider's, and ldap3's
    pytest.mark.filterwarnings("ignore:'OpenIDCode.generate_user_info' does not accept"),  # the provider's
]
BACK = "https://manager:7443/signed-on"


class Clock:
    """Of the manager: it may go wrong."""

    def __init__(self) -> None:
        self.now = time.time()

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture(scope="module")
def issuer() -> Iterator[str]:
    """A provider on loopback that knows Kim."""
    with provider("kim", ["operators", "plant 1"]) as url:
        yield url


@pytest.fixture
def file(tmp_path: Path, issuer: str) -> Path:
    made = tmp_path / "sign-on.yaml"
    made.write_text(f"openid: {{issuer: '{issuer}', client: hasys, secret: s3, title: Plant login}}")
    return made


@pytest.fixture
def accounts(database: Database, clock: Clock) -> Accounts:
    return Accounts(database, clock, clock)


@pytest.fixture
def door(database: Database, accounts: Accounts, file: Path, clock: Clock) -> Door:
    return Door(accounts, Sessions(database, clock, clock), SignOn(file, clock))


def _write(file: Path, text: str) -> None:
    file.write_text(text)


async def came_back(door: Door) -> pb.SignedRequest:
    """As a browser does after Kim has logged in there."""
    begun = await door.sign_on(pb.SignOnRequest(back=BACK), Asker("here"))
    answer = requests.post(begun.url, data={"sub": "1"}, allow_redirects=False, timeout=10)  # noqa: ASYNC210
    words = parse_qs(urlsplit(answer.headers["Location"]).query)
    return pb.SignedRequest(state=words["state"][0], kept=begun.state, code=words["code"][0])


async def test_who_logs_in_there_gets_in_here_with_his_groups(door: Door, accounts: Accounts) -> None:
    assert (await door.look(pb.LookRequest(), Asker("here"))).sign_on == "Plant login"
    assert (await door.signed(await came_back(door), Asker("here"))).name == "kim"
    assert (await accounts.find("kim")).groups == ("operators", "plant 1")


async def test_a_login_that_another_browser_began_is_refused_and_each_counts_once(door: Door) -> None:
    back = await came_back(door)
    forged = pb.SignedRequest(state=back.state, kept="another", code=back.code)
    with pytest.raises(Denied, match="not begun in this browser"):
        await door.signed(forged, Asker("there"))
    await door.signed(back, Asker("here"))
    with pytest.raises(Denied, match="not begun in this browser"):
        await door.signed(back, Asker("here"))


async def test_a_login_that_took_too_long_is_refused(door: Door, clock: Clock) -> None:
    back = await came_back(door)
    clock.now += PATIENCE + 1
    with pytest.raises(Denied, match="too long ago"):
        await door.signed(back, Asker("here"))


@pytest.mark.parametrize(
    ("claim", "value", "said"), [("aud", "another", "aud"), ("exp", 1000, "expired"), ("nonce", "old", "nonce")]
)
async def test_a_token_for_another_program_or_an_old_one_proves_nothing(
    door: Door, monkeypatch: pytest.MonkeyPatch, claim: str, value: object, said: str
) -> None:
    back = await came_back(door)
    encode = joserfc.jwt.encode
    monkeypatch.setattr(joserfc.jwt, "encode", lambda head, told, *more: encode(head, {**told, claim: value}, *more))
    with pytest.raises(Denied, match=f"does not prove who you are.*{said}"):
        await door.signed(back, Asker("here"))


@pytest.mark.parametrize(
    ("claims", "warning"),
    [
        ({"groups": None, "_claim_names": {"groups": "src1"}}, "sent no groups for kim"),
        ({"groups": ["0760b6cf-170e-4a14-91b3-4b78e0739963"]}, "sent IDs instead of group names for kim"),
    ],
)
async def test_administrators_learn_why_the_groups_of_a_user_grant_no_rights(
    database: Database, accounts: Accounts, file: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch,
    claims: dict[str, object], warning: str,
) -> None:  # fmt: skip
    sessions, sign_on, asker = Sessions(database, clock, clock), SignOn(file, clock), Asker("here")
    door = Door(accounts, sessions, sign_on)
    back = await came_back(door)
    encode = joserfc.jwt.encode
    monkeypatch.setattr(joserfc.jwt, "encode", lambda head, sent, *more: encode(head, {**sent, **claims}, *more))
    assert (await door.signed(back, asker)).name == "kim"
    people = People(accounts, sessions, Clusters(file.parent, clock), sign_on)
    assert warning in (await people.list(pb.ListPeopleRequest(), asker)).trouble
    assert warning in (await people.log(pb.LogRequest(), asker)).deeds[0].what


async def test_a_provider_with_a_private_ca_is_reached_if_the_machine_trusts_it(
    door: Door, file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    certificate, key = Home(tmp_path).certificate()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)

    async def describe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        body = json.dumps({"issuer": issuer, "authorization_endpoint": f"{issuer}/login"})
        writer.write(f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        writer.close()
        with suppress(ConnectionResetError):
            await writer.wait_closed()

    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    async with await asyncio.start_server(describe, "127.0.0.1", 0, ssl=context) as server:
        issuer = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        _write(file, f"openid: {{issuer: '{issuer}', client: hasys}}")
        assert (await door.sign_on(pb.SignOnRequest(back=BACK), Asker("here"))).url.startswith(f"{issuer}/login")


async def test_accounts_with_a_password_work_when_the_provider_is_gone(
    door: Door, accounts: Accounts, file: Path
) -> None:
    await accounts.enter(await accounts.first_link(), "lee", "horse battery")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]  # nobody else's, and closed again
    _write(file, f"openid: {{issuer: 'http://127.0.0.1:{port}', client: hasys}}")
    with pytest.raises(Unavailable, match=r"gives no answer .* log in with a password"):
        await door.sign_on(pb.SignOnRequest(back=BACK), Asker("here"))
    assert (await door.login(pb.LoginRequest(name="lee", password="horse battery"), Asker("here"))).name == "lee"


async def test_nobody_gets_the_account_of_somebody_who_has_a_password_here(accounts: Accounts) -> None:
    await accounts.enter(await accounts.first_link(), "kim", "horse battery")
    with pytest.raises(Denied, match="kim has a password here"):
        await accounts.admit(Member("kim", ("operators",)))
    assert (await accounts.find("kim")).groups == ()


async def test_an_account_that_is_locked_stays_so_and_no_password_is_changed_here(accounts: Accounts) -> None:
    await accounts.enter(await accounts.first_link(), "boss", "horse battery")
    await accounts.admit(Member("kim"))
    with pytest.raises(Refused, match="is not kept here"):
        await accounts.change_password("kim", "", "horse battery", "here")
    await accounts.put(Person("kim", locked=True))
    with pytest.raises(Denied, match="locked"):
        await accounts.admit(Member("kim"))


async def test_the_directory_is_asked_again_after_half_a_day(door: Door, database: Database, clock: Clock) -> None:
    asker = Asker("here")
    await door.signed(await came_back(door), asker)
    sessions = Sessions(database, clock, clock)
    await sessions.load()
    for _ in range(3):
        await sessions.use(asker.secret or "")
        clock.now += ASKED / 3
    with pytest.raises(LoggedOut):
        await sessions.use(asker.secret or "")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("openid: {issuer: 'http://login.example.com', client: hasys}", "openid.issuer.*https://"),
        ("openid: {issuer: 'https://login.example.com'}", "openid.client: missing"),
        ("ldap: {server: ldaps://ldap.example.com, user: uid=kim, base: dc=x}", "ldap.user.*{name}"),
        ("ldap: {serv: ldaps://ldap.example.com}", "ldap.serv: unknown field"),
        ("openid: {", "cannot be read"),
    ],
)
async def test_a_wrong_file_is_refused_in_one_line_and_passwords_work_on(
    door: Door, accounts: Accounts, file: Path, text: str, said: str
) -> None:
    await accounts.enter(await accounts.first_link(), "lee", "horse battery")
    _write(file, text)
    with pytest.raises(ConfigRefused, match=said) as refused:
        await door.sign_on(pb.SignOnRequest(back=BACK), Asker("here"))
    assert "\n" not in str(refused.value)
    with pytest.raises(Denied, match="is wrong"):  # as for everybody who is not known
        await door.login(pb.LoginRequest(name="park", password="horse battery"), Asker("here"))
    assert (await door.login(pb.LoginRequest(name="lee", password="horse battery"), Asker("here"))).name == "lee"
