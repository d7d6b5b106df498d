"""Look up the user account that a program runs as.

The user database may be a remote service (LDAP, sssd) that is temporarily unavailable. Accounts are therefore cached
together with their groups, so that an outage neither stops a local service nor prevents its restart.
"""

import os
from dataclasses import replace

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.util import name_service
from hasys.util.async_commands import run_abandonable


@value_class
class Account:
    """A user account on this machine."""

    uid: int
    gid: int
    name: str
    home: str
    groups: tuple[int, ...] = ()
    """All groups of the user. Empty for the agent's own user, and for an ID without an entry in the user database."""
    switch: tuple[str, ...] = ()
    """The command prefix that switches to the user before a program runs."""


class AccountCache:
    """A cache of user accounts."""

    def __init__(self) -> None:
        self._accounts: dict[str, Account] = {}

    async def find(self, user: str) -> Account:
        """Return the account of ``user``, falling back to the cache if the user database does not provide it.

        If the account is not cached, raise :class:`PermanentError` for an unknown user and :class:`TemporaryError` for
        a timeout.
        """
        try:
            account = await run_abandonable(_query_account, user)
        except name_service.NoAnswer as error:
            if user not in self._accounts:
                raise TemporaryError(str(error)) from None
        except KeyError:  # A source that is down may also deny that the user exists.
            if user not in self._accounts:
                raise PermanentError(
                    msg("application.user_not_found", t"user {user} does not exist on this node")
                ) from None
        else:
            self._accounts[user] = account
        return self._accounts[user]


def _query_account(user: str) -> Account:
    """Return the account for a user name or numeric ID. This call may block, and raise ``KeyError`` or ``NoAnswer``."""
    try:
        entry = name_service.find_user(int(user) if user.isdecimal() else user)
    except KeyError:
        if not user.isdecimal():
            raise
        account = Account(int(user), int(user), user, "/")
    else:
        account = Account(entry.pw_uid, entry.pw_gid, entry.pw_name, entry.pw_dir)
        if account.uid != os.geteuid():
            account = replace(account, groups=name_service.list_groups(entry))
    if account.uid == os.geteuid():
        return account
    options = name_service.setpriv_arguments(account.uid, account.gid, account.groups)
    return replace(account, switch=("setpriv", *options, "--"))
