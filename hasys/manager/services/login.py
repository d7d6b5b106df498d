"""The ``Door`` service for login and logout, and the ``Own`` service for a user's own account."""

import hashlib
import hmac
import math

from google.protobuf.timestamp_pb2 import Timestamp

from hasys import __version__
from hasys.api.schema.errors import Denied
from hasys.manager.auth.accounts import AccountStore, BadCredentials, NameTrust, User, normalize_name
from hasys.manager.auth.login_audit import LoginAudit
from hasys.manager.auth.second_factors import SecondFactorStore
from hasys.manager.auth.sessions import (
    MAX_AGE_SECONDS,
    RECENT_AUTHENTICATION_SECONDS,
    SSO_MAX_AGE_SECONDS,
    Session,
    SessionStore,
)
from hasys.manager.auth.sso import ExternalIdentity, SingleSignOn
from hasys.manager.rpc_dispatch import Requester, must_set_up_second_factor
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_LANGUAGES, _THEMES = ("", "ko", "en"), ("", "light", "dark")


def csrf_token(session: Session) -> str:
    """Return the token that the web interface sends with each RPC.

    Another site cannot know the token, because it cannot read the manager's responses.
    """
    return hashlib.sha256(f"token {session.digest}".encode()).hexdigest()[:32]


def current_user_to_proto(user: User | None, session: Session | None, *, unused: bool = False) -> pb.Visitor:
    """Describe the current user to the web interface. ``unused`` means that the manager has no accounts yet."""
    if user is None or user.locked or session is None:
        return pb.Visitor(version=__version__, unused=unused)
    preferences = pb.Preferences(language=user.language, theme=user.theme, time_zone=user.time_zone)
    return pb.Visitor(
        name=user.name, administrator=user.administrator, preferences=preferences, token=csrf_token(session),
        version=__version__, oidc=session.oidc, second_factor=user.has_second_factor,
        must_set_up_second_factor=must_set_up_second_factor(user, session),
    )  # fmt: skip


