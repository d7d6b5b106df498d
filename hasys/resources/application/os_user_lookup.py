"""Look up the user account that a program runs as.

The user database may be a remote service (LDAP, sssd) that is temporarily unavailable. Accounts are therefore cached
together with their groups, so that an outage neither stops a local service nor prevents its restart.
"""

from __future__ import annotations

import os
import pwd

import anyio
from anyio import to_thread

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.resources.driver import PermanentError, TemporaryError

LOOKUP_TIMEOUT_SECONDS = 5.0
"""The timeout for one query to the user database."""


@value_class
class Account:
    """A user account on this machine."""

    uid: int
    gid: int
    name: str
    home: str
    groups: tuple[int, ...] = ()
    """All groups of the user. Empty if the user is a numeric ID without an entry in the user database."""


class AccountCache:
    """A cache of user accounts.

    At most one lookup per user is in progress at a time, because a hung lookup cannot be cancelled.
    """

    def __init__(self) -> None:
        self._accounts: dict[str, Account] = {}
        self._pending: set[str] = set()

    async def find(self, user: str) -> Account:
        """Return the account of ``user``, falling back to the cache if the user database does not provide it.

        If the account is not cached, raise :class:`PermanentError` for an unknown user and :class:`TemporaryError` for
        a timeout.
        """
        account = self._accounts.get(user)
        if user not in self._pending:
            try:
                with anyio.fail_after(LOOKUP_TIMEOUT_SECONDS):
                    account = await to_thread.run_sync(self._refresh, user, abandon_on_cancel=True) or account
            except TimeoutError:
                pass
            else:
                if account is None:
                    raise PermanentError(
                        msg("application.user_not_found", "user {user} does not exist on this node", user=user)
                    )
        if account is None:
            raise TemporaryError(
                msg(
                    "application.user_lookup_timeout",
                    "lookup of user {user} in the user database timed out after {seconds:g} s",
                    user=user,
                    seconds=LOOKUP_TIMEOUT_SECONDS,
                )
            )
        return account

    def _refresh(self, user: str) -> Account | None:
        """Query the user database and cache the result. This call may block."""
        self._pending.add(user)
        try:
            account = _query_account(user)
        finally:
            self._pending.discard(user)
        if account is not None:
            self._accounts[user] = account
        return account


def _query_account(user: str) -> Account | None:
    """Return the account for a user name or numeric ID, or None if the name is unknown. This call may block."""
    try:
        entry = pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except KeyError:
        return Account(int(user), int(user), user, "/") if user.isdecimal() else None
    groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
    return Account(entry.pw_uid, entry.pw_gid, entry.pw_name, entry.pw_dir, tuple(groups))
