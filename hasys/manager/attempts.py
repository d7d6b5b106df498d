"""How often somebody may try a password. Pure: the clock is given."""

from __future__ import annotations

from collections.abc import Callable, Iterable

FREE_ATTEMPTS = 5
"""Wrong attempts that cost nothing: people mistype."""
INITIAL_DELAY_SECONDS, MAX_DELAY_SECONDS = 2.0, 300.0
"""Seconds to wait after the next one; each later one doubles it up to the longest."""
RESET_SECONDS = 3600.0
"""Seconds without an attempt after which all is forgotten."""
_MAX_KEYS = 10_000


class LoginThrottle:
    """Counts by key: the name that was tried, and the address that it came from."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._failures: dict[str, tuple[int, float]] = {}

    def remaining_delay(self, keys: Iterable[str]) -> float:
        """Seconds until the next attempt with these keys is looked at; 0: now."""
        now, delay = self._clock(), 0.0
        for key in keys:
            count, last = self._failures.get(key, (0, 0.0))
            if count >= FREE_ATTEMPTS and now - last < RESET_SECONDS:
                due = last + min(MAX_DELAY_SECONDS, INITIAL_DELAY_SECONDS * 2 ** min(count - FREE_ATTEMPTS, 20))
                delay = max(delay, due - now)
        return delay

    def record_failure(self, keys: Iterable[str]) -> None:
        now = self._clock()
        for key in keys:
            count, last = self._failures.pop(key, (0, now))
            self._failures[key] = (1 if now - last >= RESET_SECONDS else count + 1, now)
        while len(self._failures) > _MAX_KEYS:
            del self._failures[next(iter(self._failures))]

    def record_success(self, name_key: str) -> None:
        """The address keeps its count: who tries many names guesses one now and then."""
        self._failures.pop(name_key, None)
