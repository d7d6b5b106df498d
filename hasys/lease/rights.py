"""By what right a node acts for a group: who gives it, what extends it, what ends it, for each policy. The only place.

:class:`hasys.lease.keeping.LeaseHolder` (guard) and :class:`hasys.lease.granting.Grantor` (leader) read this table, the page
docs/reference/rights.md is made from it, and the simulations check that nothing beside it ever occurs. Why it is safe:
docs/decisions/0002 (grants), 0005 (oaths), 0007 (tokens), 0011 and 0012 (takeovers).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, Flag, auto

from hasys.config import ALONE_ALLOWED, ARBITER, SAFE

LOCK_LIFETIME_TTLS = 5
"""Policy arbiter: TTLs for which a node acts on what it read on the disk, and after which a still block is nobody's."""
MAJORITY = ""
"""Three voters or more have no policy to choose."""


class Right(Enum):
    """The value is its name in the docs."""

    GRANT = "grant"
    TOKEN = "token"  # noqa: S105 (no password)
    OVERRIDE = "oath"
    TAKEOVER = "takeover"


class ExtendedBy(Flag):
    """What extends a right."""

    GRANTS = auto()
    SELF = auto()
    LOCK = auto()


EXTENSION_DESCRIPTIONS = {
    ExtendedBy.GRANTS: "grants that name or keep it",
    ExtendedBy.SELF: "each keep-alive that leaves, answered or not; an oath or a takeover only until a leader answers",
    ExtendedBy.LOCK: "each look at the arbiter's disk that shows the group's lock here",
}


class OnExpiry(Enum):
    """What happens when its time is over."""

    FENCE = "the group is fenced"
    BLOCK = "the kernel mutes it; nothing is stopped, for nobody else may have it"


class OnProbe(Enum):
    """What the answer of a leader that has not heard everybody yet does to it."""

    REVOKE = "ends it, unless the probe leaves it to this node"
    IGNORE = "changes nothing"


class FreedBy(Enum):
    """When a leader may give the group to another node, beside an operator's word that the machine is off."""

    EXPIRY = "it was released, or the last grant is over for certain"
    REPORT = "its guard said that it has nothing of the group"
    FRESH_REPORT = "its guard said that it has nothing of the group; the new right lives one TTL from that word"


@dataclass(frozen=True, slots=True)
class RightRule:
    """One right under one policy."""

    given_by: str
    extended_by: ExtendedBy
    on_expiry: OnExpiry
    on_probe: OnProbe
    freed_by: FreedBy


_GRANT_SOURCE = "a leader's grant names the group"
_TOKEN_SOURCE = "the first effect under a grant; kept on the disk until a leader takes it back"
_OVERRIDE_SOURCE = "an operator swears that no majority exists elsewhere"


def _policy_rules(freed_by: FreedBy, **others: RightRule) -> Mapping[Right, RightRule]:
    """Grants and oaths are alike everywhere, but for what frees them."""
    return {
        Right.GRANT: RightRule(_GRANT_SOURCE, ExtendedBy.GRANTS, OnExpiry.FENCE, OnProbe.REVOKE, freed_by),
        Right.OVERRIDE: RightRule(
            _OVERRIDE_SOURCE, ExtendedBy.GRANTS | ExtendedBy.SELF, OnExpiry.FENCE, OnProbe.REVOKE, freed_by
        ),
        **{Right[name]: rule for name, rule in others.items()},
    }


_TOKEN_RULE = RightRule(
    _TOKEN_SOURCE, ExtendedBy.GRANTS | ExtendedBy.SELF, OnExpiry.BLOCK, OnProbe.REVOKE, FreedBy.REPORT
)
RULES_BY_POLICY: Mapping[str, Mapping[Right, RightRule]] = {
    MAJORITY: _policy_rules(FreedBy.EXPIRY),
    SAFE: _policy_rules(FreedBy.REPORT, TOKEN=_TOKEN_RULE),
    ALONE_ALLOWED: _policy_rules(
        FreedBy.REPORT,
        TOKEN=_TOKEN_RULE,
        TAKEOVER=RightRule(
            "this node, when nothing was heard of the other for long enough",
            ExtendedBy.GRANTS | ExtendedBy.SELF, OnExpiry.FENCE, OnProbe.REVOKE, FreedBy.REPORT,
        ),
    ),
    ARBITER: _policy_rules(
        FreedBy.FRESH_REPORT,
        TOKEN=RightRule(_TOKEN_SOURCE, ExtendedBy.GRANTS | ExtendedBy.LOCK, OnExpiry.FENCE, OnProbe.REVOKE, FreedBy.FRESH_REPORT),
        TAKEOVER=RightRule(
            "this node, when it won the lock of the other, which stands still",
            ExtendedBy.LOCK, OnExpiry.FENCE, OnProbe.IGNORE, FreedBy.FRESH_REPORT,
        ),
    ),
}  # fmt: skip


def policy_wire_name(policy: str) -> str:
    """A policy as keep-alives name it; the first one had no name there."""
    return "" if policy == SAFE else policy
