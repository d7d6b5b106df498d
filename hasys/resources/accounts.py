"""Who a program runs as. The user database may be a server elsewhere (LDAP, sssd) that is away for a while.

So what it said of a user once is kept, groups included: an outage of it neither stops a service that runs here nor
keeps it from being started again.
"""

from __future__ import annotations

import os
import pwd
from dataclasses import dataclass

import anyio
from anyio import to_thread

from hasys.resources.port import PermanentError, TemporaryError

LOOKUP_TIMEOUT_SECONDS = 5.0
"""Seconds that the user database gets."""


@dataclass(frozen=True, slots=True)
class Account:
    """One user of this machine."""

    uid: int
    gid: int
    name: str
    home: str
    groups: tuple[int, ...] = ()
    """All that it is in; empty: it is a mere number."""


class AccountCache:
    """What is known of users. One question about each is under way at most: what hangs cannot be called back."""

    def __init__(self) -> None:
        self._accounts: dict[str, Account] = {}
        self._pending: set[str] = set()

    async def find(self, user: str) -> Account:
        """Raises :class:`PermanentError` or :class:`TemporaryError` when nothing was ever known of it."""
        account = self._accounts.get(user)
        if user not in self._pending:
            try:
                with anyio.fail_after(LOOKUP_TIMEOUT_SECONDS):
                    account = await to_thread.run_sync(self._refresh, user, abandon_on_cancel=True) or account
            except TimeoutError:
                pass
            else:
                if account is None:
                    raise PermanentError(f"user {user} does not exist on this node")
        if account is None:
            raise TemporaryError(
                f"the user database does not answer within {LOOKUP_TIMEOUT_SECONDS:g} s: who is {user}?"
            )
        return account

    def _refresh(self, user: str) -> Account | None:
        self._pending.add(user)
        try:
            account = _query_account(user)
        finally:
            self._pending.discard(user)
        if account is not None:
            self._accounts[user] = account
        return account


def _query_account(user: str) -> Account | None:
    try:
        entry = pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except KeyError:
        return Account(int(user), int(user), user, "/") if user.isdecimal() else None
    groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
    return Account(entry.pw_uid, entry.pw_gid, entry.pw_name, entry.pw_dir, tuple(groups))
