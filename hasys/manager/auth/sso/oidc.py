"""Log in through OpenID Connect with the authorization code flow.

The browser is redirected to the provider and returns with a code that is valid for one login.
"""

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
from hasys.manager.auth.sessions import RECENT_AUTHENTICATION_SECONDS
from hasys.manager.auth.sso.identity import ExternalIdentity, make_identity
from hasys.manager.auth.sso.settings import OpenID
from hasys.manager.ca_bundle import accept_older_certificates, system_ca_bundle
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable

LOGIN_TIMEOUT_SECONDS = 600.0
"""How long a user has to log in at the provider."""
_REQUEST_TIMEOUT_SECONDS = 10.0
_MAX_PENDING_LOGINS = 1000
"""The oldest unfinished login is dropped when there are more than this many."""
_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512")
"""Only asymmetric algorithms are accepted, because only the provider has their signing key."""
_GUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_USERINFO_REFUSALS = (400, 401, 403, 404, 405)
"""The statuses of a userinfo endpoint that does not serve this client. AD FS answers with an empty 401."""
_REFUSAL_KEY = "hasys:userinfo_status"
"""The key under which such a status is added to the claims."""
_CLOCK_LEEWAY_SECONDS = 60
"""The tolerated difference between the provider's clock and the local one."""


@dataclass(frozen=True, slots=True)
class _PendingLogin:
    """A login for which the browser has not returned from the provider yet."""

    expires: float
    redirect_uri: str
    nonce: str
    verifier: str
    reauthenticate: bool


