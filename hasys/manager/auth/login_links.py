"""Create one-time login links from the command line. The manager does not have to be running."""

from __future__ import annotations

import asyncio
import time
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

    @property
    def url(self) -> str:
        return f"{self.base_url}/enter#{self.token}" if self.token else self.base_url


async def create_login_link(data_dir: DataDirectory, database_url: str, name: str) -> LoginLink:
    """Create a link for the named user, or for the first administrator if ``name`` is empty.

    Raises ``Refused`` or ``NotFound``.
    """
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
        accounts = AccountStore(database, time.time, time.monotonic)
        token = await accounts.invite(name) if name else await accounts.create_bootstrap_link()
    finally:
        database.close()
    return LoginLink(data_dir.url_file.read_text("utf-8").strip(), token)
