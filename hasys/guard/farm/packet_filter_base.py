"""The interface of the kernel packet filter that decides which clients of a farm's address this node serves."""

from collections.abc import Collection, Mapping
from typing import Protocol

from hasys.guard.fence_plan_entries import FarmEntry


class FarmFilter(Protocol):
    """The packet filter for the farms of one guard.

    Buckets are represented as in :mod:`hasys.model.farm_bucket_sets`. A method that fails raises
    :class:`~hasys.guard.address_filter.FilterError` and leaves no more buckets open than before.
    """

    def install(self, shared: Mapping[str, Collection[FarmEntry]]) -> None:
        """Install the rules for the addresses of exactly these groups.

        New buckets start closed, and open buckets stay open. A group whose ``seed`` or ``sticky`` has changed gets new
        buckets.
        """

    def set_buckets(self, group: str, owned: int, exclusive: int) -> None:
        """Open the ``owned`` buckets and close all others in one atomic step.

        No other live node has connections in the ``exclusive`` buckets, so unknown connections in them are answered
        with a reset.
        """

    def open_buckets(self, group: str) -> int:
        """Return the open buckets, including any that the previous guard opened."""

    def draining_buckets(self, group: str) -> int:
        """Return the buckets that were given away but still have client connections on this node."""

    def repair(self) -> bool:
        """Reinstall the rules, with all buckets closed, if another process changed or removed them.

        Return whether that was necessary. An interface that has appeared or changed also gets its rules, without any
        bucket being closed.
        """
