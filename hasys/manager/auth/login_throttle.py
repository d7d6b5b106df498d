"""Throttle failed logins with exponential backoff. The module does no I/O, and the caller provides the clock."""

from collections.abc import Callable, Iterable

from hasys.api.schema.errors import Denied
from hasys.model.coded_messages import msg

FREE_ATTEMPTS = 5
"""The number of failures at which the delays begin. Users mistype passwords."""
INITIAL_DELAY_SECONDS, MAX_DELAY_SECONDS = 2.0, 300.0
"""The delay doubles with each further failure, up to the maximum."""
RESET_SECONDS = 3600.0
"""The failure count of a key is reset after this long without a failure."""
_MAX_KEYS = 10_000


class LoginThrottle:
    """Counts failed logins by key. The keys of an attempt are the user name and the client address."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._failures: dict[str, tuple[int, float]] = {}

    def remaining_delay(self, keys: Iterable[str]) -> float:
        """Return the seconds until the next attempt with these keys is allowed, or 0 if it is allowed now."""
        now, delay = self._clock(), 0.0
        for key in keys:
            count, last = self._failures.get(key, (0, 0.0))
            if count >= FREE_ATTEMPTS and now - last < RESET_SECONDS:
                due = last + min(MAX_DELAY_SECONDS, INITIAL_DELAY_SECONDS * 2 ** min(count - FREE_ATTEMPTS, 20))
                delay = max(delay, due - now)
        return delay

    def check(self, keys: Iterable[str]) -> None:
        """Raise ``Denied`` if an attempt with these keys is not allowed yet."""
        if (delay := self.remaining_delay(keys)) > 0:
            raise Denied(
                msg("login.throttled", "too many failed login attempts; try again in {seconds:.0f} s", seconds=delay)
            )

    def record_failure(self, keys: Iterable[str]) -> None:
        now = self._clock()
        for key in keys:
            count, last = self._failures.pop(key, (0, now))
            self._failures[key] = (1 if now - last >= RESET_SECONDS else count + 1, now)
        while len(self._failures) > _MAX_KEYS:
            del self._failures[next(iter(self._failures))]

    def record_success(self, name_key: str) -> None:
        """Reset the count of a user name.

        The client address keeps its count, because a client that tries many names occasionally guesses a password.
        """
        self._failures.pop(name_key, None)
