"""Single sign-on through OpenID Connect or LDAP, configured by a file in the manager's data directory."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.manager.auth.sso.identity import ExternalIdentity
from hasys.manager.auth.sso.settings import SignOnSettings, load_settings
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, NotFound

if TYPE_CHECKING:
    from hasys.manager.auth.sso.oidc import OidcProvider

__all__ = ["ExternalIdentity", "SingleSignOn"]


class SingleSignOn:
    """Provides the external login methods of sign-on.yaml.

    Changes to the file take effect without a restart. If the file is missing or invalid, only local passwords work.
    """

    def __init__(self, path: Path, clock: Callable[[], float] = time.time) -> None:
        self._path = path
        self._clock = clock
        self._cached: tuple[int, SignOnSettings] = (0, SignOnSettings())
        self._provider: OidcProvider | None = None
        self.warnings: dict[str, str] = {}
        """The warning about each user's groups from that user's last sign-on, oldest first."""

    def settings(self) -> SignOnSettings:
        """Return the current settings, and reload the file if it has changed.

        Raises ``ConfigRefused`` with one line that names the file, the field and the fix.
        """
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
        """The reason why the file is ignored, for administrators. Empty if the file is valid or missing."""
        try:
            self.settings()
        except ConfigRefused as error:
            return str(error)
        return ""

    @property
    def oidc_button_title(self) -> str:
        """The title of the button that leads to the OpenID Connect provider. Empty if there is no provider."""
        openid = None if self.error else self.settings().openid
        return (openid.title or openid.issuer.partition("://")[2].partition("/")[0]) if openid else ""

    def get_oidc_provider(self) -> OidcProvider:
        """Return the OpenID Connect provider. Raises ``NotFound`` or ``ConfigRefused``."""
        openid = self.settings().openid
        if openid is None:
            raise NotFound(msg("sso.not_configured", "single sign-on is not configured; log in with a password"))
        if self._provider is None:
            # load its libraries only if OpenID Connect is configured
            from hasys.manager.auth.sso.oidc import OidcProvider

            self._provider = OidcProvider(openid, self._clock)
        return self._provider

    async def authenticate(self, name: str, password: str) -> ExternalIdentity | None:
        """Verify a password through LDAP. Return None if it is wrong or LDAP is not configured.

        Raises ``Unavailable``.
        """
        ldap = None if self.error else self.settings().ldap
        if ldap is None:
            return None
        from hasys.manager.auth.sso.ldap import LdapAuthenticator

        return await LdapAuthenticator(ldap).authenticate(name, password)
