"""OpenID Connect: the browser goes to the provider and comes back with a code, which is worth one login."""

from __future__ import annotations

import asyncio
import hmac
import re
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

import requests
from authlib.common.errors import AuthlibBaseError
from authlib.integrations.requests_client import OAuth2Session
from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import KeySet

from hasys.api.schema.errors import Denied
from hasys.manager.signon.member import Member, member
from hasys.manager.signon.settings import OpenID
from hasys.manager.trust import system_authorities
from hasys.model.errors import Unavailable

PATIENCE = 600.0
"""Seconds for somebody to log in there."""
_TIMEOUT = 10.0
_MOST = 1000
"""Logins that are under way."""
_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512")
"""With a key that only the provider has."""
_GUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_LEEWAY = 60
"""Seconds that two clocks may differ."""


@dataclass(frozen=True, slots=True)
class _Begun:
    ends: float
    back: str
    nonce: str
    verifier: str


class Provider:
    """One provider. Each login has its own state, nonce and PKCE verifier."""

    def __init__(self, settings: OpenID, clock: Callable[[], float]) -> None:
        self._settings = settings
        self._clock = clock
        self._begun: dict[str, _Begun] = {}

    async def begin(self, back: str) -> tuple[str, str]:
        """Where the browser goes, and the state that it keeps until it is sent ``back``. Raises ``Unavailable``."""
        begun = _Begun(self._clock() + PATIENCE, back, secrets.token_urlsafe(24), secrets.token_urlsafe(48))
        about = await self._call(self._about)
        url, state = self._session(back).create_authorization_url(
            about["authorization_endpoint"], code_verifier=begun.verifier, nonce=begun.nonce
        )
        self._begun[state] = begun
        while len(self._begun) > _MOST:
            del self._begun[next(iter(self._begun))]
        return url, state

    async def finish(self, state: str, kept: str, code: str) -> Member:
        """``kept``: the state that this browser got when it began. Raises ``Denied``, ``Unavailable``."""
        begun = self._begun.pop(state, None) if hmac.compare_digest(state.encode(), kept.encode()) else None
        if begun is None or begun.ends < self._clock():
            raise Denied("this login was not begun in this browser, or too long ago: log in again")
        claims = await self._call(lambda: self._redeem(begun, code))
        name = claims.get(self._settings.name)
        if not isinstance(name, str):
            raise Denied(f"{self._settings.issuer} gives no {self._settings.name}: see openid.name in sign-on.yaml")
        groups = claims.get(self._settings.groups) or ()
        found = member(name, groups if isinstance(groups, list) else (groups,))
        return replace(found, warning=self._group_warning(found, claims))

    def _group_warning(self, found: Member, claims: Mapping[str, Any]) -> str:
        """Explain why rights that are granted to directory groups by name will not apply to this user."""
        elsewhere = claims.get("_claim_names")
        overage = isinstance(elsewhere, dict) and self._settings.groups in elsewhere
        if not found.groups and (overage or claims.get("hasgroups")):
            return (
                f"the sign-on provider sent no groups for {found.name}, who is in too many: "
                "configure it to send only the groups that are assigned to this application"
            )
        if found.groups and all(_GUID.fullmatch(group) for group in found.groups):
            return (
                f"the sign-on provider sent IDs instead of group names for {found.name}: "
                "use these IDs in directoryGroup, or configure it to send names"
            )
        return ""

    async def _call(self, ask: Callable[[], Mapping[str, Any]]) -> Mapping[str, Any]:
        issuer = self._settings.issuer
        try:
            return await asyncio.to_thread(ask)
        except requests.RequestException as error:
            why = type(error).__name__
            raise Unavailable(f"{issuer} gives no answer ({why}): try later, or log in with a password") from None
        except AuthlibBaseError as error:
            raise Denied(f"{issuer} refused the login: {error.description or error.error}") from None
        except (JoseError, KeyError, ValueError) as error:
            raise Denied(f"{issuer} sent what does not prove who you are: {error}") from None

    # ------------------------------------------------------------ in a thread
    def _redeem(self, begun: _Begun, code: str) -> Mapping[str, Any]:
        about = self._about()
        session = self._session(begun.back)
        token = session.fetch_token(about["token_endpoint"], code=code, code_verifier=begun.verifier)
        keys = KeySet.import_key_set(self._get(about["jwks_uri"]))
        claims = jwt.decode(token["id_token"], keys, algorithms=_ALGORITHMS).claims
        jwt.JWTClaimsRegistry(
            now=lambda: int(self._clock()), leeway=_LEEWAY,
            iss={"essential": True, "value": about["issuer"]}, aud={"essential": True, "value": self._settings.client},
            azp={"value": self._settings.client}, exp={"essential": True}, sub={"essential": True},
            nonce={"essential": True, "value": begun.nonce},
        ).validate(claims)  # fmt: skip
        if "userinfo_endpoint" not in about or {self._settings.name, self._settings.groups} <= claims.keys():
            return claims
        more = session.get(about["userinfo_endpoint"], timeout=_TIMEOUT).json()
        return {**more, **claims} if more.get("sub") == claims["sub"] else claims

    def _about(self) -> dict[str, Any]:
        found: dict[str, Any] = self._get(f"{self._settings.issuer.rstrip('/')}/.well-known/openid-configuration")
        if found["issuer"].rstrip("/") != self._settings.issuer.rstrip("/"):
            raise ValueError(f"it calls itself {found['issuer']}")
        return found

    def _get(self, url: str) -> Any:
        answer = requests.get(url, timeout=_TIMEOUT, verify=self._settings.authority or system_authorities())
        answer.raise_for_status()
        found = answer.json()
        if not isinstance(found, dict):
            raise ValueError(f"{url} is no description of a provider")
        return found

    def _session(self, back: str) -> OAuth2Session:
        session = OAuth2Session(
            self._settings.client, self._settings.secret or None, scope=self._settings.scope, redirect_uri=back,
            code_challenge_method="S256", default_timeout=_TIMEOUT,
        )  # fmt: skip
        session.verify = self._settings.authority or system_authorities()
        return session
