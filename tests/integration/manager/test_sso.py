"""Tests for single sign-on: an authenticated user logs in with their groups, and every other attempt fails."""

import asyncio
import json
import re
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
from hasys.manager.auth.accounts import AccountStore, SecondFactorPolicy, User
from hasys.manager.auth.second_factors import SecondFactorStore
from hasys.manager.auth.sessions import SSO_MAX_AGE_SECONDS, NotAuthenticated, SessionStore
from hasys.manager.auth.sso import ExternalIdentity, SingleSignOn
from hasys.manager.auth.sso.oidc import LOGIN_TIMEOUT_SECONDS
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.database import Database
from hasys.manager.notifications.contacts import SecretCipher
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.login import Door
from hasys.manager.services.users import People
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import ConfigRefused, Refused, Unavailable
from tests.support import certs
from tests.support.messages import english, pattern
from tests.support.oidc import provider
from tests.support.ports import free_port

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.filterwarnings("ignore:.*deprecated"),  # raised by the provider and by ldap3
    pytest.mark.filterwarnings("ignore:'OpenIDCode.generate_user_info' does not accept"),  # raised by the provider
]
REDIRECT_URL = "https://manager:7443/signed-on"


class FakeClock:
    """The manager's clock, which a test can move."""

    def __init__(self) -> None:
        self.now = time.time()

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture(scope="module")
def issuer() -> Iterator[str]:
    """Run an OpenID Connect provider on loopback with the user ``kim``, and yield its URL."""
    with provider("kim", ["operators", "plant 1"]) as url:
        yield url


@pytest.fixture
def sso_file(tmp_path: Path, issuer: str) -> Path:
    path = tmp_path / "sign-on.yaml"
    path.write_text(
        f"openid: {{issuer: '{issuer}', client: hasys, secret: s3, title: Plant login, name: preferred_username}}"
    )
    return path


@pytest.fixture
def accounts(database: Database, clock: FakeClock) -> AccountStore:
    return AccountStore(database, clock, clock)


@pytest.fixture
def sessions(database: Database, clock: FakeClock) -> SessionStore:
    return SessionStore(database, clock, clock)


@pytest.fixture
def login_service(
    database: Database, accounts: AccountStore, sessions: SessionStore, sso_file: Path, clock: FakeClock
) -> Door:
    factors = SecondFactorStore(database, SecretCipher(sso_file.with_name("key")), clock, clock)
    return Door(accounts, sessions, factors, SingleSignOn(sso_file, clock))


def _write(path: Path, text: str) -> None:
    path.write_text(text)


async def log_in_at_provider(service: Door, *, confirm: bool = False) -> pb.SignedRequest:
    """Log in as ``kim`` at the provider and return the request that the browser sends after the redirect."""
    started = await service.sign_on(pb.SignOnRequest(back=REDIRECT_URL, confirm=confirm), Requester("here"))
    assert ("prompt=login" in started.url) == confirm
    response = requests.post(started.url, data={"sub": "1"}, allow_redirects=False, timeout=10)  # noqa: ASYNC210
    query = parse_qs(urlsplit(response.headers["Location"]).query)
    return pb.SignedRequest(state=query["state"][0], kept=started.state, code=query["code"][0], confirm=confirm)


async def test_oidc_user_logs_in_with_groups(login_service: Door, accounts: AccountStore) -> None:
    assert (await login_service.look(pb.LookRequest(), Requester("here"))).sign_on == "Plant login"
    assert (await login_service.signed(await log_in_at_provider(login_service), Requester("here"))).name == "kim"
    assert (await accounts.find("kim")).groups == ("operators", "plant 1")


async def test_oidc_logins_and_their_failures_are_audited(login_service: Door, accounts: AccountStore) -> None:
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "root", "horse battery")
    await login_service.signed(await log_in_at_provider(login_service), Requester("here"))
    await accounts.put(User("kim", locked=True))
    for callback in (await log_in_at_provider(login_service), pb.SignedRequest(error="no\nroot logged in")):
        with pytest.raises(Denied):
            await login_service.signed(callback, Requester("here"))
    refused, locked, admitted = await accounts.audit_entries(0, 10)
    assert (admitted.person, admitted.what) == ("kim", english("audit.login_sso"))
    assert (locked.person, locked.what) == ("kim", english("audit.login_failed", reason=english("account.locked")))
    assert (refused.person, len(refused.what.splitlines())) == ("?", 1)


