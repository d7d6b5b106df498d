"""Who somebody is, as the company's own login says: OpenID Connect or LDAP, by a file in the manager's folder."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.manager.signon.member import Member
from hasys.manager.signon.settings import Settings, read
from hasys.model.errors import ConfigRefused, NotFound

if TYPE_CHECKING:
    from hasys.manager.signon.openid import Provider

__all__ = ["Member", "SignOn"]


class SignOn:
    """The file counts as it is now: no restart. Without it, and with a wrong one, people have passwords here."""

    def __init__(self, path: Path, clock: Callable[[], float] = time.time) -> None:
        self._path = path
        self._clock = clock
        self._read: tuple[int, Settings] = (0, Settings())
        self._provider: Provider | None = None
        self.warnings: dict[str, str] = {}
        """What was wrong with the groups at each user's last sign-on, oldest first."""

    def settings(self) -> Settings:
        """Raises ``ConfigRefused`` with file, field and mend in one line."""
        try:
            changed = self._path.stat().st_mtime_ns
        except FileNotFoundError:
            changed = 0
        if changed != self._read[0]:
            found = read(self._path) if changed else Settings()
            self._read = (changed, found)
            self._provider = None
        return self._read[1]

    @property
    def trouble(self) -> str:
        """Why the file does not count; for administrators."""
        try:
            self.settings()
        except ConfigRefused as error:
            return str(error)
        return ""

    @property
    def title(self) -> str:
        """Of the button that leads to the company's login; empty: there is none."""
        found = None if self.trouble else self.settings().openid
        return (found.title or found.issuer.partition("://")[2].partition("/")[0]) if found else ""

    def provider(self) -> Provider:
        """Raises ``NotFound``, ``ConfigRefused``."""
        found = self.settings().openid
        if found is None:
            raise NotFound("this manager knows no other login: log in with a password")
        if self._provider is None:
            from hasys.manager.signon.openid import Provider  # managers without it do without its libraries

            self._provider = Provider(found, self._clock)
        return self._provider

    async def ask(self, name: str, password: str) -> Member | None:
        """Whom the directory knows by this password. Raises ``Unavailable``."""
        ldap = None if self.trouble else self.settings().ldap
        if ldap is None:
            return None
        from hasys.manager.signon.directory import Directory

        return await Directory(ldap).ask(name, password)
