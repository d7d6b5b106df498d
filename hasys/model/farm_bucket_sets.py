"""Sets of buckets, the 256 hash values by which a farm distributes its clients.

A set of buckets is an integer in which bit b stands for bucket b.
"""

from collections.abc import Iterator

BUCKET_COUNT = 256
ALL_BUCKETS = (1 << BUCKET_COUNT) - 1


def to_hex(buckets: int) -> str:
    """Encode a set of a farm's client hash buckets as 64 hexadecimal digits, as in grants and keep-alives."""
    return f"{buckets:064x}"


def from_hex(text: str) -> int:
    """Decode the output of :func:`to_hex`. Raise ``ValueError`` if the text is malformed."""
    if len(text) != BUCKET_COUNT // 4 or not all(char in "0123456789abcdef" for char in text):
        raise ValueError(f"{text[:80]!r} is not a set of buckets")
    return int(text, 16)


def iter_buckets(buckets: int) -> Iterator[int]:
    """Yield each client hash bucket of a bit mask as a mask with a single bit, lowest first."""
    while buckets:
        bucket = buckets & -buckets
        yield bucket
        buckets &= ~bucket


class BucketCounter:
    """Counts, for each of a farm's client hash buckets, how many of the added bucket sets contain it.

    The 256 counts are stored bit-sliced: one integer holds the same binary digit of all counts. Adding a set therefore
    takes about as long with a hundred nodes as with two.
    """

    def __init__(self) -> None:
        self._digits: list[int] = []

    def add(self, buckets: int) -> None:
        for position, digit in enumerate(self._digits):
            self._digits[position], buckets = digit ^ buckets, digit & buckets
        if buckets:
            self._digits.append(buckets)

    def remove(self, buckets: int) -> None:
        """Remove a set that was added earlier."""
        for position, digit in enumerate(self._digits):
            self._digits[position], buckets = digit ^ buckets, ~digit & buckets

    def buckets_in_other_sets(self, own: int) -> int:
        """Return the buckets that belong to any set other than ``own``, which must have been added."""
        at_least_once = more_than_once = 0
        for position, digit in enumerate(self._digits):
            at_least_once |= digit
            more_than_once |= digit if position else 0
        return more_than_once | (at_least_once & ~own)
