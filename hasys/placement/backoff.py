"""The exponential backoff for retrying something that has failed."""

MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 5.0, 300.0
"""The bounds of the delay between retries, which doubles each time."""


def backoff_delay(count: int) -> float:
    """Return the seconds to wait before retry number ``count``."""
    return float(min(MAX_RETRY_SECONDS, MIN_RETRY_SECONDS * 2 ** min(count - 1, 16)))
