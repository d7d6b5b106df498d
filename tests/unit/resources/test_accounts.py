"""Test user lookups while the user database responds, while it hangs, and after it has lost a user."""

from __future__ import annotations

import pwd
import threading

import anyio
import pytest

from hasys.resources.application import os_user_lookup
from hasys.resources.application.os_user_lookup import AccountCache
from hasys.resources.driver import PermanentError, TemporaryError
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    """Use real time, because the lookups run in threads."""
    return "asyncio"


async def test_user_is_found_with_groups_and_numeric_id_needs_no_entry() -> None:
    root = await AccountCache().find("root")
    assert (root.uid, root.home, root.groups[0]) == (0, pwd.getpwuid(0).pw_dir, 0)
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
    unblock, lookups = threading.Event(), []

    def failing_getpwnam(name: str) -> pwd.struct_passwd:
        lookups.append(name)
        if hangs:
            unblock.wait(10)
        raise KeyError(name)

    monkeypatch.setattr(os_user_lookup, "LOOKUP_TIMEOUT_SECONDS", 0.05)
    monkeypatch.setattr(pwd, "getpwnam", failing_getpwnam)
    for _ in range(3):
        assert await cache.find("nobody") == before
    assert len(lookups) == (1 if hangs else 3), "what hangs is not asked again"
    with pytest.raises(
        TemporaryError if hangs else PermanentError,
        match=pattern("application.user_lookup_timeout" if hangs else "application.user_not_found", user="daemon"),
    ):
        await cache.find("daemon")
    unblock.set()
    with anyio.fail_after(5):
        while cache._pending:
            await anyio.lowlevel.checkpoint()