async def test_oidc_session_is_recent_only_after_its_user_gave_credentials_to_the_provider(
    login_service: Door, accounts: AccountStore, sessions: SessionStore, clock: FakeClock,
    monkeypatch: pytest.MonkeyPatch,
) -> None:  # fmt: skip
    claims: dict[str, object] = {"auth_time": int(clock.now) - 3600}
    encode = joserfc.jwt.encode
    monkeypatch.setattr(joserfc.jwt, "encode", lambda header, sent, *args: encode(header, {**sent, **claims}, *args))
    await accounts.set_second_factor_policy(SecondFactorPolicy.ALL)
    visitor = await login_service.signed(await log_in_at_provider(login_service), Requester("here"))
    assert (visitor.oidc, visitor.must_set_up_second_factor) == (True, False)
    (session,) = sessions.list_for_user("kim")
    kim = Requester("here", user=await accounts.find("kim"), session=session)
    with pytest.raises(Denied, match=pattern("sso.confirmation_not_recent")):
        await login_service.signed(await log_in_at_provider(login_service, confirm=True), kim)
    claims.update(auth_time=int(clock.now), preferred_username="lee")
    with pytest.raises(Denied, match=pattern("sso.confirmed_other_user")):
        await login_service.signed(await log_in_at_provider(login_service, confirm=True), kim)
    assert not sessions.is_recently_authenticated(session)
    del claims["preferred_username"]
    await login_service.signed(await log_in_at_provider(login_service, confirm=True), kim)
    assert sessions.is_recently_authenticated(session)


async def test_oidc_callback_is_bound_to_browser_and_works_once(login_service: Door) -> None:
    callback = await log_in_at_provider(login_service)
    forged = pb.SignedRequest(state=callback.state, kept="another", code=callback.code)
    with pytest.raises(Denied, match=pattern("oidc.login_expired")):
        await login_service.signed(forged, Requester("there"))
    await login_service.signed(callback, Requester("here"))
    with pytest.raises(Denied, match=pattern("oidc.login_expired")):
        await login_service.signed(callback, Requester("here"))


async def test_oidc_login_expires(login_service: Door, clock: FakeClock) -> None:
    callback = await log_in_at_provider(login_service)
    clock.now += LOGIN_TIMEOUT_SECONDS + 1
    with pytest.raises(Denied, match=pattern("oidc.login_expired")):
        await login_service.signed(callback, Requester("here"))


@pytest.mark.parametrize(
    ("claim", "value", "expected_error"),
    [("aud", "another", "aud"), ("exp", 1000, "expired"), ("nonce", "old", "nonce")],
)
async def test_id_token_with_wrong_audience_expiry_or_nonce_is_refused(
    login_service: Door, monkeypatch: pytest.MonkeyPatch, claim: str, value: object, expected_error: str
) -> None:
    callback = await log_in_at_provider(login_service)
    encode = joserfc.jwt.encode
    monkeypatch.setattr(
        joserfc.jwt, "encode", lambda header, claims, *args: encode(header, {**claims, claim: value}, *args)
    )
    with pytest.raises(Denied, match=pattern("oidc.response_invalid", error=re.compile(f".*{expected_error}"))):
        await login_service.signed(callback, Requester("here"))


