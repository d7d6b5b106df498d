"""Create login links and reset second factors from the command line. The manager does not have to be running."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from hasys.manager.auth.accounts import AccountStore
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused


@dataclass(frozen=True, slots=True)
class LoginLink:
    """The URL of the web interface and a one-time token.

    The token is empty if a link for the first administrator was requested but an account already exists.
    """

    base_url: str
    token: str
    needs_code: bool = False
    """The user has a second factor, which the link does not replace."""

    @property
    def url(self) -> str:
        return f"{self.base_url}/enter#{self.token}" if self.token else self.base_url


async def create_login_link(data_dir: DataDirectory, database_url: str, name: str) -> LoginLink:
    """Create a link for the named user, or for the first administrator if ``name`` is empty.

    Raises ``Refused`` or ``NotFound``.
    """
    async with _open_accounts(data_dir, database_url) as accounts:
        token = await accounts.invite(name) if name else await accounts.create_bootstrap_link()
        if name:
            action = msg("audit.link_created", "created a one-time link for {user}", user=name)
            await accounts.audit("hasys manager", action, "")
        needs_code = bool(name) and (await accounts.find(name)).has_second_factor
    return LoginLink(data_dir.url_file.read_text("utf-8").strip(), token, needs_code)


async def reset_second_factor(data_dir: DataDirectory, database_url: str, name: str) -> bool:
    """Remove a user's second factor, and return whether there was one. Raises ``Refused`` or ``NotFound``."""
    async with _open_accounts(data_dir, database_url) as accounts:
        removed = await accounts.remove_second_factor(name)
        if removed:
            action = msg("audit.second_factor_reset", "reset the two-factor authentication of {user}", user=name)
            await accounts.audit("hasys manager", action, "")
    return removed


@asynccontextmanager
async def _open_accounts(data_dir: DataDirectory, database_url: str) -> AsyncIterator[AccountStore]:
    if not data_dir.url_file.exists():
        raise Refused(
            msg(
                "manager_data.never_used",
                "{path}: no web manager has used this directory yet; run 'hasys manager run' or 'hasys manager "
                "install'",
                path=data_dir.path,
            )
        )
    database = await asyncio.to_thread(Database, database_url or data_dir.database_url)
    try:
        yield AccountStore(database, time.time, time.monotonic)
    finally:
        database.close()
