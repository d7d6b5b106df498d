"""Who somebody is, as the company's own login says: OpenID Connect or LDAP, by a file in the manager's folder."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.manager.signon.member import ExternalIdentity
from hasys.manager.signon.settings import SignOnSettings, load_settings
from hasys.model.errors import ConfigRefused, NotFound

if TYPE_CHECKING:
    from hasys.manager.signon.openid import OidcProvider

__all__ = ["ExternalIdentity", "SingleSignOn"]


class SingleSignOn:
    """The file counts as it is now: no restart. Without it, and with a wrong one, people have passwords here."""

    def __init__(self, path: Path, clock: Callable[[], float] = time.time) -> None:
        self._path = path
        self._clock = clock
        self._cached: tuple[int, SignOnSettings] = (0, SignOnSettings())
        self._provider: OidcProvider | None = None
        self.warnings: dict[str, str] = {}
        """What was wrong with the groups at each user's last sign-on, oldest first."""

    def settings(self) -> SignOnSettings:
        """Raises ``ConfigRefused`` with file, field and mend in one line."""
        try:
            mtime = self._path.stat().st_mtime_ns
        except FileNotFoundError:
            mtime = 0
        if mtime != self._cached[0]:
            settings = load_settings(self._path) if mtime else SignOnSettings()
            self._cached = (mtime, settings)
            self._provider = None
        return self._cached[1]

    @property
    def error(self) -> str:
        """Why the file does not count; for administrators."""
        try:
            self.settings()
        except ConfigRefused as error:
            return str(error)
        return ""

    @property
    def title(self) -> str:
        """Of the button that leads to the company's login; empty: there is none."""
        openid = None if self.error else self.settings().openid
        return (openid.title or openid.issuer.partition("://")[2].partition("/")[0]) if openid else ""

    def provider(self) -> OidcProvider:
        """Raises ``NotFound``, ``ConfigRefused``."""
        openid = self.settings().openid
        if openid is None:
            raise NotFound("this manager knows no other login: log in with a password")
        if self._provider is None:
            from hasys.manager.signon.openid import OidcProvider  # managers without it do without its libraries

            self._provider = OidcProvider(openid, self._clock)
        return self._provider

    async def authenticate(self, name: str, password: str) -> ExternalIdentity | None:
        """Whom the directory knows by this password. Raises ``Unavailable``."""
        ldap = None if self.error else self.settings().ldap
        if ldap is None:
            return None
        from hasys.manager.signon.directory import LdapAuthenticator

        return await LdapAuthenticator(ldap).authenticate(name, password)
