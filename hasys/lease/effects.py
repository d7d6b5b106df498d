"""What a keeper asks its guard to do, in the order given; and why it may refuse."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from hasys.model.errors import Refused


class StaleEpoch(Refused):
    """The epoch was released, or a newer one is known: this can never be allowed any more."""


@dataclass(frozen=True, slots=True)
class Permit:
    """The plan of this epoch and version may act: un-mute its addresses until ``until``, allow its processes."""

    group: str
    epoch: int
    version: int
    until: float


@dataclass(frozen=True, slots=True)
class Extend:
    """Each of these groups, permitted before, may go on until its own time. Refresh, never create."""

    until: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class Revoke:
    """Give the group up now: fence it, make its floor durable, then call ``Keeper.released``."""

    group: str
    epoch: int
    reason: str


@dataclass(frozen=True, slots=True)
class LeaseChanged:
    """The node's lease began or ended (a lease exists also when it names no group)."""

    valid: bool


@dataclass(frozen=True, slots=True)
class GrantIgnored:
    """The grant was not used, and why: ``unknown nonce``, ``older``, ``not mine``. Only to be counted."""

    reason: str


@dataclass(frozen=True, slots=True)
class OverrideBounded:
    """A leader's grant arrived: the oath renews itself no longer. Make that durable before the next keep-alive."""

    group: str
    epoch: int


@dataclass(frozen=True, slots=True)
class TokenAcquired:
    """This node has the token now: before the effects that follow, make that outlive this guard; soon the power too,
    else a power cut ends in waiting for the peer."""

    group: str
    epoch: int


@dataclass(frozen=True, slots=True)
class TokenDropped:
    """A leader knows of no business of ours with the group. Forget the token durably, then call ``Keeper.token_gone``:
    only then is it said to be gone."""

    group: str
    epoch: int


@dataclass(frozen=True, slots=True)
class SetBuckets:
    """Of a seat of a farm: open these buckets of its clients, and close all others. It comes before an ``Extend`` with
    what stays open, and after it with what is new."""

    group: str
    owned: int
    exclusive: int
    """No other living node has connections of these."""


Effect = (
    SetBuckets | Permit | Extend | Revoke | LeaseChanged | GrantIgnored | OverrideBounded | TokenAcquired | TokenDropped
)
