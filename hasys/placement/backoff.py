"""How long to wait before something is tried that has failed before."""

MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 5.0, 300.0
"""Seconds between retries: doubled each time, bounded."""


def backoff_delay(count: int) -> float:
    """Seconds to wait before retry number ``count``."""
    return float(min(MAX_RETRY_SECONDS, MIN_RETRY_SECONDS * 2 ** min(count - 1, 16)))
