"""Tests for user accounts, one-time login links, login throttling and sessions."""

import sqlite3
import unicodedata
from contextlib import closing
from pathlib import Path

import pytest
import sqlalchemy as sa

from hasys.api.schema.errors import Denied
from hasys.manager.auth.accounts import AccountStore, User
from hasys.manager.auth.login_throttle import FREE_ATTEMPTS, MAX_DELAY_SECONDS, LoginThrottle
from hasys.manager.auth.sessions import IDLE_SECONDS, MAX_AGE_SECONDS, NotAuthenticated, SessionStore
from hasys.manager.database import Database
from hasys.manager.database.tables import METADATA, USERS
from hasys.model.errors import Conflict, Refused, Unavailable
from tests.proofs import proves
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio
PASSWORD = "horse battery"


class FakeClock:
    now = 1000.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock():
    return FakeClock()


@pytest.fixture
async def accounts(database, clock):
    store = AccountStore(database, clock, clock)
    await store.redeem_link(await store.create_bootstrap_link(), "kim", PASSWORD)
    return store


@proves("F1")
async def test_bootstrap_link_creates_one_administrator_and_works_once(database, clock):
    accounts = AccountStore(database, clock, clock)
    link = await accounts.create_bootstrap_link()
    with pytest.raises(Refused, match=pattern("account.password_too_short", limit=8)):
        await accounts.redeem_link(link, "kim", "short")
    first = await accounts.redeem_link(link, "kim", PASSWORD)
    assert first.administrator
    assert await accounts.create_bootstrap_link() == ""
    with pytest.raises(Denied, match=pattern("login.link_invalid")):
        await accounts.redeem_link(link, "lee", PASSWORD)


async def test_latest_of_two_bootstrap_links_creates_only_one_user(database, clock):
    accounts = AccountStore(database, clock, clock)
    await accounts.create_bootstrap_link()
    link = await accounts.create_bootstrap_link()
    await accounts.redeem_link(link, "kim", PASSWORD)
    assert [user.name for user in await accounts.list_users()] == ["kim"]


async def test_invitation_link_sets_password_only_for_invited_user(accounts):
    await accounts.put(User("lee"))
    user = await accounts.redeem_link(await accounts.invite("lee"), "kim", "other words here")
    assert (user.name, user.administrator) == ("lee", False)
    assert (await accounts.login("lee", "other words here", "here")).name == "lee"


async def test_invitation_link_expires_after_one_day(accounts, clock):
    link = await accounts.invite("kim")
    clock.now += 24 * 3600 + 1
    with pytest.raises(Denied, match=pattern("login.link_invalid")):
        await accounts.redeem_link(link, "", PASSWORD)


async def test_password_from_before_the_policy_still_logs_in_but_cannot_be_set_again(accounts, database):
    hashed = await accounts._hash_password("12345678")
    await database.transact(lambda connection: connection.execute(USERS.update().values(password=hashed)))
    assert await accounts.login("kim", "12345678", "here")
    with pytest.raises(Refused, match=pattern("account.password_digits")):
        await accounts.change_password("kim", "12345678", "12345678", "here")


async def test_unknown_user_gets_same_error_as_wrong_password(accounts):
    errors = []
    for name in ("kim", "nobody"):
        with pytest.raises(Denied) as refused:
            await accounts.login(name, "wrong words", "here")
        errors.append(str(refused.value))
    assert errors[0] == errors[1]


async def test_throttled_login_is_refused_even_with_correct_password(accounts, clock):
    for _ in range(FREE_ATTEMPTS):
        with pytest.raises(Denied, match=pattern("login.bad_credentials")):
            await accounts.login("kim", "wrong words", "there")
    with pytest.raises(Denied, match=pattern("login.throttled")):
        await accounts.login("kim", PASSWORD, "elsewhere")
    clock.now += MAX_DELAY_SECONDS
    assert await accounts.login("kim", PASSWORD, "elsewhere")