@pytest.mark.parametrize(
    ("claims", "warning"),
    [
        ({"groups": None, "_claim_names": {"groups": "src1"}}, english("oidc.too_many_groups", user="kim")),
        ({"groups": ["0760b6cf-170e-4a14-91b3-4b78e0739963"]}, english("oidc.group_ids", user="kim")),
    ],
    ids=["too many groups", "group IDs"],
)
async def test_administrators_are_warned_when_group_claim_is_unusable(
    login_service: Door, accounts: AccountStore, sessions: SessionStore, sso_file: Path, clock: FakeClock,
    monkeypatch: pytest.MonkeyPatch, claims: dict[str, object], warning: str,
) -> None:  # fmt: skip
    service, sign_on, requester = login_service, login_service._sign_on, Requester("here")
    callback = await log_in_at_provider(service)
    encode = joserfc.jwt.encode
    monkeypatch.setattr(joserfc.jwt, "encode", lambda header, sent, *args: encode(header, {**sent, **claims}, *args))
    assert (await service.signed(callback, requester)).name == "kim"
    users = People(accounts, sessions, ClusterRegistry(sso_file.parent, clock), sign_on)
    assert warning in (await users.list(pb.ListPeopleRequest(), requester)).trouble
    assert warning in (await users.log(pb.LogRequest(), requester)).deeds[1].what


