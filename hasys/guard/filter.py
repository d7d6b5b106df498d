"""What the guard asks of the kernel for farms: which clients of a shared address this node serves."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Protocol

from hasys.guard.entries import FarmEntry


class FarmFilter(Protocol):
    """One per guard. Buckets are as :mod:`hasys.model.buckets` has them. Whatever fails raises
    :class:`~hasys.guard.gate.FilterError`, and leaves no more open than before."""

    def install(self, shared: Mapping[str, Collection[FarmEntry]]) -> None:
        """Share the addresses of these groups, and of no others. What is new begins closed, what is open stays. With
        another seed, or another ``sticky``, the buckets of a group are new ones."""

    def set_buckets(self, group: str, owned: int, exclusive: int) -> None:
        """Open ``owned`` and close all others, in one step. ``exclusive``: no other living node has connections of them, so
        that unknown ones are answered with a reset."""

    def open_buckets(self, group: str) -> int:
        """Buckets that are open, perhaps by an earlier guard."""

    def draining_buckets(self, group: str) -> int:
        """Buckets that were given away while clients had connections here, as long as they have them."""

    def repair(self) -> bool:
        """Make anew what somebody else changed or removed, everything closed, and answer True; False: nothing was.
        An interface that came or changed has its rules then, and nothing is closed for it."""
