"""Test user lookups while the user database responds, while it hangs, and after it has lost a user."""

import os
import pwd

import pytest

from hasys.resources.application.os_user_lookup import AccountCache
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.util import name_service
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    """Use real time, because the lookups run in threads."""
    return "asyncio"


@pytest.fixture(autouse=True)
def wait_for_getent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(name_service, "TIMEOUT_SECONDS", 60)
    monkeypatch.setattr(name_service, "SHORT_TIMEOUT_SECONDS", 60)


async def test_user_is_found_with_groups_and_numeric_id_needs_no_entry() -> None:
    root = await AccountCache().find("root")
    assert (root.uid, root.home) == (0, pwd.getpwuid(0).pw_dir)
    daemon = await AccountCache().find("daemon")
    assert daemon.groups == tuple(os.getgrouplist("daemon", daemon.gid))
    assert (await AccountCache().find("0")).name == "root"
    assert (await AccountCache().find("3999999999")).groups == ()
    with pytest.raises(PermanentError, match=pattern("application.user_not_found", user="no-such-user")):
        await AccountCache().find("no-such-user")


@pytest.mark.parametrize("hangs", [True, False])
async def test_cached_user_is_still_found_when_user_database_is_unavailable(
    monkeypatch: pytest.MonkeyPatch, hangs: bool
) -> None:
    cache = AccountCache()
    before = await cache.find("nobody")

    def fail_lookup(name: str) -> pwd.struct_passwd:
        raise name_service.NoAnswer(name) if hangs else KeyError(name)

    monkeypatch.setattr(name_service, "find_user", fail_lookup)
    assert await cache.find("nobody") == before
    with pytest.raises(
        TemporaryError if hangs else PermanentError,
        match=pattern("name_service.no_answer", name="daemon")
        if hangs
        else pattern("application.user_not_found", user="daemon"),
    ):
        await cache.find("daemon")
