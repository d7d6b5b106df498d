"""The effects that a lease holder asks its guard to carry out, in order, and the error for a stale epoch."""

from collections.abc import Mapping

from hasys.model.errors import Refused
from hasys.model.value_class import value_class


class StaleEpoch(Refused):
    """The epoch was released or a newer one is known, so the request can never be allowed."""


@value_class
class Permit:
    """The plan with this epoch and version may act: unblock its addresses until ``until`` and allow its processes."""

    group: str
    epoch: int
    version: int
    until: float


@value_class
class Extend:
    """Each of these already permitted groups may continue until the given time.

    This effect only refreshes existing permissions and never creates one.
    """

    until: Mapping[str, float]


@value_class
class Revoke:
    """Give the group up now: fence it, persist its released epoch, and then call ``LeaseHolder.on_released``."""

    group: str
    epoch: int
    reason: str


@value_class
class Freeze:
    """Block the addresses of these groups and suspend their processes, or else call ``LeaseHolder.revoke_group``.

    A restarted guard must revoke them, so persist this first.
    """

    groups: tuple[str, ...]
    reason: str


@value_class
class Thaw:
    """Resume the processes of a frozen group, and carry out ``permit``."""

    permit: Permit


@value_class
class StopFrozen:
    """Have the programs of a frozen group stopped in order, and then call ``LeaseHolder.revoke_group``."""

    group: str


@value_class
class LeaseValidityChanged:
    """The node's lease became valid or expired. A node can have a lease that names no group."""

    valid: bool


@value_class
class GrantIgnored:
    """The grant was not used. ``reason`` is ``unknown nonce``, ``older`` or ``not mine``, and is only counted."""

    reason: str


@value_class
class OverrideRenewalStopped:
    """A leader's grant arrived, so the quorum override no longer renews itself.

    Persist this before the next keep-alive is sent.
    """

    group: str
    epoch: int


@value_class
class TokenAcquired:
    """This node now has the group's ownership token.

    Before carrying out the effects that follow, store the token so that it survives a restart of the guard. Write it to
    disk soon afterwards, or the node has to wait for its peer after a power failure.
    """

    group: str
    epoch: int


@value_class
class TokenDropped:
    """A leader reports that this node has no role in the group, so the ownership token must go.

    Delete the token durably and then call ``LeaseHolder.on_token_removed``. Only then is it reported as gone.
    """

    group: str
    epoch: int


@value_class
class SetBuckets:
    """Open the ``owned`` buckets of a farm instance and close all others.

    This effect comes before an ``Extend`` with the buckets that stay open, and after it with the new buckets included.
    """

    group: str
    owned: int
    exclusive: int
    """The buckets in which no other live node has connections."""


@value_class
class SplitBrainDetected:
    """Both nodes have had the right to run the group, which the policy should prevent. ``loser`` stops it."""

    group: str
    epoch: int
    loser: str


Effect = (
    SetBuckets
    | Permit
    | Extend
    | Revoke
    | Freeze
    | Thaw
    | StopFrozen
    | LeaseValidityChanged
    | GrantIgnored
    | OverrideRenewalStopped
    | TokenAcquired
    | TokenDropped
    | SplitBrainDetected
)
