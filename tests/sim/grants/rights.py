"""Check that a guard holds, extends and ends its rights only as the table in :mod:`hasys.lease.group_hold_rules`
allows.
"""

from collections.abc import Mapping, Sequence

from hasys.lease.group_hold_rules import RULES_BY_POLICY, ExpiryAction, ProbeEffect, RenewalSource
from hasys.lease.holder import REVOKED_BY
from hasys.lease.holder_actions import Effect, Freeze, Revoke
from hasys.lease.holder_state import HeldGroup
from tests.sim.grants.world import Violation

KEEPALIVE, GRANT, PROBE, LOCK, OTHER = "a keep-alive", "a grant", "a probe", "a lock", "something else"
"""The kinds of call that the guard makes to the lease holder."""
_EXTENDED_BY = {
    KEEPALIVE: RenewalSource.SELF,
    GRANT: RenewalSource.GRANTS,
    PROBE: RenewalSource.GRANTS,
    LOCK: RenewalSource.LOCK,
    OTHER: RenewalSource(0),
}


def check(
    policy: str, cause: str, before: Mapping[str, HeldGroup], after: Mapping[str, HeldGroup], effects: Sequence[Effect]
) -> None:
    """Compare the held groups before and after a call.

    Raise :class:`Violation` if the table does not allow the change.
    """
    rules, revoked = RULES_BY_POLICY[policy], {e.group: e.reason for e in effects if isinstance(e, Revoke)}
    for group, held in after.items():
        old = before.get(group)
        if held.right not in rules:
            raise Violation(f"rights: {group} is held by a {held.right.value}, which policy {policy!r} does not know")
        if old is None or held.until <= old.until:
            continue
        right = old.right if held.epoch == old.epoch else held.right
        is_bounded = cause == KEEPALIVE and old.override is not None and not old.override.self_renewing
        if is_bounded or not _EXTENDED_BY[cause] & rules[right].extended_by:
            raise Violation(f"rights: {cause} extended the {right.value} of {group}, policy {policy!r}")
    frozen = {group for effect in effects if isinstance(effect, Freeze) for group in effect.groups}
    for group in before.keys() - after.keys() - frozen:
        rule = rules[before[group].right]
        if group not in revoked and rule.on_expiry is ExpiryAction.FENCE:
            raise Violation(f"rights: the {before[group].right.value} of {group} ended without a fence")
        if cause == PROBE and REVOKED_BY in revoked.get(group, "") and rule.on_probe is ProbeEffect.IGNORE:
            raise Violation(f"rights: a probe ended the {before[group].right.value} of {group}")
