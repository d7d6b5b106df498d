"""Login sessions. A session ends when it has been idle for too long, when it expires, or when it is revoked."""

import math
import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace

import sqlalchemy as sa

from hasys.api.schema.errors import Denied
from hasys.manager.auth.accounts import hash_token
from hasys.manager.database import Database
from hasys.manager.database.tables import SESSIONS, USERS
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable

IDLE_SECONDS, MAX_AGE_SECONDS, SSO_MAX_AGE_SECONDS = 12 * 3600.0, 30 * 86400.0, 12 * 3600.0
"""The limits of a session.

A wall display never becomes idle, so sessions also have a maximum age. That age is shorter for single sign-on, because
the user may have left a directory group or the company.
"""
RECENT_AUTHENTICATION_SECONDS = 300.0
"""How long after a login or a confirmation a session may make sensitive calls."""
_TOUCH_INTERVAL_SECONDS = 60.0
"""The minimum interval between two updates of a session's last use."""


class NotAuthenticated(Denied):
    """The request has no session, or its session has ended. The user must log in."""


@dataclass(frozen=True, slots=True)
class Session:
    """The session of one user in one browser. The fields are in the order of the table's columns."""

    digest: str
    user_name: str
    created: float
    last_used: float
    address: str
    user_agent: str
    expires: float
    """The time at which the session ends even if it is in use."""
    oidc: bool = False
    """The user logged in at an OpenID Connect provider, so the manager cannot check a password."""

    @property
    def id(self) -> str:
        """An identifier for lists of sessions. It cannot be used to log in."""
        return self.digest[:16]


@dataclass(slots=True)
class _ActiveSession:
    """A session with its times on the monotonic clock, so that a change of the wall clock logs no user out."""

    session: Session
    last_used: float
    expires: float
    confirmed_until: float = -math.inf
    """The end of the recent authentication. It is not stored, so users confirm again after a restart."""


class SessionStore:
    """Holds all active sessions in memory, because there are few. The database preserves them across restarts."""

    def __init__(self, database: Database, clock: Callable[[], float], monotonic: Callable[[], float]) -> None:
        self._database = database
        self._clock = clock
        self._monotonic = monotonic
        self._active: dict[str, _ActiveSession] = {}

    async def load(self) -> None:
        """Load the sessions of the previous run."""
        rows = await self._database.transact(lambda connection: list(connection.execute(sa.select(SESSIONS))))
        now, monotonic = self._clock(), self._monotonic()
        for session in (Session(*row) for row in rows):
            remaining, idle = min(session.expires - now, MAX_AGE_SECONDS), max(0.0, now - session.last_used)
            self._active[session.digest] = _ActiveSession(session, monotonic - idle, monotonic + remaining)

    async def create(
        self, user_name: str, address: str, user_agent: str, max_age: float = MAX_AGE_SECONDS, *, oidc: bool = False
    ) -> str:
        """Create a session and return the secret for the browser's cookie. Expired sessions are deleted."""
        secret, now = secrets.token_urlsafe(32), self._clock()
        session = Session(hash_token(secret), user_name, now, now, address, user_agent[:200], now + max_age, oidc)
        expired = [key for key, entry in self._active.items() if not self._is_valid(entry)]

        def write(connection: sa.Connection) -> None:
            connection.execute(sa.delete(SESSIONS).where(SESSIONS.c.digest.in_(expired)))
            connection.execute(
                sa.insert(SESSIONS).values(
                    digest=session.digest,
                    name=user_name,
                    created=now,
                    seen=now,
                    address=address,
                    browser=session.user_agent,
                    ends=session.expires,
                    oidc=oidc,
                )
            )
            connection.execute(sa.update(USERS).where(USERS.c.name == user_name).values(seen=now))

        await self._database.transact(write)
        for key in expired:
            self._active.pop(key, None)
        self._active[session.digest] = _ActiveSession(session, self._monotonic(), self._monotonic() + max_age)
        return secret

    async def authenticate(self, secret: str) -> Session:
        """Return the session of this secret and reset its idle time. Raises :class:`NotAuthenticated`."""
        session = self.get(hash_token(secret))
        entry, now = self._active[session.digest], self._clock()
        if self._monotonic() - entry.last_used >= _TOUCH_INTERVAL_SECONDS:
            entry.last_used, entry.session = self._monotonic(), replace(session, last_used=now)
            session, where = entry.session, SESSIONS.c.digest == session.digest
            with suppress(Unavailable):  # a full disk must not lock users out
                await self._database.transact(
                    lambda connection: connection.execute(sa.update(SESSIONS).where(where).values(seen=now))
                )
        return session

    def get(self, digest: str) -> Session:
        """Return the active session with this digest, without resetting its idle time.

        Raises :class:`NotAuthenticated`.
        """
        entry = self._active.get(digest)
        if entry is None or not self._is_valid(entry):
            raise NotAuthenticated(msg("login.required", "log in first"))
        return entry.session

    def confirm(self, session: Session, seconds: float = RECENT_AUTHENTICATION_SECONDS) -> None:
        """Record that the user of a session has just authenticated. Raises :class:`NotAuthenticated`."""
        self._active[self.get(session.digest).digest].confirmed_until = self._monotonic() + seconds

    def is_recently_authenticated(self, session: Session) -> bool:
        entry = self._active.get(session.digest)
        return entry is not None and self._monotonic() < entry.confirmed_until

    def list_for_user(self, user_name: str) -> list[Session]:
        """Return the active sessions of a user, most recently used first."""
        sessions = [
            entry.session
            for entry in self._active.values()
            if entry.session.user_name == user_name and self._is_valid(entry)
        ]
        return sorted(sessions, key=lambda entry: entry.last_used, reverse=True)

    async def revoke(self, user_name: str, predicate: Callable[[Session], bool] = lambda _: True) -> None:
        """End the user's sessions that match ``predicate`` immediately. Their live streams end too."""
        ended = [
            key
            for key, entry in self._active.items()
            if entry.session.user_name == user_name and predicate(entry.session)
        ]
        for key in ended:
            del self._active[key]
        await self._database.transact(
            lambda connection: connection.execute(sa.delete(SESSIONS).where(SESSIONS.c.digest.in_(ended)))
        )

    def _is_valid(self, entry: _ActiveSession) -> bool:
        now = self._monotonic()
        return now - entry.last_used < IDLE_SECONDS and now < entry.expires