class Door:
    """The login service. Its methods need no session."""

    def __init__(
        self,
        accounts: AccountStore,
        sessions: SessionStore,
        factors: SecondFactorStore,
        sign_on: SingleSignOn,
        guest: tuple[str, str] = ("", ""),
    ) -> None:
        """Create the service. ``guest`` is the user name and token of a reusable link that logs in without a
        password.
        """
        self._accounts = accounts
        self._sessions = sessions
        self._factors = factors
        self._sign_on = sign_on
        self._audit = LoginAudit(accounts)
        self._guest_user, self._guest_token = guest

    async def look(self, request: pb.LookRequest, requester: Requester) -> pb.Visitor:
        """Return the current user, if any, the password rule, and the title of the single sign-on button."""
        unused = requester.user is None and not await self._accounts.list_users()
        response = current_user_to_proto(requester.user, requester.session, unused=unused)
        response.sign_on = self._sign_on.oidc_button_title
        rule = await self._accounts.password_rule()
        response.password_rule.CopyFrom(pb.PasswordRule(min_length=rule.min_length, required=rule.required))
        return response

    async def login(self, request: pb.LoginRequest, requester: Requester) -> pb.Visitor:
        """Log in with a user name and password, and with a code if the user has a second factor."""
        async with self._audit.recording_failure(request.name, requester.address):
            user = await self._accounts.login(request.name, request.password, requester.address)
        await self._check_second_factor(user, request.code, requester)
        if user.passwordless:
            action = msg("audit.login_directory", "logged in through the directory service")
        else:
            action = msg("audit.login_password", "logged in with a password")
        return await self._start_session(user, requester, action)

    async def _check_second_factor(self, user: User, code: str, requester: Requester) -> None:
        if not user.has_second_factor:
            return
        try:
            await _verify_code(self._accounts, self._factors, user.name, code, requester.address)
        except BadCredentials:  # This may be the only sign that an attacker knows the password.
            await self._accounts.audit(
                user.name, msg("audit.login_code_invalid", "entered an incorrect code at login"), requester.address
            )
            raise

    async def enter(self, request: pb.EnterRequest, requester: Requester) -> pb.Visitor:
        """Log in with a link. A one-time link sets a new password and ends all earlier sessions of the user.

        The link replaces only the password, so a user who has a second factor also needs a code.
        """
        action = msg("audit.login_link", "logged in with a link")
        if self._guest_token and hmac.compare_digest(request.token.encode(), self._guest_token.encode()):
            # The guest has no password to confirm.
            return await self._start_session(await self._accounts.find(self._guest_user), requester, action, math.inf)
        async with self._audit.recording_failure("", requester.address):
            user = await self._accounts.redeem_link(
                request.token,
                request.name,
                request.password,
                lambda linked: self._check_second_factor(linked, request.code, requester),
            )
        await self._sessions.revoke(user.name)
        await self._accounts.audit(
            user.name, msg("audit.password_set_by_link", "set a password with a one-time link"), requester.address
        )
        return await self._start_session(user, requester, action)

    async def sign_on(self, request: pb.SignOnRequest, requester: Requester) -> pb.SignOnResponse:
        """Start an OpenID Connect login and return the provider's authorization URL."""
        url, state = await self._sign_on.get_oidc_provider().begin_login(request.back, reauthenticate=request.confirm)
        return pb.SignOnResponse(url=url, state=state)

    async def signed(self, request: pb.SignedRequest, requester: Requester) -> pb.Visitor:
        """Complete an OpenID Connect login with the code that the provider returned."""
        async with self._audit.recording_failure("", requester.address):
            if request.error:
                raise Denied(
                    msg(
                        "sso.login_refused",
                        "the identity provider refused the login: {output}",
                        output=request.error[:200],
                    )
                )
            identity = await self._sign_on.get_oidc_provider().finish_login(request.state, request.kept, request.code)
        if request.confirm:
            return await self._confirm_identity(identity, requester)
        async with self._audit.recording_failure(identity.name, requester.address):
            user = await self._accounts.admit_external_user(identity, self._judge_name())
        self._sign_on.warnings.pop(user.name, None)
        if identity.warning:
            self._sign_on.warnings[user.name] = identity.warning
            await self._accounts.audit(user.name, identity.warning, requester.address)
        confirmed_seconds = RECENT_AUTHENTICATION_SECONDS if identity.is_recent else 0.0
        action = msg("audit.login_sso", "logged in by single sign-on")
        return await self._start_session(user, requester, action, confirmed_seconds, oidc=True)

    def _judge_name(self) -> NameTrust:
        settings = self._sign_on.settings()
        if settings.openid and settings.openid.name:
            return NameTrust.TRUSTED
        return NameTrust.SHARED if settings.ldap else NameTrust.EDITABLE

    async def _confirm_identity(self, identity: ExternalIdentity, requester: Requester) -> pb.Visitor:
        """Mark the current session as recently authenticated after its user logged in at the provider again."""
        if normalize_name(identity.name) != requester.name or requester.session is None:
            raise Denied(
                msg(
                    "sso.confirmed_other_user",
                    "you logged in at the identity provider as {other}; log in there as {user}",
                    other=identity.name[:64],
                    user=requester.name,
                )
            )
        if not identity.is_recent:
            raise Denied(
                msg(
                    "sso.confirmation_not_recent",
                    "the identity provider did not ask for your credentials; log out there and try again",
                )
            )
        user = await self._accounts.admit_external_user(identity, self._judge_name())
        self._sessions.confirm(requester.session)
        await self._accounts.audit(
            user.name, msg("audit.confirmed_by_sso", "confirmed their identity by single sign-on"), requester.address
        )
        return current_user_to_proto(user, requester.session)

    async def logout(self, request: pb.LogoutRequest, requester: Requester) -> pb.Visitor:
        if requester.session is not None:
            current = requester.session.digest
            await self._sessions.revoke(requester.session.user_name, lambda session: session.digest == current)
            await self._audit.record(requester.session.user_name, msg("audit.logout", "logged out"), requester.address)
        requester.cookie_secret = ""
        return await self.look(pb.LookRequest(), Requester(requester.address))

    async def _start_session(
        self,
        user: User,
        requester: Requester,
        action: str,
        confirmed_seconds: float = RECENT_AUTHENTICATION_SECONDS,
        *,
        oidc: bool = False,
    ) -> pb.Visitor:
        """Start a session that counts as recently authenticated for ``confirmed_seconds``, and audit ``action``.

        The browser's previous session is ended, so that its secret is no longer valid.
        """
        requester.cookie_secret = await self._sessions.create(
            user.name,
            requester.address,
            requester.user_agent,
            SSO_MAX_AGE_SECONDS if user.passwordless else MAX_AGE_SECONDS,
            oidc=oidc,
        )
        if (previous := requester.session) is not None:
            await self._sessions.revoke(previous.user_name, lambda session: session.digest == previous.digest)
        session = await self._sessions.authenticate(requester.cookie_secret)
        self._sessions.confirm(session, confirmed_seconds)
        await self._audit.record(user.name, action, requester.address)
        return current_user_to_proto(user, session)


