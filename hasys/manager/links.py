"""A way in from the command line, beside a manager that runs or not."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from hasys.manager.accounts import AccountStore
from hasys.manager.database import Database
from hasys.manager.home import DataDirectory
from hasys.model.errors import Refused


@dataclass(frozen=True, slots=True)
class LoginLink:
    """Where the page is, and the secret that opens it once; none when there is an administrator already."""

    base_url: str
    token: str

    @property
    def url(self) -> str:
        return f"{self.base_url}/enter#{self.token}" if self.token else self.base_url


async def create_login_link(data_dir: DataDirectory, database_url: str, name: str) -> LoginLink:
    """For this person; without a name for the first administrator. Raises ``Refused``, ``NotFound``."""
    if not data_dir.url_file.exists():
        raise Refused(f"{data_dir.path}: no manager has run here yet: 'hasys manager run' or 'hasys manager install'")
    database = await asyncio.to_thread(Database, database_url or data_dir.database_url)
    try:
        accounts = AccountStore(database, time.time, time.monotonic)
        token = await accounts.invite(name) if name else await accounts.create_bootstrap_link()
    finally:
        database.close()
    return LoginLink(data_dir.url_file.read_text("utf-8").strip(), token)
