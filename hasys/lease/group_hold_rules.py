"""The rights by which a node acts for a group, and what gives, extends and ends each right under each policy.

This table is the single source of these rules. :class:`hasys.lease.holder.LeaseHolder` (in the guard) and
:class:`hasys.lease.grantor.Grantor` (in the leader) read it, docs/reference/rights.md is generated from it, and the
simulations check that nothing outside it ever happens. The safety arguments are in
docs/development/architecture/holding.md.
"""

from collections.abc import Mapping
from enum import Enum, Flag, auto

from hasys.config import ALONE_ALLOWED, ARBITER, GATEWAY, SAFE
from hasys.config.policy_mode import LEASES, Mode
from hasys.model.value_class import value_class

LOCK_LIFETIME_TTLS = 5
"""The lifetime of an arbiter lock, in TTLs.

A node acts on what it read from the disk for this long, and a block that is unchanged for this long is abandoned.
"""
MAJORITY = ""
"""The policy of a cluster with three or more voters, which has no two-node policy to choose."""


class HoldBasis(Enum):
    """The basis on which a node acts for a group. Each value is the name that the documentation uses."""

    GRANT = "grant"
    TOKEN = "token"  # noqa: S105  # not a password
    OVERRIDE = "override"
    TAKEOVER = "takeover"


class RenewalSource(Flag):
    """The events that extend a node's right to run a group: a grant, self-renewal, or the lock of a policy."""

    GRANTS = auto()
    SELF = auto()
    LOCK = auto()


EXTENSION_DESCRIPTIONS = {
    RenewalSource.GRANTS: "grants that name or continue it",
    RenewalSource.SELF: (
        "each keep-alive that is sent, even if unanswered; a quorum override or a takeover only until a leader answers"
    ),
    RenewalSource.LOCK: (
        "the policy's lock: a read of the arbiter that shows that this node owns it, or the pair lease or sole-owner "
        "record of the gateway policy"
    ),
}


class ExpiryAction(Enum):
    """What happens when a node's right to run a group expires."""

    FENCE = "the group is fenced, or frozen if it allows that"
    BLOCK = "the kernel blocks its addresses; nothing is stopped, because no other node may hold the group"
    FENCE_UNLESS_SOLE_OWNER = "the group is fenced or frozen; with a sole-owner record, only its addresses are blocked"


class ProbeEffect(Enum):
    """How a right is affected by a probe, which is the answer of a leader that is not yet ready to grant."""

    REVOKE = "ends it, unless the probe leaves the group with this node"
    IGNORE = "changes nothing"


class ReassignmentCondition(Enum):
    """When a leader may give the group to another node.

    An operator's confirmation that the machine is powered off always frees the group as well.
    """

    EXPIRY = "the group was released, or the last grant has certainly expired"
    REPORT = "the guard reported that nothing of the group is left"
    FRESH_REPORT = "the guard reported that nothing of the group is left; the new right lasts one TTL from that report"


@value_class
class HoldRule:
    """How one kind of right to run a group is given, extended and ended under one policy."""

    given_by: str
    extended_by: RenewalSource
    on_expiry: ExpiryAction
    on_probe: ProbeEffect
    freed_by: ReassignmentCondition


_GRANT_SOURCE = "a leader's grant names the group"
_OWNERSHIP_SOURCE = "the first action under a grant; stored on disk until a leader revokes it"
_OVERRIDE_SOURCE = "an operator confirms that no majority exists elsewhere"


def _policy_rules(freed_by: ReassignmentCondition, **others: HoldRule) -> Mapping[HoldBasis, HoldRule]:
    """Return the rules of one policy. Grants and quorum overrides differ between policies only in ``freed_by``."""
    return {
        HoldBasis.GRANT: HoldRule(
            _GRANT_SOURCE, RenewalSource.GRANTS, ExpiryAction.FENCE, ProbeEffect.REVOKE, freed_by
        ),
        HoldBasis.OVERRIDE: HoldRule(
            _OVERRIDE_SOURCE,
            RenewalSource.GRANTS | RenewalSource.SELF,
            ExpiryAction.FENCE,
            ProbeEffect.REVOKE,
            freed_by,
        ),
        **{HoldBasis[name]: rule for name, rule in others.items()},
    }


def _lock_policy_rules(takeover_source: str, on_token_expiry: ExpiryAction) -> Mapping[HoldBasis, HoldRule]:
    """Return the rules of a policy under which a node needs a lock to act without a leader."""
    freed_by = ReassignmentCondition.FRESH_REPORT
    token_sources = RenewalSource.GRANTS | RenewalSource.LOCK
    return _policy_rules(
        freed_by,
        TOKEN=HoldRule(_OWNERSHIP_SOURCE, token_sources, on_token_expiry, ProbeEffect.REVOKE, freed_by),
        TAKEOVER=HoldRule(takeover_source, RenewalSource.LOCK, ExpiryAction.FENCE, ProbeEffect.IGNORE, freed_by),
    )


_TOKEN_RULE = HoldRule(
    _OWNERSHIP_SOURCE,
    RenewalSource.GRANTS | RenewalSource.SELF,
    ExpiryAction.BLOCK,
    ProbeEffect.REVOKE,
    ReassignmentCondition.REPORT,
)
RULES_BY_POLICY: Mapping[str, Mapping[HoldBasis, HoldRule]] = {
    MAJORITY: _policy_rules(ReassignmentCondition.EXPIRY),
    SAFE: _policy_rules(ReassignmentCondition.REPORT, TOKEN=_TOKEN_RULE),
    ALONE_ALLOWED: _policy_rules(
        ReassignmentCondition.REPORT,
        TOKEN=_TOKEN_RULE,
        TAKEOVER=HoldRule(
            "this node, after the other node has been unreachable for long enough",
            RenewalSource.GRANTS | RenewalSource.SELF,
            ExpiryAction.FENCE,
            ProbeEffect.REVOKE,
            ReassignmentCondition.REPORT,
        ),
    ),
    ARBITER: _lock_policy_rules(
        "this node, after it won the lock from the other node, which stopped writing to the arbiter disk",
        ExpiryAction.FENCE,
    ),
    GATEWAY: _lock_policy_rules(
        "this node, after the other node offered the group and then fell silent while the router returned every echo",
        ExpiryAction.FENCE_UNLESS_SOLE_OWNER,
    ),
}


def mode_on_wire(mode: Mode) -> tuple[bool, str]:
    """Return whether the keep-alives of a guard in this mode list its retained groups, and the policy that they name.

    ``safe`` is sent as "" because the first policy had no name there.
    """
    return mode.may_have_tokens, LEASES if mode.stage == LEASES else "" if mode.policy == SAFE else mode.policy
