"""The second factor of users: a TOTP key for an authenticator app, and recovery codes in case that app is lost."""

import asyncio
import base64
import re
import secrets
import unicodedata
from collections.abc import Callable
from datetime import UTC, datetime

import sqlalchemy as sa

from hasys.api.schema.errors import Denied
from hasys.manager.auth import totp
from hasys.manager.auth.accounts import BadCredentials, hash_token
from hasys.manager.auth.login_throttle import LoginThrottle
from hasys.manager.database import Database
from hasys.manager.database.tables import SECOND_FACTORS
from hasys.manager.notifications.contacts import SecretCipher
from hasys.model.coded_messages import msg
from hasys.model.errors import Conflict, Refused

RECOVERY_CODE_COUNT = 10
_RECOVERY_CODE_BYTES = 10
"""80 bits are too many to guess, so a fast hash protects the stored codes."""
_SKEW_SEARCH_STEPS = 130
"""During setup, a wrong code is compared with the codes of this many steps (over an hour) in each direction."""


class SecondFactorRequired(Denied):
    """The password or the link is valid. The caller must repeat the request with a code."""


class SecondFactorStore:
    """Sets up and verifies second factors. Each code is accepted only once."""

    def __init__(
        self, database: Database, cipher: SecretCipher, clock: Callable[[], float], monotonic: Callable[[], float]
    ) -> None:
        self._database = database
        self._cipher = cipher
        self._clock = clock
        self._throttle = LoginThrottle(monotonic)
        """Separate from the throttle of passwords, whose count a correct password resets."""
        self._lock = asyncio.Lock()
        """Serializes verifications, so that parallel requests can neither evade the throttle nor share a code."""
        self._unconfirmed: dict[str, tuple[str, str]] = {}
        """The session and the key of each user's unfinished setup."""

    def begin_setup(self, name: str, session_id: str) -> str:
        """Return a new key. It takes effect when :meth:`finish_setup` has received one of its codes."""
        key = totp.create_key()
        self._unconfirmed[name] = (session_id, key)
        return key

    async def finish_setup(self, name: str, session_id: str, code: str) -> list[str]:
        """Replace the user's second factor with the new key, and return new recovery codes. Raises ``Refused``."""
        setup_session, key = self._unconfirmed.get(name, ("", ""))
        if setup_session != session_id:
            raise Conflict(msg("second_factor.setup_expired", "this key is no longer valid; start the setup again"))
        code, now = _normalize_code(code), self._clock()
        step = totp.find_step(key, code, now)
        if step is None:
            # A login must not report the skew, because that would reveal a code that is about to become valid.
            distant = totp.find_step(key, code, now, _SKEW_SEARCH_STEPS)
            if distant is None:
                raise Refused(self._wrong_code_text())
            raise Refused(
                msg(
                    "second_factor.clock_skew",
                    "the clocks of your device and the web manager differ by about {seconds} s; the web manager's "
                    "time is {time}, so correct the clock that is wrong",
                    seconds=abs(distant - totp.time_step(now)) * totp.STEP_SECONDS,
                    time=self._time_of_day(),
                )
            )
        del self._unconfirmed[name]
        codes, digests = _create_recovery_codes()
        row = {"name": name, "secret": self._cipher.encrypt(key), "last_step": step, "recovery_codes": digests}

        def write(connection: sa.Connection) -> None:
            connection.execute(sa.delete(SECOND_FACTORS).where(SECOND_FACTORS.c.name == name))
            connection.execute(sa.insert(SECOND_FACTORS).values(**row))

        await self._database.transact(write)
        return codes

    async def verify(self, name: str, code: str) -> bool:
        """Consume a code of the user's app or a recovery code. Return whether it was a recovery code.

        Raises ``SecondFactorRequired`` if the code is empty, ``BadCredentials`` if it is wrong or was already used,
        and ``Denied`` if the attempt is throttled.
        """
        code = _normalize_code(code)
        if not code:
            raise SecondFactorRequired(
                msg("second_factor.code_required", "enter the code from your authenticator app, or a recovery code")
            )
        async with self._lock:
            self._throttle.check((name,))
            try:
                is_recovery_code = await self._consume(name, code)
            except BadCredentials:
                self._throttle.record_failure((name,))
                raise
            self._throttle.record_success(name)
            return is_recovery_code

    async def _consume(self, name: str, code: str) -> bool:
        row = await self._read(name)
        if row is None:
            raise BadCredentials(msg("second_factor.not_enabled", "two-factor authentication is not set up"))
        if len(code) != totp.DIGITS:
            digests = row.recovery_codes.split()
            if hash_token(code) not in digests:
                raise BadCredentials(
                    msg(
                        "second_factor.recovery_code_invalid",
                        "this is neither a 6-digit code nor an unused recovery code",
                    )
                )
            digests.remove(hash_token(code))
            await self._update(name, recovery_codes="\n".join(digests))
            return True
        key = self._cipher.decrypt(row.secret)
        if key is None:
            raise Denied(
                msg(
                    "second_factor.key_unreadable",
                    "the web manager cannot check this code, because its file notifications.key was replaced; use a "
                    "recovery code, then set up the app again",
                )
            )
        step = totp.find_step(key, code, self._clock())
        if step is None:
            raise BadCredentials(self._wrong_code_text())
        if step <= row.last_step:
            raise BadCredentials(msg("second_factor.code_used", "this code was already used; wait for the next one"))
        await self._update(name, last_step=step)
        return False

    async def replace_recovery_codes(self, name: str) -> list[str]:
        """Return new recovery codes, which invalidate the old ones. Raises ``Refused``."""
        codes, digests = _create_recovery_codes()
        async with self._lock:
            if not await self._update(name, recovery_codes=digests):
                raise Refused(msg("second_factor.not_enabled", "two-factor authentication is not set up"))
        return codes

    async def count_recovery_codes(self, name: str) -> int:
        row = await self._read(name)
        return len(row.recovery_codes.split()) if row is not None else 0

    async def _read(self, name: str) -> sa.Row[tuple[str, str, int, str]] | None:
        query = sa.select(SECOND_FACTORS).where(SECOND_FACTORS.c.name == name)
        return await self._database.transact(lambda connection: connection.execute(query).first())

    async def _update(self, name: str, **values: object) -> bool:
        statement = sa.update(SECOND_FACTORS).where(SECOND_FACTORS.c.name == name).values(**values)
        return await self._database.transact(lambda connection: connection.execute(statement).rowcount == 1)

    def _wrong_code_text(self) -> str:
        return msg(
            "second_factor.code_invalid",
            "incorrect code; if this happens again, compare your device's clock with the web manager's time, {time}",
            time=self._time_of_day(),
        )

    def _time_of_day(self) -> str:
        return f"{datetime.fromtimestamp(self._clock(), UTC):%H:%M:%S} UTC"


def _normalize_code(code: str) -> str:
    """Remove the spaces and hyphens with which codes are displayed."""
    return re.sub(r"[\s-]", "", unicodedata.normalize("NFKC", code[:100])).lower()


def _create_recovery_codes() -> tuple[list[str], str]:
    """Return new recovery codes as they are displayed, and their digests as they are stored."""
    codes = [
        base64.b32encode(secrets.token_bytes(_RECOVERY_CODE_BYTES)).decode().lower() for _ in range(RECOVERY_CODE_COUNT)
    ]
    return ["-".join(re.findall("....", code)) for code in codes], "\n".join(map(hash_token, codes))