class Own:
    """The service with which logged-in users manage their own password, preferences and sessions."""

    def __init__(self, accounts: AccountStore, sessions: SessionStore, factors: SecondFactorStore) -> None:
        self._accounts = accounts
        self._sessions = sessions
        self._factors = factors

    async def confirm(self, request: pb.ConfirmRequest, requester: Requester) -> pb.ConfirmResponse:
        """Check the user's password or code, and let this session make sensitive calls for the next five minutes."""
        try:
            if request.code:
                await _verify_code(self._accounts, self._factors, requester.name, request.code, requester.address)
            else:
                await self._accounts.login(requester.name, request.password, requester.address)
        except BadCredentials:
            await self._accounts.audit(
                requester.name, msg("audit.confirmation_failed", "failed to confirm their identity"), requester.address
            )
            if request.code:
                raise
            raise BadCredentials(msg("login.bad_password", "incorrect password")) from None
        await self._accounts.audit(
            requester.name, msg("audit.confirmed", "confirmed their identity"), requester.address
        )
        self._sessions.confirm(requester.current_session)
        return pb.ConfirmResponse()

    async def change_password(self, request: pb.ChangePasswordRequest, requester: Requester) -> pb.Visitor:
        await self._accounts.change_password(requester.name, request.old, request.new, requester.address)
        await self._accounts.audit(
            requester.name, msg("audit.password_changed", "changed their password"), requester.address
        )
        await self._end_other_sessions(requester)
        return current_user_to_proto(requester.user, requester.session)

    async def set(self, request: pb.Preferences, requester: Requester) -> pb.Visitor:
        """Store the user's preferences."""
        if request.language not in _LANGUAGES or request.theme not in _THEMES or len(request.time_zone) > 64:
            raise Refused(
                msg(
                    "account.preferences_invalid",
                    "language must be ko or en, and theme must be light or dark; leave them empty to use the "
                    "browser's settings",
                )
            )
        await self._accounts.set_preferences(requester.name, request.language, request.theme, request.time_zone)
        return current_user_to_proto(await self._accounts.find(requester.name), requester.session)

    async def list_sessions(self, request: pb.ListSessionsRequest, requester: Requester) -> pb.ListSessionsResponse:
        current = requester.session.digest if requester.session else ""
        return pb.ListSessionsResponse(
            sessions=[
                pb.Session(
                    id=session.id, created=timestamp_from_seconds(session.created),
                    seen=timestamp_from_seconds(session.last_used), address=session.address, browser=session.user_agent,
                    current=session.digest == current,
                )
                for session in self._sessions.list_for_user(requester.name)
            ]
        )  # fmt: skip

    async def end_session(self, request: pb.EndSessionRequest, requester: Requester) -> pb.ListSessionsResponse:
        """End one session of the user, or all other sessions if the request has no ID."""
        if request.id:
            await self._sessions.revoke(requester.name, lambda session: session.id == request.id)
        else:
            await self._end_other_sessions(requester)
        return await self.list_sessions(pb.ListSessionsRequest(), requester)

    async def _end_other_sessions(self, requester: Requester) -> None:
        current = requester.session.digest if requester.session else ""
        await self._sessions.revoke(requester.name, lambda session: session.digest != current)


async def _verify_code(accounts: AccountStore, factors: SecondFactorStore, name: str, code: str, address: str) -> None:
    """Consume a code of a user's second factor, and record the use of a recovery code. Raises ``Denied``."""
    if await factors.verify(name, code):
        await accounts.audit(name, msg("audit.recovery_code_used", "used a recovery code"), address)


def timestamp_from_seconds(seconds: float) -> Timestamp:
    """Convert seconds since 1970 to a protobuf timestamp with millisecond precision."""
    timestamp = Timestamp()
    timestamp.FromNanoseconds(int(seconds * 1e3) * 1_000_000)
    return timestamp
