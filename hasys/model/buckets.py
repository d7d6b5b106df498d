"""A farm shares its clients by a hash of 256 values, the buckets; a set of them is a number, bit b for bucket b."""

from __future__ import annotations

from collections.abc import Iterator

BUCKET_COUNT = 256
ALL_BUCKETS = (1 << BUCKET_COUNT) - 1


def to_hex(buckets: int) -> str:
    """As grants and keep-alives carry it: 64 digits."""
    return f"{buckets:064x}"


def from_hex(text: str) -> int:
    """Raises ``ValueError``."""
    if len(text) != BUCKET_COUNT // 4 or not all(char in "0123456789abcdef" for char in text):
        raise ValueError(f"{text[:80]!r} is no set of buckets")
    return int(text, 16)


def iter_buckets(buckets: int) -> Iterator[int]:
    """Each of them as a set of its own, the lowest first."""
    while buckets:
        bucket = buckets & -buckets
        yield bucket
        buckets &= ~bucket


class BucketCounter:
    """In how many sets each bucket is. Adding a set takes as long for two nodes as for a hundred: all 256 counts are
    kept digit by digit in base 2, and a digit of all of them is one number."""

    def __init__(self) -> None:
        self._digits: list[int] = []

    def add(self, buckets: int) -> None:
        for position, digit in enumerate(self._digits):
            self._digits[position], buckets = digit ^ buckets, digit & buckets
        if buckets:
            self._digits.append(buckets)

    def remove(self, buckets: int) -> None:
        """A set that was added."""
        for position, digit in enumerate(self._digits):
            self._digits[position], buckets = digit ^ buckets, ~digit & buckets

    def in_other_sets(self, own: int) -> int:
        """The buckets that are in another set than this one, which was added."""
        at_least_once = more_than_once = 0
        for position, digit in enumerate(self._digits):
            at_least_once |= digit
            more_than_once |= digit if position else 0
        return more_than_once | (at_least_once & ~own)