def test_login_delay_doubles_per_failure_up_to_maximum(clock):
    throttle, delays = LoginThrottle(clock), []
    for _ in range(FREE_ATTEMPTS + 12):
        throttle.record_failure(["x"])
        delays.append(throttle.remaining_delay(["x"]))
        clock.now += delays[-1]
    assert delays[: FREE_ATTEMPTS - 1] == [0.0] * (FREE_ATTEMPTS - 1)
    assert delays[FREE_ATTEMPTS - 1 : FREE_ATTEMPTS + 3] == [2.0, 4.0, 8.0, 16.0]
    assert delays[-1] == MAX_DELAY_SECONDS


async def test_last_usable_administrator_cannot_be_removed(accounts):
    await accounts.put(User("lee", administrator=True))  # has no password yet, so cannot log in
    for change in (accounts.delete("kim"), accounts.put(User("kim")), accounts.put(User("kim", True, locked=True))):
        with pytest.raises(Conflict, match=pattern("account.last_administrator")):
            await change
    assert [user.name for user in await accounts.list_users() if user.administrator] == ["kim", "lee"]


async def test_login_accepts_nfd_form_of_user_name(accounts):
    """macOS can submit Korean names in decomposed form."""
    await accounts.put(User("김철수"))
    await accounts.redeem_link(await accounts.invite("김철수"), "", PASSWORD)
    assert (await accounts.login(unicodedata.normalize("NFD", "김철수"), PASSWORD, "here")).name == "김철수"


async def test_session_survives_restart_and_ends_when_revoked_or_too_old(accounts, database, clock):
    sessions = SessionStore(database, clock, clock)
    secret, other = [await sessions.create("kim", "here", "browser") for _ in range(2)]
    reloaded = SessionStore(database, clock, clock)
    await reloaded.load()
    session = await reloaded.authenticate(secret)
    await reloaded.revoke("kim", lambda candidate: candidate.digest != session.digest)
    with pytest.raises(NotAuthenticated):
        await reloaded.authenticate(other)
    while clock.now - session.created < MAX_AGE_SECONDS - IDLE_SECONDS / 2:
        clock.now += IDLE_SECONDS / 2
        await reloaded.authenticate(secret)
    clock.now += IDLE_SECONDS / 2
    with pytest.raises(NotAuthenticated):
        await reloaded.authenticate(secret)


@pytest.mark.parametrize("jump", [400 * 86400.0, -400 * 86400.0])
async def test_wall_clock_jump_does_not_affect_session_expiry(accounts, database, clock, jump):
    monotonic = FakeClock()
    sessions = SessionStore(database, clock, monotonic)
    secret = await sessions.create("kim", "here", "browser")
    clock.now += jump
    assert (await sessions.authenticate(secret)).user_name == "kim"
    monotonic.now += IDLE_SECONDS
    with pytest.raises(NotAuthenticated):
        await sessions.authenticate(secret)


async def test_existing_session_works_while_database_is_locked(accounts, clock, tmp_path: Path):
    database = Database(f"sqlite:///{tmp_path / 'manager.db'}", busy_timeout=0)
    sessions = SessionStore(database, clock, clock)
    secret = await sessions.create("kim", "here", "browser")
    with closing(sqlite3.connect(tmp_path / "manager.db", isolation_level=None)) as other:
        other.execute("PRAGMA busy_timeout=0")
        other.execute("BEGIN IMMEDIATE")
        clock.now += 100
        assert (await sessions.authenticate(secret)).user_name == "kim"
        with pytest.raises(Unavailable, match="locked"):
            await sessions.create("kim", "here", "browser")
    database.close()


async def test_database_contains_no_plaintext_secrets(accounts, database, clock, tmp_path: Path):
    sessions = SessionStore(database, clock, clock)
    secrets = [await accounts.invite("kim"), await sessions.create("kim", "here", "browser"), PASSWORD]
    stored = b"".join(path.read_bytes() for path in tmp_path.iterdir())  # noqa: ASYNC240
    assert not [secret for secret in secrets if secret.encode() in stored]


async def test_migrations_match_table_definitions(database):
    def compare(connection: sa.Connection):
        from alembic.autogenerate import compare_metadata
        from alembic.migration import MigrationContext

        return compare_metadata(MigrationContext.configure(connection), METADATA)

    differences = await database.transact(compare)
    # The search index has its own tables.
    assert [diff for diff in differences if "event_words" not in str(diff)] == []
