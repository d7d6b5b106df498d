"""Who is logged in. A session ends when it was not used for a while, when it is old, or when somebody ends it."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace

import sqlalchemy as sa

from hasys.api.schema.errors import Denied
from hasys.manager.accounts import hash_token
from hasys.manager.database import Database
from hasys.manager.database.tables import SESSIONS, USERS
from hasys.model.errors import Unavailable

IDLE_SECONDS, MAX_AGE_SECONDS, SSO_MAX_AGE_SECONDS = 12 * 3600.0, 30 * 86400.0, 12 * 3600.0
"""Seconds: a wall display that shows the page uses its session all the time. Who came by a directory
is asked for there again after the last of them: he may have left its groups, or the company."""
_TOUCH_INTERVAL_SECONDS = 60.0
"""Seconds between two notes in the database that a session was used."""


class NotAuthenticated(Denied):
    """No session, or one that has ended: log in."""


@dataclass(frozen=True, slots=True)
class Session:
    """One browser of one person."""

    digest: str
    user_name: str
    created: float
    last_used: float
    address: str
    user_agent: str
    expires: float
    """At the latest."""

    @property
    def id(self) -> str:
        """Names it in lists; opens nothing."""
        return self.digest[:16]


@dataclass(slots=True)
class _ActiveSession:
    """Times are those of the steady clock: nobody is logged out because the other one is set."""

    session: Session
    last_used: float
    expires: float


class SessionStore:
    """All that are open. They are few, so that memory has them all; the database has them for the next start."""

    def __init__(self, database: Database, clock: Callable[[], float], monotonic: Callable[[], float]) -> None:
        self._database = database
        self._clock = clock
        self._monotonic = monotonic
        self._active: dict[str, _ActiveSession] = {}

    async def load(self) -> None:
        """Those that a restart did not end."""
        rows = await self._database.transact(lambda connection: list(connection.execute(sa.select(SESSIONS))))
        now, monotonic = self._clock(), self._monotonic()
        for session in (Session(*row) for row in rows):
            remaining, idle = min(session.expires - now, MAX_AGE_SECONDS), max(0.0, now - session.last_used)
            self._active[session.digest] = _ActiveSession(session, monotonic - idle, monotonic + remaining)

    async def create(self, user_name: str, address: str, user_agent: str, max_age: float = MAX_AGE_SECONDS) -> str:
        """Returns the secret that the browser keeps."""
        secret, now = secrets.token_urlsafe(32), self._clock()
        session = Session(hash_token(secret), user_name, now, now, address, user_agent[:200], now + max_age)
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
                )
            )
            connection.execute(sa.update(USERS).where(USERS.c.name == user_name).values(seen=now))

        await self._database.transact(write)
        for key in expired:
            self._active.pop(key, None)
        self._active[session.digest] = _ActiveSession(session, self._monotonic(), self._monotonic() + max_age)
        return secret

    async def authenticate(self, secret: str) -> Session:
        """The session of this secret, which lasts longer by it. Raises :class:`NotAuthenticated`."""
        session = self.get(hash_token(secret))
        entry, now = self._active[session.digest], self._clock()
        if self._monotonic() - entry.last_used >= _TOUCH_INTERVAL_SECONDS:
            entry.last_used, entry.session = self._monotonic(), replace(session, last_used=now)
            session, where = entry.session, SESSIONS.c.digest == session.digest
            with suppress(Unavailable):  # a full disk is no reason to let nobody look
                await self._database.transact(
                    lambda connection: connection.execute(sa.update(SESSIONS).where(where).values(seen=now))
                )
        return session

    def get(self, digest: str) -> Session:
        """The open session with this digest. Raises :class:`NotAuthenticated`."""
        entry = self._active.get(digest)
        if entry is None or not self._is_valid(entry):
            raise NotAuthenticated("log in first")
        return entry.session

    def list_for_user(self, user_name: str) -> list[Session]:
        """The latest first."""
        sessions = [
            entry.session
            for entry in self._active.values()
            if entry.session.user_name == user_name and self._is_valid(entry)
        ]
        return sorted(sessions, key=lambda entry: entry.last_used, reverse=True)

    async def revoke(self, user_name: str, predicate: Callable[[Session], bool] = lambda _: True) -> None:
        """End these sessions of a person, at once: also what is being shown to them."""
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