class OidcProvider:
    """The client for one OpenID Connect provider. Each login has its own state, nonce and PKCE verifier."""

    def __init__(self, settings: OpenID, clock: Callable[[], float]) -> None:
        accept_older_certificates()
        self._settings = settings
        self._clock = clock
        self._pending: dict[str, _PendingLogin] = {}

    async def begin_login(self, redirect_uri: str, *, reauthenticate: bool = False) -> tuple[str, str]:
        """Return the authorization URL, and the state that the browser stores until it returns.

        With ``reauthenticate``, the provider must ask for credentials even if it has a session. Raises ``Unavailable``.
        """
        nonce, verifier = secrets.token_urlsafe(24), secrets.token_urlsafe(48)
        login = _PendingLogin(self._clock() + LOGIN_TIMEOUT_SECONDS, redirect_uri, nonce, verifier, reauthenticate)
        options = {"prompt": "login", "max_age": "0"} if reauthenticate else {}
        metadata = await self._call_provider(self._fetch_discovery_document)
        url, state = self._oauth_session(redirect_uri).create_authorization_url(
            metadata["authorization_endpoint"], code_verifier=login.verifier, nonce=login.nonce, **options
        )
        self._pending[state] = login
        while len(self._pending) > _MAX_PENDING_LOGINS:
            del self._pending[next(iter(self._pending))]
        return url, state

    async def finish_login(self, state: str, browser_state: str, code: str) -> ExternalIdentity:
        """Redeem the authorization code and return the user's identity. Raises ``Denied`` or ``Unavailable``.

        ``browser_state`` is the state that this browser received from :meth:`begin_login`. It must equal ``state``,
        which the provider returned.
        """
        login = self._pending.pop(state, None) if hmac.compare_digest(state.encode(), browser_state.encode()) else None
        if login is None or login.expires < self._clock():
            raise Denied(
                msg("oidc.login_expired", "this login has expired or was started in another browser; log in again")
            )
        claims = await self._call_provider(lambda: self._redeem_code(login, code))
        name = claims.get(self._settings.name_claim)
        if not isinstance(name, str):
            raise Denied(
                msg(
                    "oidc.name_claim_missing",
                    "{issuer} did not send the claim {claim}; check openid.name in sign-on.yaml",
                    issuer=self._settings.issuer,
                    claim=self._settings.name_claim,
                )
            )
        groups = claims.get(self._settings.groups) or ()
        identity = make_identity(name, groups if isinstance(groups, list) else (groups,))
        auth_time = claims.get("auth_time")
        is_recent = (
            self._clock() - auth_time < RECENT_AUTHENTICATION_SECONDS
            if isinstance(auth_time, int | float)
            else login.reauthenticate  # Some providers never send the claim.
        )
        return replace(
            identity,
            warning=self._directory_groups_warning(identity, claims),
            is_recent=is_recent,
            provider=f"{self._settings.issuer} {self._settings.client}",
            subject=str(claims["sub"]),
        )

    def _directory_groups_warning(self, identity: ExternalIdentity, claims: Mapping[str, Any]) -> str:
        """Explain why rights that are granted to directory groups by name will not apply to this user."""
        claim_names = claims.get("_claim_names")
        overage = isinstance(claim_names, dict) and self._settings.groups in claim_names
        if not identity.groups and (overage or claims.get("hasgroups")):
            return msg(
                "oidc.too_many_groups",
                "the identity provider sent no groups for {user}, who is in too many groups; configure it "
                "to send only the groups that are assigned to this application",
                user=identity.name,
            )
        if not identity.groups and _REFUSAL_KEY in claims:
            return msg(
                "oidc.userinfo_refused",
                "the ID token of {user} has no groups, and the userinfo endpoint answered {status}; configure the "
                "identity provider to put the claim {claim} into the ID token",
                user=identity.name,
                status=claims[_REFUSAL_KEY],
                claim=self._settings.groups,
            )
        if identity.groups and all(_GUID.fullmatch(group) for group in identity.groups):
            return msg(
                "oidc.group_ids",
                "the identity provider sent IDs instead of group names for {user}; use these IDs in "
                "directoryGroup, or configure it to send names",
                user=identity.name,
            )
        return ""

    async def _call_provider(self, request: Callable[[], Mapping[str, Any]]) -> Mapping[str, Any]:
        """Run a blocking request in a thread, and convert its errors to ``Unavailable`` or ``Denied``."""
        issuer = self._settings.issuer
        try:
            return await asyncio.to_thread(request)
        except requests.RequestException as error:
            reason = type(error).__name__ if error.response is None else f"HTTP {error.response.status_code}"
            raise Unavailable(
                msg(
                    "oidc.provider_unreachable",
                    "{issuer} is unreachable ({output}); try again later, or log in with a password",
                    issuer=issuer,
                    output=reason,
                )
            ) from None
        except AuthlibBaseError as error:
            raise Denied(
                msg(
                    "oidc.login_refused",
                    "{issuer} rejected the login: {output}",
                    issuer=issuer,
                    output=error.description or error.error,
                )
            ) from None
        except (JoseError, KeyError, ValueError) as error:
            raise Denied(msg("oidc.response_invalid", t"cannot verify the response of {issuer}: {error}")) from None

    # ------------------------------------------------------------ blocking calls
    def _redeem_code(self, login: _PendingLogin, code: str) -> Mapping[str, Any]:
        """Exchange the code for an ID token, validate that token and return its claims.

        If the name or the groups are missing from the token, the claims of the userinfo endpoint are added.
        """
        metadata = self._fetch_discovery_document()
        session = self._oauth_session(login.redirect_uri)
        token = session.fetch_token(metadata["token_endpoint"], code=code, code_verifier=login.verifier)
        keys = KeySet.import_key_set(self._get_json(metadata["jwks_uri"]))
        claims = jwt.decode(token["id_token"], keys, algorithms=_ALGORITHMS).claims
        jwt.JWTClaimsRegistry(
            now=lambda: int(self._clock()), leeway=_CLOCK_LEEWAY_SECONDS,
            iss={"essential": True, "value": metadata["issuer"]},
            aud={"essential": True, "value": self._settings.client},
            azp={"value": self._settings.client}, exp={"essential": True}, sub={"essential": True},
            nonce={"essential": True, "value": login.nonce},
        ).validate(claims)  # fmt: skip
        if "userinfo_endpoint" not in metadata or {self._settings.name_claim, self._settings.groups} <= claims.keys():
            return claims
        response = session.get(metadata["userinfo_endpoint"], timeout=_REQUEST_TIMEOUT_SECONDS)
        if response.status_code in _USERINFO_REFUSALS:
            return {**claims, _REFUSAL_KEY: response.status_code}
        response.raise_for_status()  # A temporary failure must not start a session without the user's groups.
        is_signed = response.headers.get("Content-Type", "").startswith("application/jwt")
        userinfo = jwt.decode(response.text, keys, algorithms=_ALGORITHMS).claims if is_signed else response.json()
        return {**userinfo, **claims} if isinstance(userinfo, dict) and userinfo.get("sub") == claims["sub"] else claims

    def _fetch_discovery_document(self) -> dict[str, Any]:
        """Fetch the provider's discovery document and verify its issuer."""
        metadata: dict[str, Any] = self._get_json(
            f"{self._settings.issuer.rstrip('/')}/.well-known/openid-configuration"
        )
        if metadata["issuer"].rstrip("/") != self._settings.issuer.rstrip("/"):
            raise ValueError(
                msg(
                    "oidc.issuer_mismatch",
                    "its discovery document names another issuer, {issuer}",
                    issuer=metadata["issuer"],
                )
            )
        return metadata

    def _get_json(self, url: str) -> Any:
        response = requests.get(
            url, timeout=_REQUEST_TIMEOUT_SECONDS, verify=self._settings.authority or system_ca_bundle()
        )
        response.raise_for_status()
        document = response.json()
        if not isinstance(document, dict):
            raise ValueError(msg("oidc.document_invalid", t"{url} did not return a JSON object"))
        return document

    def _oauth_session(self, redirect_uri: str) -> OAuth2Session:
        session = OAuth2Session(
            self._settings.client, self._settings.secret or None, scope=self._settings.scope, redirect_uri=redirect_uri,
            code_challenge_method="S256", default_timeout=_REQUEST_TIMEOUT_SECONDS,
        )  # fmt: skip
        session.verify = self._settings.authority or system_ca_bundle()
        return session