async def test_provider_with_private_ca_is_reached_when_host_trusts_it(
    login_service: Door, sso_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The certificate has no key identifiers, which Python requires by default."""
    files = certs.issue(certs.make_ca(), tmp_path / "tls", "provider", ips=("127.0.0.1",))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)

    async def serve_discovery(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        body = json.dumps({"issuer": issuer, "authorization_endpoint": f"{issuer}/login"})
        writer.write(f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        writer.close()
        with suppress(ConnectionResetError):
            await writer.wait_closed()

    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", str(files.ca))
    async with await asyncio.start_server(serve_discovery, "127.0.0.1", 0, ssl=context) as server:
        issuer = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        _write(sso_file, f"openid: {{issuer: '{issuer}', client: hasys}}")
        assert (await login_service.sign_on(pb.SignOnRequest(back=REDIRECT_URL), Requester("here"))).url.startswith(
            f"{issuer}/login"
        )


async def test_password_login_works_when_provider_is_down(
    login_service: Door, accounts: AccountStore, sso_file: Path
) -> None:
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "lee", "horse battery")
    port = free_port()
    _write(sso_file, f"openid: {{issuer: 'http://127.0.0.1:{port}', client: hasys}}")
    with pytest.raises(Unavailable, match=pattern("oidc.provider_unreachable")):
        await login_service.sign_on(pb.SignOnRequest(back=REDIRECT_URL), Requester("here"))
    assert (
        await login_service.login(pb.LoginRequest(name="lee", password="horse battery"), Requester("here"))
    ).name == "lee"


async def test_sso_identity_cannot_take_over_local_account(accounts: AccountStore) -> None:
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "kim", "horse battery")
    with pytest.raises(Denied, match=pattern("login.local_account_exists", user="kim")):
        await accounts.admit_external_user(ExternalIdentity("kim", ("operators",)))
    assert (await accounts.find("kim")).groups == ()


async def test_oidc_account_is_reserved_for_its_first_subject(
    login_service: Door, accounts: AccountStore, issuer: str
) -> None:
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "root", "horse battery")
    await login_service.signed(await log_in_at_provider(login_service), Requester("here"))
    renamed = ExternalIdentity("kim", ("guests",), provider=f"{issuer} hasys", subject="2")
    with pytest.raises(Denied, match=pattern("login.other_subject", user="kim")):
        await accounts.admit_external_user(renamed)
    assert (await accounts.find("kim")).groups == ("operators", "plant 1")
    assert (await login_service.signed(await log_in_at_provider(login_service), Requester("here"))).name == "kim"
    await accounts.delete("kim")
    assert (await accounts.admit_external_user(renamed)).groups == ("guests",)
    # The subjects of another provider are unrelated.
    assert (await accounts.admit_external_user(ExternalIdentity("kim", provider="other", subject="3"))).name == "kim"


@pytest.mark.parametrize("owner", ["a later role", "an invitation", "LDAP"])
async def test_editable_claim_cannot_take_a_name_that_may_mean_someone_else(
    login_service: Door, accounts: AccountStore, sso_file: Path, issuer: str, owner: str
) -> None:
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "root", "horse battery")
    ldap = "ldap: {server: 'ldap://127.0.0.1', user: 'uid={name}', base: dc=example}" if owner == "LDAP" else ""
    if owner == "an invitation":
        await accounts.put(User("kim", administrator=True))
    _write(sso_file, f"openid: {{issuer: '{issuer}', client: hasys, secret: s3}}\n{ldap}")
    users = await accounts.list_users()
    with pytest.raises(Denied, match=pattern("login.name_not_trusted", user="kim")):
        await login_service.signed(await log_in_at_provider(login_service), Requester("here"))
    assert await accounts.list_users() == users
    _write(sso_file, f"openid: {{issuer: '{issuer}', client: hasys, secret: s3, name: preferred_username}}\n{ldap}")
    assert (await login_service.signed(await log_in_at_provider(login_service), Requester("here"))).name == "kim"


@pytest.mark.parametrize("is_reserved", [True, False])
async def test_oidc_user_keeps_an_earlier_account_without_a_trusted_claim(
    login_service: Door, accounts: AccountStore, sessions: SessionStore, sso_file: Path, issuer: str, is_reserved: bool
) -> None:
    if is_reserved:
        await login_service.signed(await log_in_at_provider(login_service), Requester("here"))
    else:  # Version 0.6 recorded no subject.
        await accounts.admit_external_user(ExternalIdentity("kim"))
        await sessions.create("kim", "here", "")
    _write(sso_file, f"openid: {{issuer: '{issuer}', client: hasys, secret: s3}}")
    assert (await login_service.signed(await log_in_at_provider(login_service), Requester("here"))).name == "kim"


async def test_sso_account_stays_locked_and_has_no_local_password(accounts: AccountStore) -> None:
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "boss", "horse battery")
    await accounts.admit_external_user(ExternalIdentity("kim"))
    with pytest.raises(Refused, match=pattern("account.password_external")):
        await accounts.change_password("kim", "", "horse battery", "here")
    await accounts.put(User("kim", locked=True))
    with pytest.raises(Denied, match=pattern("account.locked")):
        await accounts.admit_external_user(ExternalIdentity("kim"))


async def test_sso_session_expires_after_max_age(login_service: Door, database: Database, clock: FakeClock) -> None:
    requester = Requester("here")
    await login_service.signed(await log_in_at_provider(login_service), requester)
    sessions = SessionStore(database, clock, clock)
    await sessions.load()
    for _ in range(3):
        await sessions.authenticate(requester.cookie_secret or "")
        clock.now += SSO_MAX_AGE_SECONDS / 3
    with pytest.raises(NotAuthenticated):
        await sessions.authenticate(requester.cookie_secret or "")


@pytest.mark.parametrize(
    ("text", "expected_error"),
    [
        ("openid: {issuer: 'http://login.example.com', client: hasys}", pattern("sso.issuer_not_https")),
        ("openid: {issuer: 'https://login.example.com'}", pattern("sso.field_missing", section="openid", key="client")),
        (
            "ldap: {server: ldaps://ldap.example.com, user: uid=kim, base: dc=x}",
            pattern("sso.ldap_user_invalid", marker="{name}"),
        ),
        ("ldap: {serv: ldaps://ldap.example.com}", pattern("sso.field_unknown", section="ldap", key="serv")),
        ("openid: {", pattern("sso.file_unreadable")),
    ],
    ids=["plain HTTP issuer", "missing field", "no name marker", "unknown field", "invalid YAML"],
)
async def test_invalid_sso_file_gives_one_line_error_and_passwords_still_work(
    login_service: Door, accounts: AccountStore, sso_file: Path, text: str, expected_error: str
) -> None:
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "lee", "horse battery")
    _write(sso_file, text)
    with pytest.raises(ConfigRefused, match=expected_error) as refused:
        await login_service.sign_on(pb.SignOnRequest(back=REDIRECT_URL), Requester("here"))
    assert "\n" not in str(refused.value)
    with pytest.raises(Denied, match=pattern("login.bad_credentials")):  # as for any unknown user
        await login_service.login(pb.LoginRequest(name="park", password="horse battery"), Requester("here"))
    assert (
        await login_service.login(pb.LoginRequest(name="lee", password="horse battery"), Requester("here"))
    ).name == "lee"
