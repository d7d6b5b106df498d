"""Test the queries of the manager's accounts against an external PostgreSQL."""

from pathlib import Path

import pytest

from hasys.manager.auth import totp
from hasys.manager.auth.accounts import AccountStore, SecondFactorPolicy
from hasys.manager.auth.second_factors import SecondFactorStore
from hasys.manager.auth.sessions import SessionStore
from hasys.manager.database import Database
from hasys.manager.notifications.contacts import SecretCipher
from tests.support.databases.manager_database import server
from tests.support.databases.postgresql import BIN_DIR

__all__ = ["server"]

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.deep,
    pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases"),
]


async def test_second_factor_and_sessions_are_stored(server: Database, tmp_path: Path) -> None:
    accounts = AccountStore(server, float, float)
    factors = SecondFactorStore(server, SecretCipher(tmp_path / "key"), float, float)
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "kim", "horse battery")
    await accounts.set_second_factor_policy(SecondFactorPolicy.ADMINISTRATORS)
    codes = await factors.finish_setup("kim", "s", totp.generate_code(factors.begin_setup("kim", "s"), 0))
    assert await factors.verify("kim", codes[0])
    (kim,) = await accounts.list_users()
    assert (kim.has_second_factor, kim.requires_second_factor) == (True, True)
    secret = await SessionStore(server, float, float).create("kim", "here", "", oidc=True)
    restarted = SessionStore(server, float, float)
    await restarted.load()
    assert (await restarted.authenticate(secret)).oidc
